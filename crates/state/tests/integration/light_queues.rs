//! Goal: the index of a lite topic finds each message, ignores stale commands, and leaves no row behind.
//! Method: one partition, whose records name their lite topics.

use bytes::Bytes;
use duolog_record::entry::{BatchMeta, EntryBuilder, EntryHeader, Slot};
use duolog_record::group::GroupId;
use duolog_record::light::{LITE_TOPIC_HEADER, LightQueue};
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_state::command::{Command, LightAction, LightChange, PartitionCommand, PopUpdate};
use duolog_state::rows::LightQueueRow;
use duolog_state::run::RunBarrier;
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, TableId, TableReader, reader};
use duolog_types::{
    Durability, FeatureLevel, LogIndex, Offset, Term, TimestampMs, TopicConfig, TopicId, TopicPartition,
};

const TP: TopicPartition = TopicPartition { topic: TopicId([5; 16]), partition: 0 };

struct Log {
    machine: Machine<MemoryTables>,
    batches: u64,
}

impl Log {
    fn new() -> Self {
        let mut log = Self { machine: Machine::open(MemoryTables::new()).unwrap(), batches: 0 };
        log.apply(EntryKind::RunBarrier, RunBarrier { term: Term(1), run: 0 }.encode(FeatureLevel::LATEST));
        let config = TopicConfig::default();
        log.command(PartitionCommand::UpsertTopic {
            topic_id: TP.topic,
            catalog_version: 1,
            partitions: vec![0],
            config,
        });
        log
    }

    fn apply(&mut self, kind: EntryKind, body: Bytes) {
        let index = LogIndex(self.machine.applied().map_or(0, |applied| applied.index.0 + 1));
        self.machine.apply(&[AppliedEntry { index, term: Term(1), kind, body }]).unwrap();
    }

    fn command(&mut self, command: PartitionCommand) {
        self.apply(EntryKind::Command, Command::Partitions(command).encode(FeatureLevel::LATEST));
    }

    fn append(&mut self, names: &[&str], flags: u8) {
        let mut batch = BatchBuilder::new();
        for name in names {
            batch
                .push_with_headers(TimestampMs(1), None, None, &[RecordHeader::text(LITE_TOPIC_HEADER, *name)])
                .unwrap();
        }
        let base_offset = reader::log_end(self.machine.tables(), TP).unwrap().unwrap();
        let meta =
            BatchMeta { partition: TP, base_offset, durability: Durability::SYNC_SYNC, flags, log_append_time: None };
        let mut entry = EntryBuilder::new(EntryHeader { run_term: Term(1), run: 0, number: self.batches });
        entry.push(meta, &batch.build().unwrap());
        self.apply(EntryKind::Batches, entry.finish());
        self.batches += 1;
    }

    /// The following methods act on lite topic "a".
    fn change(&mut self, seen: LightQueueRow, action: LightAction) {
        self.command(PartitionCommand::LightQueues(vec![LightChange {
            queue: LightQueue::lite(TP, "a"),
            seen,
            action,
        }]));
    }

    fn row(&self) -> LightQueueRow {
        reader::light_queue(self.machine.tables(), &LightQueue::lite(TP, "a")).unwrap().unwrap()
    }

    fn messages(&self, from: i64) -> Vec<i64> {
        let found = reader::lite_messages(self.machine.tables(), &LightQueue::lite(TP, "a"), Offset(from), 3);
        found.unwrap().iter().map(|offset| offset.0).collect()
    }

    fn row_counts(&self) -> [usize; 2] {
        [TableId::LightQueues, TableId::Pop].map(|table| self.machine.tables().scan(table, &[], None, 9).unwrap().len())
    }
}

#[test]
fn messages_are_found_from_each_parent_offset_after_each_trim() {
    let mut log = Log::new();
    log.append(&["a", "ab"].repeat(300), Slot::LITE_TOPICS);
    for start in [0, 5, 290, 300] {
        log.change(log.row(), LightAction::Trim(Offset(start)));
        for from in 0..602 {
            let expected: Vec<i64> = (start..300).map(|at| 2 * at).filter(|offset| *offset >= from).take(3).collect();
            assert_eq!(log.messages(from), expected, "{start} {from}");
        }
    }
    log.command(PartitionCommand::DeleteTopic { topic_id: TP.topic, catalog_version: 2 });
    assert_eq!(log.row_counts(), [0, 0]);
}

#[test]
fn expiry_deletes_all_rows_and_spares_newer_messages() {
    let mut log = Log::new();
    log.append(&["a"], 0);
    log.append(&["a"], Slot::LITE_TOPICS);
    let stale = log.row();
    log.append(&["a"], Slot::LITE_TOPICS);
    let (group, now) = (GroupId("g".to_owned()), TimestampMs(1));
    let lite_cursors = ["a", "unknown"].map(|name| (name.to_owned(), Offset(2))).into();
    let update = PopUpdate { lite_cursors, ..PopUpdate::new(group.clone(), TP) };
    log.apply(EntryKind::Command, Command::Pop(vec![update]).encode(FeatureLevel::LATEST));
    log.change(stale, LightAction::Commit { group, offset: Offset(1), now, keep_from: now });
    log.change(stale, LightAction::Expire);
    assert_eq!((log.messages(0), log.row_counts()), (vec![1, 2], [4, 1]));

    log.change(log.row(), LightAction::Expire);
    assert_eq!(log.row_counts(), [0, 0]);
    log.append(&["a"], Slot::LITE_TOPICS);
    log.change(stale, LightAction::Expire);
    log.change(stale, LightAction::Trim(Offset(1)));
    assert_eq!((log.messages(0), log.row().end), (vec![3], Offset(1)));
}
