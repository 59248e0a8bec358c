//! Checks that a compacted topic has the last acknowledged record of each key or a later one, intact and in order.

use std::collections::BTreeMap;

use super::Findings;
use crate::history::{Event, Value};

pub fn check(events: &[Event], findings: &mut Findings) {
    let mut acked = BTreeMap::new();
    let mut read = BTreeMap::new();
    let mut acked_count = 0;
    let mut read_count = 0;
    for event in events {
        match *event {
            Event::KeyAcked { key, sequence } => {
                acked_count += 1;
                acked.insert(key, sequence);
            }
            Event::KeyRead { key, value: Value::Sent { producer, sequence } } if producer == key => {
                read_count += 1;
                if let Some(before) = read.insert(key, sequence).filter(|before| *before >= sequence) {
                    findings.of_cluster("compaction", format!("key {key}: sequence {sequence} comes after {before}"));
                }
            }
            Event::KeyRead { key, value } => {
                findings.of_cluster("compaction", format!("key {key} has {value}, which was never sent with it"));
            }
            _ => {}
        }
    }
    for (key, sequence) in acked.iter().filter(|(key, sequence)| read.get(key) < Some(sequence)) {
        findings.of_cluster("compaction", format!("key {key}: sequence {sequence} was acknowledged and is lost"));
    }
    if acked_count > 0 && read_count >= acked_count {
        findings.inconclusive.push("compaction has removed no record".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Verdict;

    #[test]
    fn the_last_acknowledged_record_of_a_key_must_stay() {
        let sent = |sequence| Value::Sent { producer: 7, sequence };
        for (values, expected) in [
            (vec![sent(2)], Verdict::Passed),
            // The outcome of sequence 3 is unknown.
            (vec![sent(1), sent(3)], Verdict::Passed),
            (vec![sent(0), sent(1), sent(2)], Verdict::Inconclusive),
            (vec![], Verdict::Violated),
            (vec![sent(1)], Verdict::Violated),
            (vec![sent(3), sent(2)], Verdict::Violated),
            (vec![sent(2), sent(2)], Verdict::Violated),
            (vec![Value::Foreign { digest: 1 }, sent(2)], Verdict::Violated),
        ] {
            let acks = (0..3).map(|sequence| Event::KeyAcked { key: 7, sequence });
            let reads = values.iter().map(|value| Event::KeyRead { key: 7, value: *value });
            let mut findings = Findings::default();
            check(&Vec::from_iter(acks.chain(reads)), &mut findings);
            assert_eq!(findings.verdict(), expected, "{values:?}");
        }
    }
}
