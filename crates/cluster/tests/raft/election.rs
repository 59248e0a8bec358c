//! Raft rule 3: pre-vote, and the treatment of unreachable peers.

use std::time::{Duration, Instant};

use duolog_simulator::{pass, scenario};
use duolog_types::Term;

use crate::common::{Nodes, Settings};

/// Election rounds to observe. Each makes one connection attempt.
const ROUNDS: u64 = 2;

#[scenario]
fn raft_must_03_isolated_node_does_not_raise_term() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let (cut_off, other) = (nodes.others(leader)[0], nodes.others(leader)[1]);
    nodes.write_everywhere("before");
    let term = nodes.term(leader);
    let elections = nodes.elections();
    nodes.links.isolate(cut_off);
    // The node keeps requesting pre-votes. Its term would rise if an unreachable peer counted as a grant.
    for peer in [leader, other] {
        let attempts = || nodes.links.rejected_count(cut_off, peer);
        nodes.until_true("attempts to be elected", || attempts() >= ROUNDS);
    }
    assert_eq!(nodes.term(cut_off), term);
    nodes.links.rejoin(cut_off);
    nodes.write_everywhere("after");
    assert_eq!((nodes.leader(), nodes.term(leader)), (leader, term), "its return disturbs nobody");
    assert!(elections.lock().iter().all(|(_, seen)| seen.term.0 == term), "{elections:?}");
}

/// Responses take longer than the heartbeat interval.
#[scenario]
fn idle_leader_survives_high_latency() {
    let settings = Settings::default();
    let (interval_ms, lease_ms) = (settings.times.heartbeat_interval_ms, settings.times.election_timeout_max_ms);
    let mut nodes = Nodes::not_started(settings);
    nodes.links.delay(Duration::from_millis(interval_ms));
    (1..=3).for_each(|id| nodes.start_node(id));
    nodes.write_everywhere("before");
    let (leader, elections) = (nodes.leader(), nodes.elections());
    pass(Duration::from_millis(2 * lease_ms));
    nodes.until_true("the lease", || nodes.group(leader).lease_is_valid(Term(nodes.term(leader))));
    nodes.write_everywhere("after");
    assert!(elections.lock().is_empty(), "{elections:?}");
}

#[scenario]
fn raft_must_03_node_without_heartbeats_does_not_disrupt_leader() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let (deaf, other) = (nodes.others(leader)[0], nodes.others(leader)[1]);
    nodes.write_everywhere("before");
    let term = nodes.term(leader);
    let elections = nodes.elections();
    // The leader cannot reach the node, but the node reaches both peers. They reject its pre-votes because they have a
    // leader.
    nodes.links.cut(leader, deaf);
    let attempts = || nodes.links.rejected_count(leader, deaf);
    nodes.until_true("it hears nothing", || attempts() >= 10);
    // Wait until it has requested votes: a lease plus an election timeout.
    let deadline = Instant::now() + 3 * nodes.lease();
    while Instant::now() < deadline {
        nodes.write("load");
    }
    nodes.links.repair_link(leader, deaf);
    nodes.write_everywhere("after");
    assert_eq!((nodes.leader(), nodes.term(other)), (leader, term));
    assert!(elections.lock().iter().all(|(_, seen)| seen.term.0 == term), "{elections:?}");
}
