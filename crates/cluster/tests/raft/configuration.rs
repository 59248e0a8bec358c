//! Raft rules 4 and 5: one leader per term, and bounded reads. Nodes with different timeouts.

use std::collections::BTreeMap;

use duolog_node::fitness::UnfitReason;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_raft::types::type_config::TypeConfig;
use duolog_simulator::scenario;
use duolog_types::{LeaderEpoch, Term};
use openraft::type_config::alias::LeaderIdOf;

use crate::common::Nodes;

#[scenario]
fn raft_must_04_the_term_alone_is_the_leader_epoch() {
    // With openraft's other kind of leader id two nodes may lead one after the other in the same term.
    let leader_id = |node| LeaderIdOf::<TypeConfig> { term: 5, voted_for: node };
    assert_eq!(leader_id(1).partial_cmp(&leader_id(2)), None);
    assert_eq!(leader_id(2).partial_cmp(&leader_id(1)), None);

    let mut nodes = Nodes::start();
    let elections = nodes.elections();
    for round in 0..4 {
        nodes.make_leader(1 + round % 3);
        nodes.write("round");
    }
    let leader = nodes.leader();
    nodes.kill(leader);
    nodes.leader();
    let mut leaders = BTreeMap::new();
    for (node, seen) in elections.lock().iter().filter(|(_, seen)| seen.leader.is_some()) {
        let known = *leaders.entry(seen.term).or_insert(seen.leader);
        assert_eq!(known, seen.leader, "node {node} saw another leader of term {}", seen.term);
    }
    assert!(leaders.len() >= 3, "{leaders:?}");
}

#[scenario]
fn raft_must_04_term_overflowing_leader_epoch_is_detected() {
    assert_eq!(Term(i32::MAX as u64).leader_epoch(), LeaderEpoch(i32::MAX));
    std::panic::catch_unwind(|| Term(i32::MAX as u64 + 1).leader_epoch()).unwrap_err();
}

#[scenario]
fn node_with_longer_timeouts_is_unfit_and_gets_no_longer_lease() {
    let mut nodes = Nodes::start();
    nodes.write_everywhere("first");
    nodes.stop(3);
    let usual = nodes.settings.times;
    nodes.settings.times = RaftTimes { election_timeout_min_ms: 60_000, election_timeout_max_ms: 70_000, ..usual };
    nodes.start_node(3);
    nodes.write_everywhere("second");
    nodes.make_leader(3);
    let (group, term) = (nodes.group(3), Term(nodes.term(3)));
    nodes.links.isolate(3);
    nodes.until_true("a later term", || nodes.term(nodes.successor_of(3)) >= term.0);
    assert!(!group.lease_is_valid(term));

    let reason = nodes.until("node 3 is unfit", || nodes.node(3).fitness().reasons().remove(&UnfitReason::Config));
    assert!(reason.contains("60000 to 70000 ms"), "{reason}");
    assert!(nodes.node(1).fitness().is_fit() && nodes.node(2).fitness().is_fit());
}
