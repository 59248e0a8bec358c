//! Goal: a write set tells the store when it empties a partition, and not at every step of retention.

use duolog_state::command::{Command, PartitionCommand};
use duolog_state::conformance::SampleLog;
use duolog_state::tables::Row;
use duolog_state::{
    AppliedEntry, EntryKind, Machine, MemoryTables, StateError, TableId, TableReader, TableWriter, WriteSet, reader,
};
use duolog_types::{FeatureLevel, LogIndex, Offset};

/// Tables that count the writes that empty a partition.
struct Counting {
    tables: MemoryTables,
    emptying_writes: usize,
    /// The range deletions in the consume queue.
    ranges: Vec<(TableId, Vec<u8>, Vec<u8>)>,
}

impl TableReader for Counting {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.tables.get(table, key)
    }

    fn last(&self, table: TableId, from: &[u8], to_exclusive: &[u8]) -> Result<Option<Row>, StateError> {
        self.tables.last(table, from, to_exclusive)
    }

    fn scan(&self, table: TableId, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, StateError> {
        self.tables.scan(table, from, to, limit)
    }
}

impl TableWriter for Counting {
    fn write(&mut self, changes: &WriteSet) -> Result<(), StateError> {
        self.emptying_writes += usize::from(changes.empties_partition());
        self.ranges.extend(changes.ranges().iter().filter(|range| range.0 == TableId::ConsumeQueue).cloned());
        self.tables.write(changes)
    }
}

#[test]
fn only_the_deletion_of_all_batches_empties_a_partition() {
    let mut sample = SampleLog::new(11);
    let log: Vec<AppliedEntry> = sample.by_ref().take(500).collect();
    let mut machine =
        Machine::open(Counting { tables: MemoryTables::new(), emptying_writes: 0, ranges: Vec::new() }).unwrap();
    for run in log.chunks(7) {
        machine.apply(run).unwrap();
    }
    let with_second_batch = |partition| {
        let batches = reader::scan_batches(machine.tables(), partition, Offset(0), 2).unwrap();
        batches.get(1).map(|batch| (partition, batch.base_offset))
    };
    let (partition, second) = sample.all_partitions().find_map(with_second_batch).unwrap();
    let (term, mut index) = log.last().map(|entry| (entry.term, entry.index)).unwrap();
    for (command, expected) in [
        (PartitionCommand::AdvanceLogStart { partition, offset: second }, 0),
        (PartitionCommand::AdvanceLogStart { partition, offset: Offset(i64::MAX) }, 1),
        (PartitionCommand::AdvanceLogStart { partition, offset: Offset(i64::MAX) }, 0),
        (PartitionCommand::DeleteTopic { topic_id: partition.topic, catalog_version: 10_000 }, 1),
    ] {
        index = LogIndex(index.0 + 1);
        let (before, command) = (machine.tables().emptying_writes, Command::Partitions(command));
        machine
            .apply(&[AppliedEntry {
                index,
                term,
                kind: EntryKind::Command,
                body: command.encode(FeatureLevel::LATEST),
            }])
            .unwrap();
        assert_eq!(machine.tables().emptying_writes - before, expected, "{command:?}");
        if index.0 == log.last().unwrap().index.0 + 2 {
            let [.., first, second] = &machine.tables().ranges[..] else { panic!("each advance deletes a range") };
            assert_eq!(first.2, second.1, "a range deletion starts at the end of the previous one");
        }
    }
}
