//! Checks that one full disk stops no partition: the other nodes are a quorum, and one of them must take over.
//!
//! A run keeps the disk full, without other faults, until [`stalled`] is empty or [`LIMIT_MS`] has passed.

use std::collections::BTreeSet;

use crate::check::{Findings, View};
use crate::history::{Event, Fault, PartitionKey, Value};

/// A node notices a full disk within this time. Earlier acknowledgements prove nothing.
const NOTICE_MS: u64 = 1_500;
/// The time within which every partition must accept records again. It allows for a stalling machine.
pub const LIMIT_MS: u64 = 30_000;

pub fn check(view: &View, findings: &mut Findings) {
    let events = &view.history.events;
    for fault in view.faults.iter().filter(|fault| fault.fault == Fault::FullDisk) {
        let Some(end_ms) = fault.end_ms.filter(|end_ms| *end_ms >= fault.time_ms + LIMIT_MS) else { continue };
        let is_end = |event: &Event| matches!(event, Event::FaultEnded { time_ms, .. } if *time_ms == end_ms);
        for partition_key in stalled(events.iter().take_while(|event| !is_end(event)), fault.time_ms) {
            let (node, begin_ms) = (fault.node, fault.time_ms);
            let text =
                format!("accepted no record while the disk of node {node} was full, from {begin_ms} to {end_ms} ms");
            findings.at("full_disk", partition_key, text);
        }
    }
}

/// The partitions with a running producer that have acknowledged nothing since a disk became full at `begin_ms`.
pub fn stalled<'a>(events: impl IntoIterator<Item = &'a Event>, begin_ms: u64) -> BTreeSet<PartitionKey> {
    let (mut producers, mut ended, mut served) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for event in events {
        match *event {
            Event::Acked { time_ms, partition_key, .. } if time_ms >= begin_ms + NOTICE_MS => {
                served.insert(partition_key)
            }
            Event::Acked { partition_key, value: Value::Sent { producer, .. }, .. } => {
                producers.insert((producer, partition_key))
            }
            Event::ProducerDied { producer, .. } | Event::ProducerEnded { producer, .. } => ended.insert(producer),
            _ => continue,
        };
    }
    producers.retain(|(producer, partition_key)| !ended.contains(producer) && !served.contains(partition_key));
    producers.into_iter().map(|(_, partition_key)| partition_key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::{Fixture, finds, passes};

    /// The producers outlive the fault. Their last acknowledgements come just before 10 s.
    fn with_full_disk(begin_ms: u64, length_ms: u64) -> Fixture {
        let mut fixture = Fixture::clean();
        let events = &mut fixture.history.events;
        let ends: Vec<_> = events.extract_if(.., |event| matches!(event, Event::ProducerEnded { .. })).collect();
        let (fault, leads, detail) = (Fault::FullDisk, Vec::new(), String::new());
        events.push(Event::FaultBegan { time_ms: begin_ms, round: 3, node: 0, fault, leads, detail });
        events.push(Event::FaultEnded { time_ms: begin_ms + length_ms, node: 0 });
        events.extend(ends);
        fixture
    }

    #[test]
    fn partition_that_stops_with_one_full_disk() {
        finds(&with_full_disk(9_000, LIMIT_MS), "full_disk");
        passes(&with_full_disk(8_000, LIMIT_MS));
        passes(&with_full_disk(9_000, LIMIT_MS - 1));
    }
}
