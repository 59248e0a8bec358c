//! Checks that after the faults every node becomes ready, and every partition accepts and serves a record.

use crate::check::{Findings, View};
use crate::history::Event;

pub fn check(view: &View, findings: &mut Findings) {
    for event in &view.history.events {
        if let &Event::Probe { topic, waited_ms, acked, seen } = event
            && !(acked && seen)
        {
            let what = if acked { "serves no new record" } else { "accepts no record" };
            findings.of_topic("liveness", topic, format!("{what} {waited_ms} ms after the faults ended"));
        }
    }
    for event in &view.history.events {
        if let Event::NodeNotReady { node, waited_ms } = event {
            findings.of_cluster("liveness", format!("node {node} is not ready {waited_ms} ms after the faults ended"));
        }
    }
    for (topic, of_topic) in (0u16..).zip(&view.history.topics) {
        for partition in 0..of_topic.partition_count {
            let ended = view.history.events.iter().any(
                |event| matches!(event, Event::FinalEnd { partition_key, .. } if partition_key.topic == topic && partition_key.partition == partition),
            );
            if !ended {
                findings.of_topic(
                    "liveness",
                    topic,
                    format!("partition {partition} could not be read in the final read"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, SYNC, finds};
    use crate::history::Event;

    #[test]
    fn topic_unavailable_for_produce_or_fetch() {
        for (acked, seen) in [(false, false), (true, false)] {
            let mut fixture = Fixture::clean();
            fixture.history.events.push(Event::Probe { topic: SYNC, waited_ms: 30_000, acked, seen });
            finds(&fixture, "liveness");
        }
    }

    #[test]
    fn node_never_recovers() {
        let mut fixture = Fixture::clean();
        fixture.history.events.push(Event::NodeNotReady { node: 1, waited_ms: 60_000 });
        finds(&fixture, "liveness");
    }

    #[test]
    fn partition_without_end_offset() {
        let mut fixture = Fixture::clean();
        fixture.history.events.retain(|event| !matches!(event, Event::FinalEnd { .. }));
        finds(&fixture, "liveness");
    }
}
