//! The state for RocketMQ's classic clients: cluster-wide partition numbers and queue locks.

use duolog_record::group::GroupId;
use duolog_record::light::lock_key;
use duolog_state::command::{CatalogCommand, Command, LockChange, PartitionCommand, Response};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, reader};
use duolog_types::{
    BrokerGroupId, FeatureLevel, LogIndex, Term, TimestampMs, TopicConfig, TopicId, TopicPartition, limits,
};

const GROUP: BrokerGroupId = BrokerGroupId(1);

struct Log(Machine<MemoryTables>);

impl Log {
    fn new() -> Self {
        let mut log = Self(Machine::open(MemoryTables::new()).unwrap());
        log.apply(Command::Catalog(CatalogCommand::InitCluster {
            cluster_id: "c".to_owned(),
            data_groups: vec![GROUP],
            coordinator_slots: vec![GROUP; limits::COORDINATOR_SLOTS as usize],
        }));
        log
    }

    fn apply(&mut self, command: Command) -> Response {
        let index = LogIndex(self.0.applied().map_or(0, |applied| applied.index.0 + 1));
        let entry =
            AppliedEntry { index, term: Term(1), kind: EntryKind::Command, body: command.encode(FeatureLevel::LATEST) };
        self.0.apply(&[entry]).unwrap().responses.pop().unwrap()
    }

    fn create(&mut self, id: u8, partitions: u32) -> Response {
        self.apply(Command::Catalog(CatalogCommand::CreateTopic {
            name: format!("t{id}"),
            id: TopicId([id; 16]),
            partitions: vec![GROUP; partitions as usize],
            config: TopicConfig::default(),
            timestamp: TimestampMs(0),
        }))
    }

    fn grow(&mut self, id: u8, added: usize) -> Response {
        let id = TopicId([id; 16]);
        let expected_version = reader::topic_by_id(self.0.tables(), id).unwrap().unwrap().version;
        self.apply(Command::Catalog(CatalogCommand::AddPartitions { id, added: vec![GROUP; added], expected_version }))
    }

    fn delete(&mut self, id: u8) {
        self.apply(Command::Catalog(CatalogCommand::DeleteTopic { id: TopicId([id; 16]) }));
    }

    fn numbers(&self, id: u8) -> Vec<u32> {
        reader::topic_by_id(self.0.tables(), TopicId([id; 16])).unwrap().unwrap().numbers
    }

    /// Changes locks of partition 0, given by topic, group and owner. Returns all locks.
    fn change_locks(&mut self, changes: &[(u8, &str, Option<&str>)]) -> Vec<String> {
        let change = |&(topic, group, owner): &(u8, &str, Option<&str>)| LockChange {
            partition: TopicPartition { topic: TopicId([topic; 16]), partition: 0 },
            group: GroupId(group.to_owned()),
            owner: owner.map(str::to_owned),
        };
        assert_eq!(self.apply(Command::Locks(changes.iter().map(change).collect())), Response::Ok);
        let locks = reader::queue_locks(self.0.tables()).unwrap();
        locks.iter().map(|(tp, group, row)| format!("{} {} {}", tp.topic.0[0], group.0, row.owner)).collect()
    }
}

#[test]
fn lock_of_a_light_queue_is_stored_without_a_topic() {
    let mut log = Log::new();
    let partition = lock_key(BrokerGroupId(1), "%LMQ%a");
    let change = LockChange { partition, group: GroupId("g".to_owned()), owner: Some("c".to_owned()) };
    assert_eq!(log.apply(Command::Locks(vec![change])), Response::Ok);
    assert_eq!(log.change_locks(&[]), ["0 g c"]);
}

#[test]
fn deletion_for_the_last_broker_fails_after_a_concurrent_change() {
    let mut log = Log::new();
    let Response::TopicCreated { id, version: expected } = log.create(1, 1) else { panic!("not created") };
    let Response::TopicChanged { version: found } = log.grow(1, 1) else { panic!("not grown") };
    let mut delete =
        |expected_version| log.apply(Command::Catalog(CatalogCommand::DeleteUnchangedTopic { id, expected_version }));
    assert_eq!(delete(expected), Response::VersionConflict { found, expected });
    assert_eq!([delete(found), delete(found)], [Response::TopicChanged { version: found + 1 }, Response::TopicDeleted]);
}

#[test]
fn partition_numbers_are_stable_and_not_reused_early() {
    let mut log = Log::new();
    log.create(1, 2);
    log.create(2, 1);
    assert!(matches!(log.create(2, 5), Response::TopicExists { .. }));
    log.delete(2);
    log.grow(1, 2);
    log.create(3, 1);
    assert_eq!((log.numbers(1), log.numbers(3)), (vec![0, 1, 3, 4], vec![5]));
}

#[test]
fn partition_numbers_wrap_around_until_all_are_used() {
    let mut log = Log::new();
    log.create(1, 2);
    log.create(2, 1);
    log.grow(2, 1);
    let (mut left, mut id) = (limits::PARTITION_NUMBERS - 5, 10);
    while left > 0 {
        let count = left.min(limits::PARTITIONS_PER_TOPIC_MAX);
        log.create(id, count);
        (left, id) = (left - count, id + 1);
    }
    log.delete(2);
    assert!(matches!(log.create(3, 4), Response::Invalid(reason) if reason.contains("delete unused topics")));
    log.create(3, 3);
    assert_eq!(log.numbers(3), [limits::PARTITION_NUMBERS - 1, 2, 3]);
    assert!(matches!(log.grow(1, 1), Response::Invalid(_)));
}

#[test]
fn locks_change_owner_and_end_with_their_topic() {
    let mut log = Log::new();
    for id in [1, 2] {
        let (topic_id, config) = (TopicId([id; 16]), TopicConfig::default());
        let upsert = PartitionCommand::UpsertTopic { topic_id, catalog_version: 1, partitions: vec![0], config };
        log.apply(Command::Partitions(upsert));
    }
    let first = [(1, "g", Some("a")), (1, "h", Some("a")), (2, "g", Some("b"))];
    assert_eq!(log.change_locks(&first), ["1 g a", "1 h a", "2 g b"]);
    assert_eq!(log.change_locks(&[(1, "g", Some("c")), (1, "h", None)]), ["1 g c", "2 g b"]);
    log.apply(Command::Partitions(PartitionCommand::DeleteTopic { topic_id: TopicId([1; 16]), catalog_version: 2 }));
    assert_eq!(log.change_locks(&[(1, "h", Some("late"))]), ["2 g b"]);
}
