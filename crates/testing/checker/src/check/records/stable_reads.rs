//! Checks that a consumed record stays unchanged at its offset, unless a majority lost power before its flush.

use std::collections::BTreeSet;

use super::lost::may_be_unflushed;
use crate::check::{Findings, View};
use crate::history::Event;

pub fn check(view: &View, findings: &mut Findings) {
    // Report a record once, even if several readers saw it.
    let mut reported = BTreeSet::new();
    for event in &view.history.events {
        let &Event::Seen { time_ms, reader, partition_key, offset, value } = event else { continue };
        let now = view.final_value(partition_key, offset);
        if now == Some(value)
            || may_be_unflushed(view, partition_key, time_ms)
            || !reported.insert((partition_key, offset, value))
        {
            continue;
        }
        let became = match now {
            Some(other) => format!("now holds {other}"),
            None => "is missing".to_string(),
        };
        findings.at(
            "stable_reads",
            partition_key,
            format!("reader {reader} saw {value} at {time_ms} ms, offset {offset} {became}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{ASYNC, Fixture, SYNC, finds};
    use crate::history::Value;

    #[test]
    fn a_changed_record() {
        for topic in [SYNC, ASYNC] {
            let mut fixture = Fixture::clean();
            fixture.change_final(topic, 0, 3, Value::Foreign { digest: 9 });
            finds(&fixture, "stable_reads");
        }
    }

    #[test]
    fn consumed_unacknowledged_record_is_lost() {
        let mut fixture = Fixture::clean();
        let end = fixture.end(ASYNC, 0);
        fixture.see(ASYNC, 0, end, Value::Sent { producer: 1, sequence: 3 });
        finds(&fixture, "stable_reads");
    }
}
