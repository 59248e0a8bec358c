//! Checks that a prepared record is visible once if and only if its database transaction has committed, and never earlier.
//!
//! The broker must also ask about every prepare that its application has abandoned.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::Findings;
use crate::history::check_back::{CheckBackEvent, PLAIN_PRODUCER, prepared_value};
use crate::history::messages::End;
use crate::history::{Event, Value};

const UNFINISHED: &str = "check_back_unfinished";

/// The transactions of the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct CheckBackCounts {
    pub committed: u64,
    pub rolled_back: u64,
    /// The checks that the broker has sent.
    pub checks: u64,
}

/// Whether the broker owes no record and no check.
pub fn is_drained(events: &[Event]) -> bool {
    let mut findings = Findings::default();
    check(events, &mut findings);
    findings.violations.iter().all(|violation| violation.property != UNFINISHED)
}

pub fn check(events: &[Event], findings: &mut Findings) {
    let (mut prepared, mut decided, mut expected) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut positions = BTreeMap::new();
    for event in events {
        let Event::CheckBack(event) = event else { continue };
        let counts = findings.check_back.get_or_insert_default();
        match *event {
            CheckBackEvent::Started => {}
            CheckBackEvent::Prepared { id, .. } => _ = prepared.insert(id),
            CheckBackEvent::Sent { value } => _ = expected.insert(value),
            CheckBackEvent::Checked { .. } => counts.checks += 1,
            CheckBackEvent::Decided { id, end, .. } => {
                decided.insert(id);
                if end == End::Commit {
                    counts.committed += 1;
                    expected.insert(prepared_value(id));
                } else {
                    counts.rolled_back += 1;
                }
            }
            CheckBackEvent::Read { time_ms, partition, offset, value } => {
                let read = || format!("{value:?} was read at {time_ms} ms from partition {partition}, offset {offset}");
                if !expected.contains(&value) && !matches!(value, Value::Sent { producer: PLAIN_PRODUCER, .. }) {
                    findings.of_cluster("check_back_uncommitted", format!("{}, without a commit", read()));
                }
                let first = *positions.entry(value).or_insert((partition, offset));
                if first != (partition, offset) {
                    findings.of_cluster("check_back_duplicate", format!("{}, and before from {first:?}", read()));
                }
            }
        }
    }
    for value in expected.iter().filter(|value| !positions.contains_key(*value)) {
        findings.of_cluster(UNFINISHED, format!("{value:?} was committed, but is not visible"));
    }
    for id in prepared.difference(&decided) {
        findings.of_cluster(UNFINISHED, format!("id {id} was prepared and abandoned, but never checked"));
    }
    if let Some(counts) = findings.check_back.filter(|of| [of.committed, of.rolled_back, of.checks].contains(&0)) {
        findings.inconclusive.push(format!("check-back needs a commit, a rollback and a check: {counts:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_violation_is_found() {
        let decided = |end| CheckBackEvent::Decided { time_ms: 0, id: 1, end };
        let read = |offset| CheckBackEvent::Read { time_ms: 0, partition: 0, offset, value: prepared_value(1) };
        for (steps, expected) in [
            (vec![decided(End::Commit), read(0), read(0)], None),
            (vec![decided(End::RollBack)], None),
            (vec![decided(End::RollBack), read(0)], Some("check_back_uncommitted")),
            (vec![read(0), decided(End::Commit)], Some("check_back_uncommitted")),
            (vec![decided(End::Commit), read(0), read(1)], Some("check_back_duplicate")),
            (vec![decided(End::Commit)], Some(UNFINISHED)),
            (vec![], Some(UNFINISHED)),
        ] {
            let prepared = CheckBackEvent::Prepared { time_ms: 0, id: 1 };
            let events: Vec<_> = [prepared].into_iter().chain(steps).map(Event::CheckBack).collect();
            let mut findings = Findings::default();
            check(&events, &mut findings);
            let found: Vec<_> = findings.violations.iter().map(|violation| violation.property).collect();
            assert_eq!(found, expected.as_slice(), "{events:?}");
        }
    }
}
