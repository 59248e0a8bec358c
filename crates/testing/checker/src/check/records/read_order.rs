//! Checks that a reader never skips an offset, goes back or gets an out-of-range error.
//!
//! A group member may start anywhere after an assignment; `committed_offsets` checks that position.

use std::collections::{BTreeMap, BTreeSet};

use super::lost::may_be_unflushed;
use crate::check::{Findings, View};
use crate::history::{Event, PartitionKey};

pub fn check(view: &View, findings: &mut Findings) {
    let mut next: BTreeMap<(u32, PartitionKey), i64> = BTreeMap::new();
    // The readers that have received a record that a power loss has then taken. Each must go back once.
    let mut truncated = BTreeSet::new();
    for event in &view.history.events {
        match event {
            &Event::Seen { time_ms, reader, partition_key, offset, value } => {
                if let Some(expected) = next.insert((reader, partition_key), offset + 1)
                    && expected != offset
                    && !(offset < expected && truncated.remove(&(reader, partition_key)))
                {
                    let text = format!("reader {reader} received offset {offset} at {time_ms} ms, expected {expected}");
                    findings.at("read_order", partition_key, text);
                }
                if may_be_unflushed(view, partition_key, time_ms)
                    && view.final_value(partition_key, offset) != Some(value)
                {
                    truncated.insert((reader, partition_key));
                }
            }
            Event::ReaderReset { time_ms, reader, partition_key, error } => {
                next.remove(&(*reader, *partition_key));
                if truncated.remove(&(*reader, *partition_key)) {
                    continue;
                }
                findings.at(
                    "read_order",
                    *partition_key,
                    format!("reader {reader} lost its position at {time_ms} ms: {error}"),
                );
            }
            Event::Assigned { reader, partition_key, .. } => {
                next.remove(&(*reader, *partition_key));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, SYNC, TAIL, finds};
    use crate::history::{Event, PartitionKey};

    #[test]
    fn a_skipped_record() {
        let mut fixture = Fixture::clean();
        fixture.unsee(TAIL, SYNC, 0, 3);
        finds(&fixture, "read_order");
    }

    #[test]
    fn a_record_read_again() {
        let mut fixture = Fixture::clean();
        let value = fixture.final_at(SYNC, 0, 2);
        fixture.see(SYNC, 0, 2, value);
        finds(&fixture, "read_order");
    }

    #[test]
    fn a_position_that_does_not_exist() {
        let mut fixture = Fixture::clean();
        let partition_key = PartitionKey { topic: SYNC, partition: 0 };
        let error = "offset out of range".to_string();
        fixture.history.events.push(Event::ReaderReset { time_ms: 9, reader: TAIL, partition_key, error });
        finds(&fixture, "read_order");
    }
}
