//! Requests of the consumer protocol (KIP-848), and a catalog for them.

use bytes::BufMut;
use duolog_leader::groups::*;
use duolog_record::consumer_group::Partitions;
use duolog_record::group::MemberProtocol;
use duolog_types::{
    Acl, AclOperation, AclPermission, AclResourceType, BrokerGroupId, PatternType, TopicId, TopicPartition,
};

use super::{World, group, id};

pub const REVOKE_MS: u32 = 4_000;

/// A partition of the topic whose name starts with this letter.
pub fn at(letter: u8, partition: u32) -> TopicPartition {
    TopicPartition { topic: TopicId([letter; 16]), partition }
}

/// Partitions of topic `t`.
pub fn of_t(numbers: &[u32]) -> Partitions {
    numbers.iter().map(|number| at(b't', *number)).collect()
}

/// A heartbeat that changes nothing.
pub fn beat(member: &str, member_epoch: i32) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest { group: group(), member_id: id(member), member_epoch, ..Default::default() }
}

/// A heartbeat with all fields, subscribed to `t`.
pub fn full(member: &str, epoch: i32, owned: &[u32]) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest {
        rebalance_timeout_ms: Some(REVOKE_MS),
        topics: Some(["t".to_owned()].into()),
        owned: Some(of_t(owned)),
        ..beat(member, epoch)
    }
}

/// The JoinGroup protocol of a cooperative consumer of `t`.
pub fn classic_protocols(owned: &Partitions) -> Vec<MemberProtocol> {
    let metadata = [b"\0\x01\0\0\0\x01\0\x01t\0\0\0\0".as_slice(), &partition_list(owned)].concat();
    vec![MemberProtocol { name: "sticky".to_owned(), metadata: metadata.into() }]
}

/// A classic assignment of partitions of `t`.
pub fn classic_assignment(partitions: &Partitions) -> bytes::Bytes {
    [b"\0\0".as_slice(), &partition_list(partitions), b"\xff\xff\xff\xff"].concat().into()
}

fn partition_list(partitions: &Partitions) -> Vec<u8> {
    if partitions.is_empty() {
        return vec![0; 4];
    }
    let mut bytes = b"\0\0\0\x01\0\x01t".to_vec();
    bytes.put_u32(u32::try_from(partitions.len()).unwrap());
    bytes.extend(partitions.iter().flat_map(|at| at.partition.to_be_bytes()));
    bytes
}

impl World {
    /// Topic `t` has four partitions. Sessions last 10 s, and the target is computed without delay.
    pub fn for_consumers() -> Self {
        let mut world = Self::new();
        world.configure(&[("consumer.session.timeout.ms", "10000"), ("consumer.assignment.interval.ms", "0")]);
        world.set_topic("t", 4);
        world
    }

    pub fn configure(&mut self, configs: &[(&str, &str)]) {
        let config = self.catalog.configs.entry(group()).or_default();
        *config = config.altered(configs.iter().map(|(key, value)| (*key, Some(*value)))).unwrap();
        self.publish_catalog();
    }

    /// Creates or resizes a topic, or deletes it with 0 partitions. Its partitions alternate between two broker groups.
    pub fn set_topic(&mut self, name: &str, partitions: usize) {
        self.catalog.topics.remove(name);
        if partitions > 0 {
            let partitions = [BrokerGroupId(1), BrokerGroupId(2)].into_iter().cycle().take(partitions).collect();
            self.catalog
                .topics
                .insert(name.to_owned(), CatalogTopic { id: at(name.as_bytes()[0], 0).topic, partitions });
        }
        self.catalog.version += 1;
        let topics = vec![(name.to_owned(), self.catalog.topics.get(name).cloned())];
        self.on(Event::TopicsChanged { version: self.catalog.version, topics });
    }

    /// Lets a user read a topic.
    pub fn grant(&mut self, user: &str, topic: &str) {
        self.catalog.topic_acls.push(Acl {
            resource_type: AclResourceType::Topic,
            pattern: PatternType::Literal,
            name: topic.to_owned(),
            principal: Acl::principal_of(user),
            host: Acl::WILDCARD.to_owned(),
            operation: AclOperation::Read,
            permission: AclPermission::Allow,
        });
        self.publish_catalog();
    }

    fn publish_catalog(&mut self) {
        self.catalog.version += 1;
        self.on(Event::Catalog(self.catalog.clone()));
    }

    pub fn request_heartbeat(&mut self, request: ConsumerHeartbeatRequest) -> RequestId {
        self.send_request(|reply_to| Event::ConsumerHeartbeat { reply_to, request })
    }

    /// The member epoch and the assignment of a response.
    pub fn heartbeat_result(&self, to: RequestId) -> Result<(i32, Option<Partitions>), GroupError> {
        match self.replies.get(&to) {
            Some(ReplyBody::ConsumerHeartbeat(result)) => result.clone().map(|r| (r.member_epoch, r.assignment)),
            other => panic!("{to:?}: {other:?}"),
        }
    }

    pub fn heartbeat(&mut self, request: ConsumerHeartbeatRequest) -> Result<(i32, Option<Partitions>), GroupError> {
        let to = self.request_heartbeat(request);
        self.heartbeat_result(to)
    }

    pub fn consumer_group(&self) -> ConsumerGroupDescription {
        self.machine.describe_consumer_group(&group()).expect("a group of the consumer protocol")
    }
}
