//! A history, indexed for the checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::history::{Event, Fault, History, PartitionKey, Subject, Sync, Topic, Value};

pub struct View<'a> {
    pub history: &'a History,
    pub acks: Vec<Ack>,
    pub faults: Vec<FaultAt>,
    /// The times at which all nodes were found healthy.
    healthy_ms: Vec<u64>,
    /// The rounds in which a majority lost power: from the cut until the machines were started again.
    pub blackouts: Vec<Range<u64>>,
    /// Per partition, the records of the final read in the order of reading: (offset, value).
    pub finals: BTreeMap<PartitionKey, Vec<(i64, Value)>>,
    /// Per partition, the value at each offset of the final read. The first value wins if an offset repeats.
    pub final_by_offset: BTreeMap<PartitionKey, BTreeMap<i64, Value>>,
    /// Per partition, the values of the final read.
    pub final_values: BTreeMap<PartitionKey, BTreeSet<Value>>,
    /// Per partition, the values that any consumer saw.
    pub seen_values: BTreeMap<PartitionKey, BTreeSet<Value>>,
}

/// A positive delivery report.
#[derive(Debug, Clone, Copy)]
pub struct Ack {
    pub sent_ms: Option<u64>,
    pub time_ms: u64,
    pub partition_key: PartitionKey,
    pub offset: Option<i64>,
    pub value: Value,
    /// The node that sent the acknowledgement.
    pub by: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
pub struct FaultAt {
    pub time_ms: u64,
    pub round: u32,
    pub node: u32,
    pub fault: Fault,
    /// The latest time at which a command took effect. `None` for a fault that strikes at `time_ms`.
    pub observed_ms: Option<u64>,
    /// `None` if the fault was still active at the end.
    pub end_ms: Option<u64>,
}

impl FaultAt {
    pub fn period(&self) -> Range<u64> {
        self.time_ms..self.end_ms.unwrap_or(u64::MAX)
    }
}

pub fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

impl<'a> View<'a> {
    pub fn new(history: &'a History) -> View<'a> {
        let mut view = View {
            history,
            acks: Vec::new(),
            faults: Vec::new(),
            healthy_ms: Vec::new(),
            blackouts: Vec::new(),
            finals: BTreeMap::new(),
            final_by_offset: BTreeMap::new(),
            final_values: BTreeMap::new(),
            seen_values: BTreeMap::new(),
        };
        for event in &history.events {
            view.take(event);
        }
        // A command without an observed effect may have struck at any time until it was undone.
        if history.run.subject != Subject::Temporary {
            for fault in &mut view.faults {
                fault.observed_ms = fault.observed_ms.or(fault.end_ms).or(Some(history.run.load_end_ms));
            }
        }
        view.blackouts = view.find_blackouts();
        view
    }

    fn find_blackouts(&self) -> Vec<Range<u64>> {
        let cuts = Vec::from_iter(self.faults.iter().filter(|fault| fault.fault == Fault::PowerLoss));
        let rounds = cuts.chunk_by(|one, next| one.round == next.round);
        let is_majority = |round: &&[&FaultAt]| {
            BTreeSet::from_iter(round.iter().map(|cut| cut.node)).len() > self.history.run.node_count as usize / 2
        };
        let end_ms = |cut: &FaultAt| cut.end_ms.unwrap_or(self.history.run.load_end_ms);
        rounds.filter(is_majority).map(|round| round[0].time_ms..end_ms(round[0])).collect()
    }

    pub fn topic(&self, partition_key: PartitionKey) -> &Topic {
        &self.history.topics[usize::from(partition_key.topic)]
    }

    /// Whether the partition has Kafka's contract for `acks=1`: unread records may be lost, and retries may repeat and reorder records.
    pub fn has_acks_1(&self, partition_key: PartitionKey) -> bool {
        self.history.run.subject == Subject::PlainKafka && self.topic(partition_key).replication == Sync::Async
    }

    /// The start of the first fault, or 0. Waits that end earlier are those of starting clients.
    pub fn first_fault_ms(&self) -> u64 {
        self.faults.first().map_or(0, |fault| fault.time_ms)
    }

    /// The period of a fault, and of the recovery from it.
    pub fn until_healthy(&self, fault: &FaultAt) -> Range<u64> {
        let Range { start, end } = fault.period();
        start..self.healthy_ms.iter().copied().find(|time_ms| *time_ms >= end).unwrap_or(end)
    }

    pub fn final_value(&self, partition_key: PartitionKey, offset: i64) -> Option<Value> {
        self.final_by_offset.get(&partition_key)?.get(&offset).copied()
    }

    pub fn is_in_final(&self, partition_key: PartitionKey, value: Value) -> bool {
        self.final_values.get(&partition_key).is_some_and(|values| values.contains(&value))
    }

    pub fn was_seen(&self, partition_key: PartitionKey, value: Value) -> bool {
        self.seen_values.get(&partition_key).is_some_and(|values| values.contains(&value))
    }

    fn take(&mut self, event: &Event) {
        match *event {
            Event::Acked { sent_ms, time_ms, partition_key, offset, value, by } => {
                self.acks.push(Ack { sent_ms, time_ms, partition_key, offset, value, by });
            }
            Event::FaultBegan { time_ms, round, node, fault, .. } => {
                self.faults.push(FaultAt { time_ms, round, node, fault, observed_ms: None, end_ms: None });
            }
            Event::FaultObserved { time_ms, node } => {
                if let Some(fault) = self.faults.iter_mut().rfind(|fault| fault.node == node) {
                    fault.observed_ms = Some(time_ms);
                }
            }
            Event::FaultEnded { time_ms, node } => {
                for fault in self.faults.iter_mut().filter(|fault| fault.node == node && fault.end_ms.is_none()) {
                    fault.end_ms = Some(time_ms);
                }
            }
            Event::Healthy { time_ms } => self.healthy_ms.push(time_ms),
            Event::FinalRecord { partition_key, offset, value } => {
                self.finals.entry(partition_key).or_default().push((offset, value));
                self.final_by_offset.entry(partition_key).or_default().entry(offset).or_insert(value);
                self.final_values.entry(partition_key).or_default().insert(value);
            }
            Event::Seen { partition_key, value, .. } => {
                self.seen_values.entry(partition_key).or_default().insert(value);
            }
            _ => {}
        }
    }
}
