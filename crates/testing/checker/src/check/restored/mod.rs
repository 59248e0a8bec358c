//! Checks restored backups against the history.
//!
//! - Each partition is a prefix of the final log.
//! - A Kafka transaction is whole or absent, with its offset, and none stays open.
//! - The backup is a consistent [`cut`].

mod cut;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Findings, View};
use crate::history::check_back::CheckBackEvent;
use crate::history::messages::{Kind, MessageEvent, MessagePosition};
use crate::history::shares::ShareEvent;
use crate::history::transactions::{Posting, Reader, TransactionEvent};
use crate::history::{Event, History, PartitionKey, Value};

/// In a shorter run, the faults may fail every backup.
const CONCLUSIVE_LOAD_MS: u64 = 180_000;

/// What was checked in one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoredCounts {
    pub backup: String,
    /// Whether it was taken between the first fault and the end of the load.
    pub under_faults: bool,
    pub records: usize,
    /// The writes that it had to hold.
    pub required: usize,
}

/// The result of a final read.
#[derive(Default)]
struct Contents {
    records: BTreeMap<PartitionKey, Vec<(i64, Value)>>,
    messages: BTreeMap<MessagePosition, Value>,
    committed: BTreeMap<PartitionKey, i64>,
    transactions: BTreeMap<u64, BTreeSet<Posting>>,
    worker_offsets: BTreeMap<u32, i64>,
    /// The first offset that the share group got from each partition.
    share_starts: BTreeMap<i32, i64>,
    /// The visible records of the topic with check-back.
    published: BTreeSet<Value>,
    /// The partitions that were read to their high watermark.
    complete: usize,
}

impl Contents {
    fn of(events: &[Event]) -> Self {
        let mut all = Self::default();
        for event in events {
            match *event {
                Event::FinalRecord { partition_key, offset, value } => {
                    all.records.entry(partition_key).or_default().push((offset, value))
                }
                Event::CommittedRead { partition_key, offset: Some(offset), .. } => {
                    all.committed.insert(partition_key, offset);
                }
                Event::Message(MessageEvent::FinalRecord { spot, value }) => {
                    all.messages.insert(spot, value);
                }
                Event::Share(ShareEvent::Delivered(ref delivery)) => {
                    all.share_starts.entry(delivery.record.partition).or_insert(delivery.record.offset);
                }
                Event::CheckBack(CheckBackEvent::Read { value, .. }) => {
                    all.published.insert(value);
                }
                Event::Transaction(TransactionEvent::Read {
                    reader: Reader::Final, posting: Some(posting), ..
                }) => {
                    all.transactions.entry(posting.transaction).or_default().insert(posting);
                }
                Event::Transaction(TransactionEvent::FinalOffset { worker, offset }) => {
                    all.worker_offsets.insert(worker, offset);
                }
                Event::Transaction(TransactionEvent::FinalEnd { last_stable_offset, high_watermark, .. }) => {
                    all.complete += usize::from(last_stable_offset >= high_watermark);
                }
                Event::FinalEnd { read_all, .. } | Event::Message(MessageEvent::FinalEnd { read_all, .. }) => {
                    all.complete += usize::from(read_all)
                }
                _ => {}
            }
        }
        all
    }
}

pub fn check(view: &View, findings: &mut Findings) {
    let History { run, events, .. } = view.history;
    let last = std::cell::LazyCell::new(|| Contents::of(events));
    for event in events {
        let Event::Restored(restored) = event else { continue };
        let held = Contents::of(&restored.events);
        let (required, gap) = cut::check(view.history, restored, &held);
        let problems = [check_logs(view.history, &held, &last), check_transactions(&held, &last), gap];
        for (property, problem) in ["restored_log", "restored_transactions", "restored_cut"].into_iter().zip(problems) {
            if let Some(problem) = problem {
                findings.of_cluster(property, format!("backup {}: {problem}", restored.backup));
            }
        }
        findings.restored.push(RestoredCounts {
            backup: restored.backup.clone(),
            under_faults: view.faults.iter().any(|fault| (fault.time_ms..run.load_end_ms).contains(&restored.taken_ms)),
            records: held.records.values().map(Vec::len).sum::<usize>() + held.messages.len(),
            required,
        });
    }
    let is_expected = findings.bucket.is_some() && run.load_end_ms >= run.load_begin_ms + CONCLUSIVE_LOAD_MS;
    if is_expected && !findings.restored.iter().any(|counts| counts.under_faults) {
        findings.inconclusive.push("no backup from the time of the faults was restored".to_owned());
    }
}

fn check_logs(history: &History, held: &Contents, last: &Contents) -> Option<String> {
    if held.complete < last.complete {
        return Some(format!("{} partitions cannot be read to their end", last.complete - held.complete));
    }
    let differs =
        |topic: &str, partition| Some(format!("partition {partition} of {topic} is not a prefix of the final log"));
    for (key, records) in &held.records {
        if !last.records.get(key).is_some_and(|all| all.starts_with(records)) {
            return differs(&history.topics[usize::from(key.topic)].name, key.partition);
        }
    }
    for (spot, value) in &held.messages {
        let topic = &history.message_topics[usize::from(spot.topic)];
        let has_gap =
            spot.offset > 0 && !held.messages.contains_key(&MessagePosition { offset: spot.offset - 1, ..*spot });
        // The restored cluster delivers its delayed messages itself.
        if has_gap || (topic.kind != Kind::Delay && last.messages.get(spot) != Some(value)) {
            return differs(&topic.name, spot.partition);
        }
    }
    None
}

fn check_transactions(held: &Contents, last: &Contents) -> Option<String> {
    for (number, postings) in &held.transactions {
        if last.transactions.get(number) != Some(postings) {
            return Some(format!("transaction {number} is visible, but is incomplete or was never committed"));
        }
    }
    last.worker_offsets.keys().find_map(|worker| {
        let own = held.transactions.values().flatten().filter(|posting| posting.worker == *worker);
        let expected = own.filter_map(|posting| posting.input).max().map_or(0, |input| input + 1);
        let differs = held.worker_offsets.get(worker) != Some(&expected);
        differs.then(|| format!("the offset of worker {worker} is not {expected}, where its transactions end"))
    })
}
