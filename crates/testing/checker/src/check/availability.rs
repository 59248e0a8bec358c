//! Checks that clients with default settings wait at most [`LIMIT_MS`] while a quorum is healthy and no node is frozen.
//!
//! ```text
//!   a wait      |──────────────────────────────────────────────|
//!   an outage            |── fault ──|── until healthy ──|
//!   checked     |────────|                               |─────|
//! ```
//!
//! A killed node refuses connections, so it excuses nothing. A deployment may have other Raft timeouts, so its waits are
//! only reported.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use super::view::{FaultAt, overlap};
use super::{Findings, View};
use crate::history::{DefaultClient, Event, Fault, Subject};

pub const LIMIT_MS: u64 = 15_000;

/// The longest waits of one client since the first fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct LongestWaits {
    pub any_ms: u64,
    /// The longest part of a wait with a healthy quorum and no silent node.
    pub with_quorum_ms: u64,
    /// The longest wait during which a node was frozen, or its machine was dead.
    pub with_silent_node_ms: u64,
}

/// Follows the waits through the events of a run.
#[derive(Default)]
pub struct Waits {
    /// The start of each client's wait in progress.
    open_ms: BTreeMap<DefaultClient, u64>,
    /// The start of each client's last wait that has ended.
    served_ms: BTreeMap<DefaultClient, u64>,
}

impl Waits {
    /// Returns the wait that `event` ends.
    pub fn observe(&mut self, event: &Event) -> Option<(DefaultClient, Range<u64>)> {
        match *event {
            Event::WaitBegan { time_ms, client } => {
                self.open_ms.insert(client, time_ms);
                None
            }
            Event::WaitEnded { time_ms, client } => {
                let begin_ms = self.open_ms.remove(&client)?;
                self.served_ms.insert(client, begin_ms);
                Some((client, begin_ms..time_ms))
            }
            _ => None,
        }
    }

    /// Whether the client has ended a wait that began at `time_ms` or later.
    pub fn is_served_since(&self, client: DefaultClient, time_ms: u64) -> bool {
        self.served_ms.get(&client) >= Some(&time_ms)
    }

    /// Whether a wait that began before `time_ms` is in progress.
    pub fn has_older_than(&self, time_ms: u64) -> bool {
        self.open_ms.values().any(|begin_ms| *begin_ms < time_ms)
    }
}

pub fn check(view: &View, findings: &mut Findings) {
    let silences = Vec::from_iter(view.faults.iter().filter(|fault| is_silent(view, fault)).map(FaultAt::period));
    let outages = outages(view);
    let mut waits = Waits::default();
    for (client, wait) in view.history.events.iter().filter_map(|event| waits.observe(event)) {
        let checked = longest_part_outside(&wait, &outages);
        let checked_ms = checked.end - checked.start;
        if checked_ms > LIMIT_MS && view.history.run.subject == Subject::Temporary {
            let faults = view.faults.iter().filter(|fault| overlap(&fault.period(), &checked));
            let faults = Vec::from_iter(faults.map(|fault| format!("{} of node {}", fault.fault.as_str(), fault.node)));
            let text = format!(
                "a {} with default settings waited {checked_ms} ms from {} ms although a quorum was healthy; \
                 the limit is {LIMIT_MS} ms; faults: {}",
                client.as_str(),
                checked.start,
                crate::text::list(&faults, "none")
            );
            findings.of_cluster("availability", text);
        }
        if wait.end >= view.first_fault_ms() {
            let longest = findings.default_clients.entry(client).or_default();
            longest.any_ms = longest.any_ms.max(wait.end - wait.start);
            longest.with_quorum_ms = longest.with_quorum_ms.max(checked_ms);
            if silences.iter().any(|silence| overlap(silence, &wait)) {
                longest.with_silent_node_ms = longest.with_silent_node_ms.max(wait.end - wait.start);
            }
        }
    }
}

/// The periods in which the limit does not apply, by their start.
fn outages(view: &View) -> Vec<Range<u64>> {
    let impairments = Vec::from_iter(view.faults.iter().map(|fault| (fault, view.until_healthy(fault))));
    let outage = |fault: &FaultAt| {
        let peers =
            impairments.iter().filter(|(other, span)| other.node != fault.node && span.contains(&fault.time_ms));
        if ends_quorum(fault.fault, peers.map(|(other, _)| other.fault), view.history.run.node_count as usize) {
            return Some(view.until_healthy(fault));
        }
        is_silent(view, fault).then(|| fault.period())
    };
    view.faults.iter().filter_map(outage).collect()
}

/// A simulated power loss kills a process, whose connections the kernel closes.
fn is_silent(view: &View, fault: &FaultAt) -> bool {
    fault.fault == Fault::Pause || fault.fault == Fault::PowerLoss && view.history.run.subject != Subject::Temporary
}

/// Whether a broker group of up to three replicas may lack a quorum. The peers have not recovered from their faults yet.
fn ends_quorum(fault: Fault, mut faults_of_peers: impl Iterator<Item = Fault>, node_count: usize) -> bool {
    let disables = |fault| {
        matches!(
            fault,
            Fault::Kill | Fault::Stop | Fault::PowerLoss | Fault::CutOff | Fault::FailingDisk | Fault::FullDisk
        )
    };
    match fault {
        // Two nodes that cannot reach each other still form a quorum with the third.
        Fault::Links => faults_of_peers.filter(|other| *other == Fault::Links).count() + 1 >= node_count,
        own => disables(own) && (node_count == 1 || faults_of_peers.any(disables)),
    }
}

fn longest_part_outside(wait: &Range<u64>, outages: &[Range<u64>]) -> Range<u64> {
    let mut longest = wait.start..wait.start;
    let mut begin_ms = wait.start;
    for outage in outages.iter().filter(|outage| overlap(outage, wait)).chain([&(wait.end..wait.end)]) {
        if outage.start.saturating_sub(begin_ms) > longest.end - longest.start {
            longest = begin_ms..outage.start;
        }
        begin_ms = begin_ms.max(outage.end);
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixture::{Fixture, finds, passes};

    const BEGIN_MS: u64 = 20_000;
    const FAULT_MS: u64 = 5_000;
    const RECOVERY_MS: u64 = 2_000;
    const CLIENT: DefaultClient = DefaultClient::NewProducer;

    /// A wait begins together with a fault of the first `node_count` nodes.
    fn waiting(wait_ms: u64, fault: Fault, node_count: u32) -> Fixture {
        let mut fixture = Fixture::clean();
        let events = &mut fixture.history.events;
        events.push(Event::Healthy { time_ms: BEGIN_MS });
        for node in 0..node_count {
            events.push(Event::FaultBegan {
                time_ms: BEGIN_MS,
                round: 3,
                node,
                fault,
                leads: vec![],
                detail: String::new(),
            });
            events.push(Event::FaultEnded { time_ms: BEGIN_MS + FAULT_MS, node });
        }
        events.push(Event::WaitBegan { time_ms: BEGIN_MS, client: CLIENT });
        events.push(Event::Healthy { time_ms: BEGIN_MS + FAULT_MS + RECOVERY_MS });
        events.push(Event::WaitEnded { time_ms: BEGIN_MS + wait_ms, client: CLIENT });
        fixture
    }

    #[test]
    fn only_a_frozen_node_or_a_lost_quorum_extends_the_limit() {
        for (fault, node_count, excused_ms) in [
            (Fault::CutOff, 1, 0),
            (Fault::Kill, 1, 0),
            (Fault::PowerLoss, 1, 0),
            (Fault::HungDisk, 1, 0),
            (Fault::Links, 2, 0),
            (Fault::Dns, 3, 0),
            (Fault::StalledLog, 3, 0),
            (Fault::Pause, 1, FAULT_MS),
            (Fault::Kill, 2, FAULT_MS + RECOVERY_MS),
            (Fault::CutOff, 3, FAULT_MS + RECOVERY_MS),
            (Fault::Links, 3, FAULT_MS + RECOVERY_MS),
        ] {
            passes(&waiting(excused_ms + LIMIT_MS, fault, node_count));
            finds(&waiting(excused_ms + LIMIT_MS + 1, fault, node_count), "availability");
        }
    }

    #[test]
    fn a_second_kill_ends_the_quorum_only_while_the_first_node_recovers() {
        let second_kill_after = |delay_ms| {
            let mut fixture = waiting(16_000, Fault::Kill, 1);
            fixture.fault_of_follower(BEGIN_MS + FAULT_MS + delay_ms, Fault::Kill);
            fixture
        };
        passes(&second_kill_after(RECOVERY_MS - 1));
        finds(&second_kill_after(RECOVERY_MS), "availability");
    }

    #[test]
    fn a_later_outage_excuses_no_earlier_wait() {
        let mut fixture = waiting(17_000, Fault::CutOff, 1);
        fixture.fault_of_follower(BEGIN_MS + 16_000, Fault::Pause);
        finds(&fixture, "availability");
    }

    #[test]
    fn the_wait_for_a_frozen_node_is_reported() {
        let longest = passes(&waiting(18_000, Fault::Pause, 1)).default_clients[&CLIENT];
        assert_eq!(longest, LongestWaits { any_ms: 18_000, with_quorum_ms: 13_000, with_silent_node_ms: 18_000 });
    }
}
