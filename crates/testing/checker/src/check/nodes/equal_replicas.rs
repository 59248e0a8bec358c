//! Checks that replicas at the same applied index have the same state, and that all end at the same index.

use std::collections::BTreeMap;

use crate::check::{Findings, View};
use crate::history::Event;

pub fn check(view: &View, findings: &mut Findings) {
    // (broker group, node) → (applied index, hash) of the last report.
    let mut last: BTreeMap<(u32, u32), (u64, &str)> = BTreeMap::new();
    for event in &view.history.events {
        if let Event::StateHash { node, broker_group, applied_index, hash } = event {
            last.insert((*broker_group, *node), (*applied_index, hash));
        }
    }
    let run = &view.history.run;
    // Other clients may keep the replicas of a deployment at different indexes.
    if last.is_empty() && run.subject.is_temporary() && run.node_count > 1 && !run.without_faults {
        findings.inconclusive.push("no replica reported its state hash".to_owned());
    }
    let mut reference: BTreeMap<u32, (u32, u64, &str)> = BTreeMap::new();
    for (&(broker_group, node), &(applied_index, hash)) in &last {
        let &mut (other, other_index, other_hash) =
            reference.entry(broker_group).or_insert((node, applied_index, hash));
        if applied_index != other_index {
            let text = format!(
                "broker group {broker_group}: node {node} is at log index {applied_index}, node {other} at {other_index}"
            );
            findings.of_cluster("equal_replicas", text);
        } else if hash != other_hash {
            let text = format!(
                "broker group {broker_group} at log index {applied_index}: node {node} has state {hash}, node {other} {other_hash}"
            );
            findings.of_cluster("equal_replicas", text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::check::{Verdict, check};
    use crate::history::Event;

    fn with(states: &[(u32, u64, &str)]) -> Fixture {
        let mut fixture = Fixture::clean();
        for &(node, applied_index, hash) in states {
            fixture.history.events.push(Event::StateHash { node, broker_group: 2, applied_index, hash: hash.into() });
        }
        fixture
    }

    #[test]
    fn unequal_replicas() {
        finds(&with(&[(0, 7, "aa"), (1, 7, "aa"), (2, 7, "bb")]), "equal_replicas");
    }

    #[test]
    fn replica_never_catches_up() {
        finds(&with(&[(0, 7, "aa"), (1, 7, "aa"), (2, 6, "cc")]), "equal_replicas");
    }

    #[test]
    fn unreported_replica_states() {
        let mut fixture = Fixture::clean();
        fixture.history.events.retain(|event| !matches!(event, Event::StateHash { .. }));
        assert_eq!(check(&fixture.history).verdict(), Verdict::Inconclusive);
    }

    #[test]
    fn only_the_last_report_counts() {
        passes(&with(&[(0, 6, "xx"), (1, 7, "aa"), (0, 7, "aa")]));
    }
}
