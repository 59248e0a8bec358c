//! The effects of expiry and growth commands on the state.

use duolog_record::consumer_group::{ConsumerGroupHeader, ConsumerGroupUpdate, ConsumerMember};
use duolog_record::group::{CommittedOffset, GroupId, GroupMetadata, GroupRecord, GroupState, MemberId, OffsetCommit};
use duolog_state::command::{CatalogCommand, Command, GroupCommand, Progress};
use duolog_state::{
    AppliedEntry, CatalogChange, EntryKind, Machine, MemoryTables, Response, StateEvent, TableReader, reader,
};
use duolog_types::{
    BrokerGroupId, FeatureLevel, LogIndex, Offset, Term, TimestampMs, TopicConfig, TopicId, TopicPartition,
};

const TOPIC: TopicId = TopicId([4; 16]);

struct Log {
    machine: Machine<MemoryTables>,
    next: u64,
}

impl Log {
    fn new() -> Self {
        Self { machine: Machine::open(MemoryTables::new()).unwrap(), next: 0 }
    }

    fn apply(&mut self, command: Command) -> (Response, Vec<StateEvent>) {
        let (index, body) = (LogIndex(self.next), command.encode(FeatureLevel::LATEST));
        self.next += 1;
        let run = [AppliedEntry { index, term: Term(1), kind: EntryKind::Command, body }];
        let mut applied = self.machine.apply(&run).unwrap();
        (applied.responses.remove(0), applied.events)
    }

    fn tables(&self) -> &dyn TableReader {
        self.machine.tables()
    }
}

fn group() -> GroupId {
    GroupId("g".to_owned())
}

fn partition(number: u32) -> TopicPartition {
    TopicPartition { topic: TOPIC, partition: number }
}

fn commit(number: u32, commit_timestamp: i64) -> Command {
    let committed = CommittedOffset {
        is_epoch_stale: false,
        expire_timestamp: None,
        offset: Offset(9),
        leader_epoch: None,
        metadata: String::new(),
        commit_timestamp: TimestampMs(commit_timestamp),
    };
    let offsets = vec![(partition(number), committed)];
    Command::Groups(GroupCommand::CommitOffsets(OffsetCommit { group: group(), offsets }))
}

#[test]
fn an_offset_that_was_committed_again_does_not_expire() {
    let mut log = Log::new();
    log.apply(commit(0, 5));
    log.apply(commit(1, 5));
    log.apply(commit(1, 6));
    let seen = vec![(partition(0), TimestampMs(5)), (partition(1), TimestampMs(5)), (partition(2), TimestampMs(5))];
    let expire = Command::Groups(GroupCommand::ExpireOffsets { group: group(), seen });
    let (response, events) = log.apply(expire.clone());
    assert_eq!((response, events.len()), (Response::Ok, 2));
    assert_eq!(events[0], StateEvent::OffsetsExpired { group: group(), count: 1 });
    let left = reader::committed_offsets(log.tables(), &group()).unwrap();
    assert_eq!(left.into_keys().collect::<Vec<_>>(), [partition(1)]);
    assert_eq!(log.apply(expire), (Response::Unchanged, Vec::new()));
}

#[test]
fn pop_offset_replaces_only_observed_commit() {
    let mut log = Log::new();
    let committed = |log: &Log| reader::committed_offset(log.tables(), &group(), partition(0)).unwrap();
    let publish = |seen: Option<CommittedOffset>, offset| {
        let now = CommittedOffset {
            is_epoch_stale: false,
            expire_timestamp: None,
            offset: Offset(offset),
            leader_epoch: None,
            metadata: "ours".to_owned(),
            commit_timestamp: TimestampMs(8),
        };
        Command::Groups(GroupCommand::PublishProgress {
            group: group(),
            progress: vec![Progress { partition: partition(0), seen, now }],
        })
    };
    assert_eq!(log.apply(publish(None, 3)).0, Response::Ok);
    let ours = committed(&log);
    log.apply(commit(0, 9));
    let theirs = committed(&log);
    assert_eq!(log.apply(publish(ours, 4)), (Response::Unchanged, Vec::new()));
    assert_eq!(committed(&log), theirs);
    assert_eq!(log.apply(publish(theirs, 4)).0, Response::Ok);
    assert_eq!(committed(&log).unwrap().offset, Offset(4));
}

#[test]
fn empty_since_time_is_kept_until_members_rejoin() {
    let mut log = Log::new();
    let metadata = GroupMetadata {
        group: group(),
        state: GroupState::Empty,
        generation: 3,
        protocol_type: Some("consumer".to_owned()),
        protocol_name: None,
        leader: None,
        members: Vec::new(),
    };
    let since = |log: &Log| reader::stored_group(log.tables(), &group()).unwrap().unwrap().empty_since;
    log.apply(Command::Groups(GroupCommand::EmptyGroup { metadata: metadata.clone(), since: TimestampMs(70) }));
    assert_eq!(since(&log), Some(TimestampMs(70)));
    assert_eq!(reader::groups(log.tables()).unwrap(), std::slice::from_ref(&metadata));
    // A snapshot clears the time.
    log.apply(Command::Groups(GroupCommand::PutGroup(GroupRecord::Snapshot(metadata.clone()))));
    assert_eq!(since(&log), None);
    assert_eq!(reader::group(log.tables(), &group()).unwrap(), Some(metadata));
    log.apply(Command::Groups(GroupCommand::PutGroup(GroupRecord::Tombstone(group()))));
    assert_eq!(reader::stored_group(log.tables(), &group()).unwrap(), None);
}

#[test]
fn adding_partitions_requires_expected_version() {
    let mut log = Log::new();
    let add = |added: &[u32], expected_version| {
        let added = added.iter().copied().map(BrokerGroupId).collect();
        Command::Catalog(CatalogCommand::AddPartitions { id: TOPIC, added, expected_version })
    };
    assert_eq!(log.apply(add(&[1], 0)).0, Response::NoSuchTopic);
    log.apply(Command::Catalog(CatalogCommand::InitCluster {
        cluster_id: "c".to_owned(),
        data_groups: vec![BrokerGroupId(1), BrokerGroupId(2)],
        coordinator_slots: vec![BrokerGroupId(1); 64],
    }));
    let created = log.apply(Command::Catalog(CatalogCommand::CreateTopic {
        name: "t".to_owned(),
        id: TOPIC,
        partitions: vec![BrokerGroupId(2)],
        config: TopicConfig::default(),
        timestamp: TimestampMs(1),
    }));
    let Response::TopicCreated { version, .. } = created.0 else { panic!("{created:?}") };
    let (grown, events) = log.apply(add(&[1, 2], version));
    assert_eq!(grown, Response::TopicChanged { version: version + 1 });
    assert_eq!(events, [StateEvent::CatalogChanged { version: version + 1, change: CatalogChange::Topic(TOPIC) }]);
    let topic = reader::topic_by_id(log.tables(), TOPIC).unwrap().unwrap();
    assert_eq!((topic.partitions, topic.version), ([2, 1, 2].map(BrokerGroupId).to_vec(), version + 1));
    let again = log.apply(add(&[1, 2], version)).0;
    assert_eq!(again, Response::VersionConflict { found: version + 1, expected: version });
    assert!(matches!(log.apply(add(&[9], version + 1)).0, Response::Invalid(_)), "broker group 9 holds no data");
    log.apply(Command::Catalog(CatalogCommand::DeleteTopic { id: TOPIC }));
    assert_eq!(log.apply(add(&[1], version + 1)).0, Response::TopicDeleted);
}

#[test]
fn consumer_group_is_stored_by_member_until_it_is_replaced_or_deleted() {
    let update = |group: &str, is_complete, members: &[&str], removed: &[&str]| {
        let id = |id: &&str| MemberId((*id).to_owned());
        let group = GroupId(group.to_owned());
        ConsumerGroupUpdate {
            header: ConsumerGroupHeader {
                group,
                epoch: 2,
                assignment_epoch: 2,
                topics_hash: 0,
                catalog_version: 0,
                share: None,
            },
            is_complete,
            members: members.iter().map(|name| ConsumerMember { id: id(name), ..ConsumerMember::default() }).collect(),
            removed: removed.iter().map(id).collect(),
        }
    };
    let mut log = Log::new();
    let other = update("gm", true, &["a"], &[]);
    log.apply(Command::Groups(GroupCommand::UpdateConsumerGroup(other.clone())));
    for (change, members) in [
        (update("g", true, &["a", "b"], &[]), &["a", "b"][..]),
        (update("g", false, &["c"], &["a"]), &["b", "c"]),
        (update("g", true, &[], &[]), &[]),
        (update("g", false, &["d"], &[]), &["d"]),
    ] {
        log.apply(Command::Groups(GroupCommand::UpdateConsumerGroup(change)));
        assert_eq!(reader::consumer_groups(log.tables()).unwrap(), [update("g", true, members, &[]), other.clone()]);
        assert_eq!(reader::has_consumer_members(log.tables(), &group()).unwrap(), !members.is_empty());
    }
    log.apply(Command::Groups(GroupCommand::PutGroup(GroupRecord::Tombstone(group()))));
    assert_eq!(reader::consumer_groups(log.tables()).unwrap(), [other]);
}

#[test]
fn share_group_does_not_own_the_offsets_under_its_id() {
    let share = Some(Default::default());
    let header = ConsumerGroupHeader {
        group: group(),
        epoch: 2,
        assignment_epoch: 2,
        topics_hash: 0,
        catalog_version: 0,
        share,
    };
    let members = vec![ConsumerMember { id: MemberId("a".to_owned()), ..ConsumerMember::default() }];
    let update = ConsumerGroupUpdate { header, is_complete: true, members, removed: Vec::new() };
    let mut log = Log::new();
    log.apply(Command::Groups(GroupCommand::UpdateConsumerGroup(update)));
    log.apply(commit(0, 1));
    assert!(!reader::has_consumer_members(log.tables(), &group()).unwrap());
    log.apply(Command::Groups(GroupCommand::PutGroup(GroupRecord::Tombstone(group()))));
    assert!(reader::consumer_groups(log.tables()).unwrap().is_empty());
    assert!(reader::committed_offset(log.tables(), &group(), partition(0)).unwrap().is_some());
}
