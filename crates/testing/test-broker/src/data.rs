//! Topics, records, users and ACLs of a test node. Each change is applied on that node when the function returns.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::{Acks, EpochCheck, Fetch, FetchPartition, NewTopic, ProducePartition, TopicRef};
use duolog_record::BatchBuilder;
use duolog_types::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, IsolationLevel, Offset, PatternType, TimestampMs,
    TopicId, User,
};

use crate::{TIMEOUT, TestNode};

#[must_use]
pub fn topic_ref(name: &str) -> TopicRef {
    TopicRef::Name(name.to_owned())
}

/// A batch with one record, whose timestamp is 77.
pub fn batch(value: impl AsRef<[u8]>) -> Bytes {
    batch_at(TimestampMs(77), value.as_ref())
}

/// A batch with one record.
#[must_use]
pub fn batch_at(time: TimestampMs, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push(time, None, Some(value)).expect("a valid record");
    builder.build().expect("a valid batch").into_bytes()
}

impl TestNode {
    /// Creates a topic with the default configs.
    #[must_use]
    pub fn with_topic(self, name: &str, partitions: i32) -> Self {
        self.create_topic(name, partitions, &[]);
        self
    }

    pub fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        self.create(NewTopic { partitions: Some(partitions), ..new_topic(name, configs) });
    }

    /// Creates a topic whose partitions have these leaders. Each must be the preferred leader of a data group.
    pub fn create_topic_on(&self, name: &str, leaders: &[i32], configs: &[(&str, &str)]) {
        let assignments = (0..).zip(leaders.iter().map(|leader| vec![*leader])).collect();
        self.create(NewTopic { assignments, ..new_topic(name, configs) });
    }

    fn create(&self, topic: NewTopic) {
        self.run(self.controller().create_topics(vec![topic], TIMEOUT, false)).remove(0).expect("the topic is created");
    }

    #[must_use]
    pub fn topic_id(&self, name: &str) -> TopicId {
        self.metadata().topic_head(&topic_ref(name)).expect("the topic exists").id
    }

    /// Produces a batch to a partition that this node leads.
    pub fn produce(&self, topic: &str, partition: i32, records: Bytes) {
        let request = vec![ProducePartition { topic: topic_ref(topic), partition, records, is_pipelined: false }];
        let mut results =
            self.run(self.partitions().produce(request, Acks::All { timeout: TIMEOUT }, Default::default()));
        results.remove(0).and_then(|produced| self.partitions().confirm(produced)).expect("the batch is stored");
    }

    /// The log end offset of a partition that this node leads. It includes records that are not acknowledged yet.
    #[must_use]
    pub fn log_end(&self, topic: &str, partition: i32) -> i64 {
        let view = self.metadata().topic(&topic_ref(topic)).expect("the topic exists");
        let epoch = view.partitions[partition as usize].leader_epoch;
        // A fetch beyond the end of the current epoch is told where that epoch ends.
        let partitions = vec![FetchPartition {
            topic: topic_ref(topic),
            partition,
            fetch_offset: Offset(i64::MAX),
            bytes_max: 0,
            epoch: EpochCheck::default(),
            last_fetched_epoch: Some(epoch),
        }];
        let fetch = Fetch {
            partitions,
            bytes_min: 0,
            bytes_max: 0,
            wait_max: Duration::ZERO,
            isolation: IsolationLevel::ReadUncommitted,
            client: Default::default(),
        };
        let fetched = self.run(self.partitions().fetch(fetch)).remove(0).expect("this node leads");
        fetched.diverging.expect("the offset is beyond the end").end_offset.0
    }

    /// The number of entries in all logs of this node, committed or not. Every change adds one.
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.replication().groups().filter_map(|group| group.log().last()).map(|(_, index)| index.0 + 1).sum()
    }

    /// Creates a user, or deletes it and creates it again. `None` only deletes it.
    pub fn set_user(&self, name: &str, user: Option<User>) {
        if self.authorizer().user(name).expect("the users are loaded").is_some() {
            self.run(self.controller().delete_user(name)).expect("the user is deleted");
        }
        if let Some(user) = user {
            self.run(self.controller().create_user(name, user)).expect("the user is created");
        }
    }

    /// Allows a user an operation from any host.
    pub fn grant(&self, user: &str, resource_type: AclResourceType, name: &str, operation: AclOperation) {
        let acl = Acl {
            resource_type,
            pattern: PatternType::Literal,
            name: name.to_owned(),
            principal: Acl::principal_of(user),
            host: Acl::WILDCARD.to_owned(),
            operation,
            permission: AclPermission::Allow,
        };
        self.run(self.controller().create_acls(vec![acl])).remove(0).expect("the ACL is created");
    }

    /// Deletes the ACLs with this resource name.
    pub fn revoke(&self, name: &str) {
        let filter = AclFilter { name: Some(name.to_owned()), ..AclFilter::default() };
        self.run(self.controller().delete_acls(vec![filter])).remove(0).expect("the ACLs are deleted");
    }
}

pub(crate) fn new_topic(name: &str, configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
    NewTopic { name: name.to_owned(), configs, ..NewTopic::default() }
}
