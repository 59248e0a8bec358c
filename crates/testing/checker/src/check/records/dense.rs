//! Checks that a partition's offsets are contiguous from 0 to the high watermark and hold only records sent to it.

use std::collections::BTreeMap;

use crate::check::{Findings, View};
use crate::history::{Event, PartitionKey, Value};

pub fn check(view: &View, findings: &mut Findings) {
    let sent = sent_per_producer(view);
    for event in &view.history.events {
        if let &Event::FinalEnd { partition_key, log_start_offset, high_watermark, read_all } = event {
            if read_all {
                check_offsets(view, findings, partition_key, log_start_offset, high_watermark);
            } else {
                findings.at(
                    "dense",
                    partition_key,
                    format!("could not be read up to its high watermark {high_watermark}"),
                );
            }
        }
    }
    for (partition_key, records) in &view.finals {
        for (offset, value) in records {
            if !was_sent(&sent, *partition_key, *value) {
                findings.at(
                    "dense",
                    *partition_key,
                    format!("offset {offset} holds {value}, which was never sent to this topic"),
                );
            }
        }
    }
}

fn check_offsets(
    view: &View,
    findings: &mut Findings,
    partition_key: PartitionKey,
    log_start_offset: i64,
    high_watermark: i64,
) {
    if log_start_offset != 0 {
        findings.at(
            "dense",
            partition_key,
            format!("starts at offset {log_start_offset}, but no record was old enough to expire"),
        );
    }
    let mut expected = log_start_offset;
    for &(offset, _) in view.finals.get(&partition_key).into_iter().flatten() {
        if offset != expected {
            findings.at("dense", partition_key, format!("expected offset {expected}, read {offset}"));
        }
        expected = offset + 1;
    }
    if expected != high_watermark {
        findings.at(
            "dense",
            partition_key,
            format!("ends at offset {expected}, but its high watermark is {high_watermark}"),
        );
    }
}

/// (topic, producer) → number of records sent.
fn sent_per_producer(view: &View) -> BTreeMap<(u16, u32), u64> {
    let ends = view.history.events.iter().filter_map(|event| match *event {
        Event::ProducerEnded { topic, producer, sent } => Some(((topic, producer), sent)),
        _ => None,
    });
    ends.collect()
}

fn was_sent(sent: &BTreeMap<(u16, u32), u64>, partition_key: PartitionKey, value: Value) -> bool {
    match value {
        Value::Sent { producer, sequence } => {
            sent.get(&(partition_key.topic, producer)).is_some_and(|sent| sequence < *sent)
        }
        Value::Foreign { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, SYNC, finds};
    use crate::history::Value;

    #[test]
    fn offset_gap() {
        let mut fixture = Fixture::clean();
        fixture.remove_final(SYNC, 0, 3);
        finds(&fixture, "dense");
    }

    #[test]
    fn an_offset_read_twice() {
        let mut fixture = Fixture::clean();
        fixture.repeat_final(SYNC, 0, 3);
        finds(&fixture, "dense");
    }

    #[test]
    fn missing_log_tail() {
        let mut fixture = Fixture::clean();
        fixture.remove_final(SYNC, 0, fixture.end(SYNC, 0) - 1);
        finds(&fixture, "dense");
    }

    #[test]
    fn a_log_that_does_not_begin_at_zero() {
        let mut fixture = Fixture::clean();
        fixture.set_log_start(SYNC, 0, 2);
        finds(&fixture, "dense");
    }

    #[test]
    fn record_never_produced() {
        for value in [Value::Foreign { digest: 1 }, Value::Sent { producer: 1, sequence: 1 << 40 }] {
            let mut fixture = Fixture::clean();
            fixture.append_final(SYNC, 0, value);
            finds(&fixture, "dense");
        }
    }

    #[test]
    fn a_partition_that_could_not_be_read() {
        let mut fixture = Fixture::clean();
        fixture.set_unread(SYNC, 0);
        finds(&fixture, "dense");
    }
}
