//! Goal: `live_batches` lists exactly the batches that rows point to, and apply reports every batch that dies.
//! Method: seeded logs (`SampleLog`), compared with a scan of the consume queues and the deferred messages.

use std::collections::BTreeMap;
use std::ops::Range;

use duolog_state::command::{Command, PartitionCommand};
use duolog_state::conformance::SampleLog;
use duolog_state::reader::{self, Cursors, LiveQuery, StoredBatch};
use duolog_state::{AppliedEntry, EntryKind, Machine, MemoryTables, TableReader};
use duolog_types::{BatchLocation, FeatureLevel, LogIndex, Offset, Term, TopicConfig, TopicId};
use proptest::prelude::*;

/// The batches that a consumer or a deferred message needs.
fn needed(tables: &dyn TableReader, sample: &SampleLog) -> BTreeMap<BatchLocation, StoredBatch> {
    let queued = sample.model().keys().flat_map(|tp| {
        let batches = reader::scan_batches(tables, *tp, Offset(0), usize::MAX).unwrap();
        batches.into_iter().map(|batch| StoredBatch::of_row(*tp, &batch))
    });
    let deferred =
        sample.deferred().iter().map(|((tp, address), row)| StoredBatch::of_deferred(*tp, address.index, row));
    // A reference has both rows. The deferred one knows the leader epoch, so it comes last.
    queued.chain(deferred).map(|batch| (batch.location, batch)).collect()
}

fn paged(tables: &dyn TableReader, range: &Range<LogIndex>, limit: usize) -> Vec<StoredBatch> {
    let mut all: Vec<StoredBatch> = Vec::new();
    loop {
        let page = reader::live_batches(tables, range.clone(), all.last().map(|last| last.location), limit).unwrap();
        assert!(page.len() <= limit);
        all.extend(&page);
        if page.len() < limit {
            return all;
        }
    }
}

#[test]
fn deleted_topic_without_batches_releases_no_entry() {
    let [other, topic_id] = [1, 2].map(|id| TopicId([id; 16]));
    let upsert = |topic_id, catalog_version, partition| PartitionCommand::UpsertTopic {
        topic_id,
        catalog_version,
        partitions: vec![partition],
        config: TopicConfig::default(),
    };
    let delete = PartitionCommand::DeleteTopic { topic_id, catalog_version: 4 };
    let commands = [upsert(other, 1, 0), upsert(topic_id, 2, 1), upsert(topic_id, 3, 0), delete];
    let entry = |(command, index)| AppliedEntry {
        index: LogIndex(index),
        term: Term(1),
        kind: EntryKind::Command,
        body: Command::Partitions(command).encode(FeatureLevel::LATEST),
    };
    let log: Vec<_> = commands.into_iter().zip(0_u64..).map(entry).collect();
    let released = Machine::open(MemoryTables::new()).unwrap().apply(&log).unwrap().released;
    assert_eq!(released, []);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn live_batches_are_the_needed_ones_and_every_death_is_released(
        seed in any::<u64>(), length in 1_usize..400,
        queries in prop::collection::vec((0_u64..400, 0_u64..400, 1_usize..40), 1..8),
    ) {
        let (mut sample, mut machine) = (SampleLog::new(seed), Machine::open(MemoryTables::new()).unwrap());
        let (mut log, mut live) = (Vec::new(), BTreeMap::new());
        for _ in 0..length {
            let entry = sample.next().unwrap();
            let released = machine.apply(std::slice::from_ref(&entry)).unwrap().released;
            let before = std::mem::replace(&mut live, needed(machine.tables(), &sample));
            for dead in before.keys().filter(|location| !live.contains_key(location)) {
                prop_assert!(released.iter().any(|range| range.contains(&dead.index)), "{dead:?} at {}", entry.index);
            }
            for new in live.keys().filter(|location| !before.contains_key(location)) {
                prop_assert_eq!(new.index, entry.index, "a dead batch became live");
            }
            log.push(entry);
        }
        for (BatchLocation { index, start, size_bytes, .. }, batch) in &live {
            let bytes = log[index.0 as usize].body.slice(*start as usize..(start + size_bytes) as usize);
            prop_assert_eq!(batch.verify(bytes).err(), None);
        }
        for (start, count, limit) in queries.into_iter().chain([(0, 400, 1_000)]) {
            let start = start % length as u64;
            let range = LogIndex(start)..LogIndex(start + count);
            let expected: Vec<_> = live.values().copied().filter(|batch| range.contains(&batch.location.index)).collect();
            prop_assert_eq!(paged(machine.tables(), &range, limit), expected, "{:?} by {}", range, limit);
        }
    }

    #[test]
    fn cursors_of_an_earlier_or_later_state_change_no_result(
        seed in any::<u64>(), queries in prop::collection::vec((0_u64..40, 1_u64..20, 1_usize..20), 1..60),
    ) {
        let (mut sample, mut machine) = (SampleLog::new(seed), Machine::open(MemoryTables::new()).unwrap());
        let (mut cursors, mut next) = (Cursors::default(), 0_u64);
        for (age, count, limit) in queries {
            let earlier = machine.tables().snapshot();
            machine.apply(&sample.by_ref().take(6).collect::<Vec<_>>()).unwrap();
            next += 6;
            let range = LogIndex(next.saturating_sub(age))..LogIndex(next.saturating_sub(age) + count);
            for tables in [machine.tables() as &dyn TableReader, &earlier] {
                let (mut query, mut found) = (LiveQuery { range: range.clone(), partition: None, after: None, limit }, Vec::new());
                while let page @ [.., last] = &reader::search_live(tables, &query, &mut cursors).unwrap()[..] {
                    found.extend(page.iter().map(|batch| batch.stored));
                    query.after = Some(last.stored.location);
                }
                prop_assert_eq!(found, paged(tables, &range, 1_000));
            }
        }
    }

    #[test]
    fn recent_batches_equal_the_rows(seed in any::<u64>(), runs in prop::collection::vec((1_usize..6, 0_u64..4), 1..80)) {
        let (mut sample, mut machine) = (SampleLog::new(seed), Machine::open(MemoryTables::new()).unwrap());
        let (mut start, mut next, mut newest_released) = (0_u64, 0_u64, None);
        for (length, lag) in runs {
            let run: Vec<_> = sample.by_ref().take(length).collect();
            next += length as u64;
            for released in machine.apply(&run).unwrap().released {
                newest_released = Some(released.end().0.min(next - 1)).max(newest_released);
            }
            prop_assert_eq!(machine.take_recent_batches(LogIndex(start)..LogIndex(next + 1)), None);
            if start + lag >= next {
                continue;
            }
            let range = LogIndex(start)..LogIndex(next - lag);
            let mut rows: Vec<_> = paged(machine.tables(), &range, 1_000).iter().map(|batch| batch.location).collect();
            rows.sort_by_key(|location| (location.index, location.start));
            let expected = (newest_released < Some(start)).then_some(rows);
            let recent = machine.take_recent_batches(range.clone());
            prop_assert_eq!(recent.map(|recent| recent.iter().map(|(location, _)| *location).collect()), expected);
            prop_assert_eq!(machine.take_recent_batches(range), None);
            start = next - lag;
        }
    }
}
