//! Checks that each producer's records are stored in send order within a partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::{Findings, View};
use crate::history::Value;

pub fn check(view: &View, findings: &mut Findings) {
    for (partition_key, records) in view.finals.iter().filter(|(partition_key, _)| !view.has_acks_1(**partition_key)) {
        let mut last: BTreeMap<u32, u64> = BTreeMap::new();
        // `duplicates` reports additional copies.
        let mut stored = BTreeSet::new();
        for &(offset, value) in records.iter().filter(|(_, value)| stored.insert(*value)) {
            let Value::Sent { producer, sequence } = value else { continue };
            match last.insert(producer, sequence) {
                Some(before) if before > sequence => {
                    let text =
                        format!("producer {producer}: sequence {sequence} at offset {offset} comes after {before}");
                    findings.at("order", *partition_key, text);
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, SYNC, finds};

    #[test]
    fn reordered_records() {
        for topic in [SYNC, ASYNC] {
            let mut fixture = Fixture::clean();
            fixture.swap_finals(topic, 0, 3, 5);
            finds(&fixture, "order");
        }
    }
}
