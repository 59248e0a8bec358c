//! Checks the deliveries of a share group:
//!
//! - A leader gives a record to one member at a time.
//! - A record does not return after a confirmed accept or reject.
//! - The delivery count grows with each release, and stays within the limit.
//! - Each record is accepted or becomes a dead letter. A dead letter was rejected or has reached the limit.
//! - An offset always has the same value, and no aborted record is delivered.
//!
//! As in Kafka, a late acknowledgement is confirmed if another member has settled the record. So a confirmation proves neither
//! who held the record nor how it was settled.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Findings;
use crate::history::shares::Acknowledgement::{self, Accept, Reject, Release};
use crate::history::shares::{DELIVERIES_MAX, Delivery, ShareEvent};
use crate::history::{Event, Value};

const UNSETTLED: &str = "share_unsettled";

/// Each number counts distinct records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct ShareCounts {
    pub accepted: u64,
    pub redelivered: u64,
    pub dead_letters: u64,
}

/// The events of one offset.
#[derive(Default)]
struct Life<'a> {
    values: BTreeSet<Value>,
    deliveries: Vec<&'a Delivery>,
    /// Their delivery counts. A new leader may write a dead letter again.
    dead_letters: Vec<u32>,
}

/// Whether every known record is accepted or has a dead letter.
pub fn is_drained(events: &[Event]) -> bool {
    let mut findings = Findings::default();
    check(events, &mut findings);
    findings.violations.iter().all(|violation| violation.property != UNSETTLED)
}

pub fn check(events: &[Event], findings: &mut Findings) {
    let (mut lives, mut doomed) = (BTreeMap::<_, Life<'_>>::new(), BTreeSet::new());
    for event in events {
        let Event::Share(event) = event else { continue };
        findings.shares.get_or_insert_default();
        let (record, delivery, dead_letter) = match event {
            ShareEvent::Started => continue,
            ShareEvent::Doomed { value } => {
                doomed.insert(*value);
                continue;
            }
            ShareEvent::Sent(record) => (record, None, None),
            ShareEvent::Delivered(delivery) => (&delivery.record, Some(delivery), None),
            ShareEvent::DeadLetter { record, count } => (record, None, Some(*count)),
        };
        let life = lives.entry((record.partition, record.offset)).or_default();
        life.values.insert(record.value);
        life.deliveries.extend(delivery);
        life.dead_letters.extend(dead_letter);
    }
    for ((partition, offset), life) in lives {
        let counts = findings.shares.get_or_insert_default();
        counts.accepted += u64::from(life.has(Accept));
        counts.redelivered += u64::from(life.deliveries.len() > 1);
        counts.dead_letters += u64::from(!life.dead_letters.is_empty());
        if let Some((property, text)) = life.conflict().or_else(|| life.wrong_end(&doomed)) {
            findings.of_cluster(property, format!("partition {partition}, offset {offset}: {text}"));
        }
    }
    if let Some(counts) = findings.shares.filter(|of| [of.accepted, of.redelivered, of.dead_letters].contains(&0)) {
        findings
            .inconclusive
            .push(format!("the share group needs an accept, a redelivery and a dead letter: {counts:?}"));
    }
}

impl Life<'_> {
    fn has(&self, acknowledgement: Acknowledgement) -> bool {
        self.deliveries.iter().any(|delivery| delivery.acknowledgement == Some(acknowledgement))
    }

    fn conflict(&self) -> Option<(&'static str, String)> {
        self.deliveries.iter().enumerate().find_map(|(index, a)| {
            self.deliveries[..index].iter().find_map(|b| {
                let property = forbids(a, b).or(forbids(b, a))?;
                Some((property, format!("{a:?} conflicts with {b:?}")))
            })
        })
    }

    fn wrong_end(&self, doomed: &BTreeSet<Value>) -> Option<(&'static str, String)> {
        let is_invalid = |value: &Value| matches!(value, Value::Foreign { .. }) || doomed.contains(value);
        let (property, problem) = if self.values.len() > 1 || self.values.iter().any(is_invalid) {
            ("share_contents", "was aborted or has changed")
        } else if self.deliveries.iter().any(|delivery| !(1..=DELIVERIES_MAX).contains(&delivery.count)) {
            ("share_count", "has a delivery count beyond the limits")
        } else if !self.has(Reject) && self.dead_letters.iter().any(|count| *count != DELIVERIES_MAX) {
            ("share_dead_letter", "has a dead letter, but was neither rejected nor exhausted")
        } else if !self.has(Accept) && self.dead_letters.is_empty() {
            (UNSETTLED, "was not accepted and has no dead letter")
        } else {
            return None;
        };
        Some((property, format!("{:?} {problem}: {:?}", self.values, self.deliveries)))
    }
}

/// The property by which `first` forbids `other`, if any.
fn forbids(first: &Delivery, other: &Delivery) -> Option<&'static str> {
    let is_confirmed = first.confirmed_ms.is_some_and(|confirmed_ms| confirmed_ms < other.start_ms);
    let has_same_leader = first.leader_epoch.is_some() && first.leader_epoch == other.leader_epoch;
    let is_held = first.returned_ms.is_some_and(|returned_ms| other.acquired_ms < returned_ms.min(first.lock_end_ms));
    match first.acknowledgement.filter(|_| is_confirmed) {
        Some(Accept | Reject) => Some("share_returned"),
        Some(Release) if other.count <= first.count => Some("share_count"),
        // The counts give the order of one leader's deliveries, however late a response arrives.
        _ if has_same_leader && is_held && first.count <= other.count => Some("share_holder"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::shares::ShareRecord;

    const RECORD: ShareRecord =
        ShareRecord { partition: 0, offset: 0, value: Value::Sent { producer: 1, sequence: 0 } };

    /// The member holds the record for 10 ms.
    fn delivered(start_ms: u64, leader_epoch: i32, count: u32, acknowledgement: Acknowledgement) -> ShareEvent {
        ShareEvent::Delivered(Delivery {
            record: RECORD,
            count,
            leader_epoch: Some(leader_epoch),
            start_ms,
            acquired_ms: start_ms + 1,
            lock_end_ms: start_ms + 100,
            returned_ms: Some(start_ms + 11),
            acknowledgement: Some(acknowledgement),
            confirmed_ms: Some(start_ms + 12),
        })
    }

    #[test]
    fn each_violation_is_found() {
        let first = |acknowledgement| delivered(0, 1, 1, acknowledgement);
        let letter = |count| ShareEvent::DeadLetter { record: RECORD, count };
        let other = ShareRecord { value: Value::Sent { producer: 1, sequence: 1 }, ..RECORD };
        for (steps, expected) in [
            (vec![first(Release), delivered(20, 1, 2, Accept)], None),
            (vec![first(Accept), delivered(5, 2, 1, Accept)], None),
            (vec![first(Reject), letter(1), letter(1)], None),
            (vec![letter(DELIVERIES_MAX)], None),
            (vec![first(Accept), delivered(5, 1, 2, Accept)], Some("share_holder")),
            (vec![first(Accept), delivered(20, 2, 1, Accept)], Some("share_returned")),
            (vec![first(Release), delivered(20, 2, 1, Accept)], Some("share_count")),
            (vec![delivered(0, 1, DELIVERIES_MAX + 1, Accept)], Some("share_count")),
            (vec![first(Release), letter(1)], Some("share_dead_letter")),
            (vec![first(Reject)], Some(UNSETTLED)),
            (vec![], Some(UNSETTLED)),
            (vec![first(Accept), ShareEvent::Sent(other)], Some("share_contents")),
            (vec![first(Accept), ShareEvent::Doomed { value: RECORD.value }], Some("share_contents")),
        ] {
            let events: Vec<_> = [ShareEvent::Sent(RECORD)].into_iter().chain(steps).map(Event::Share).collect();
            let stored: Vec<Event> = serde_json::from_str(&serde_json::to_string(&events).unwrap()).unwrap();
            let mut findings = Findings::default();
            check(&stored, &mut findings);
            let found: Vec<_> = findings.violations.iter().map(|violation| violation.property).collect();
            assert_eq!(found, expected.as_slice(), "{events:?}");
        }
    }
}
