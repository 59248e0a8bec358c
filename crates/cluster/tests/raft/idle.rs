//! Idle broker groups, whose leases are renewed without the Raft cores.

use std::time::{Duration, Instant};

use duolog_cluster::testing::{Ballot, request_vote};
use duolog_simulator::{pass, scenario};
use duolog_types::{FlushPolicy, NodeId, Term};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;

use crate::common::nodes::body;
use crate::common::{GROUP, Nodes, Settings};

const ONE_WAY: Duration = Duration::from_millis(10);

fn has_lease(nodes: &Nodes, id: u64) -> bool {
    nodes.group(id).lease_is_valid(Term(nodes.term(id)))
}

/// Node 1 leads. The leases in all Raft cores have expired, so only the renewals protect it.
fn idle_nodes() -> Nodes {
    let nodes = Nodes::led_by(1, Settings::default());
    nodes.links.delay(ONE_WAY);
    // The first period of renewals may be a short one.
    pass(Duration::from_secs(3));
    let metrics = nodes.group(1).core_for_tests().data_metrics();
    for _ in 0..500 {
        let confirmed_at = metrics.borrow_watched().last_quorum_acked.unwrap().into_inner();
        let age = nodes.process(1).block_on(async { confirmed_at.elapsed() });
        if (nodes.lease() + 2 * ONE_WAY..nodes.lease() + 6 * ONE_WAY).contains(&age) {
            return nodes;
        }
        pass(ONE_WAY);
    }
    panic!("every heartbeat passes the Raft cores");
}

#[scenario]
fn idle_group_keeps_its_lease_and_its_in_sync_replicas() {
    let nodes = idle_nodes();
    for _ in 0..100 {
        assert!(has_lease(&nodes, 1));
        assert_eq!(nodes.group(1).close_followers().len(), 2);
        assert!(nodes.group(2).hears_leader() && nodes.group(2).is_in_sync());
        pass(Duration::from_millis(40));
    }
}

#[scenario]
fn idle_replicas_reject_votes() {
    let nodes = idle_nodes();
    let term = nodes.term(1);
    for voter in [1, 2] {
        for ballot in [Ballot::PreVote, Ballot::OrdinaryVote] {
            let request = request_vote(nodes.node(3), GROUP, NodeId(voter), term + 1, ballot);
            assert_eq!(nodes.runtime.block_on(request), Ok(false), "{ballot:?} of node {voter}");
        }
    }
}

#[scenario]
fn first_proposal_after_idleness_waits_for_no_follower() {
    let nodes = idle_nodes();
    let started_at = Instant::now();
    let response = nodes.propose(1, body("first", 0), FlushPolicy::Now);
    assert!(started_at.elapsed() < ONE_WAY, "{:?}", started_at.elapsed());
    nodes.outcome(response).unwrap();
}

#[scenario]
fn followers_of_a_silent_idle_leader_stand_after_the_usual_time() {
    let nodes = idle_nodes();
    let (term, started_at) = (nodes.term(1), Instant::now());
    nodes.links.silence(1, 2);
    nodes.links.silence(1, 3);
    while nodes.term(2) == term && nodes.term(3) == term {
        assert!(started_at.elapsed() < nodes.lease() * 9 / 4, "no follower stands");
        pass(ONE_WAY);
    }
    assert!(started_at.elapsed() > nodes.lease() && !has_lease(&nodes, 1), "{:?}", started_at.elapsed());
    nodes.successor_of(1);
}

#[scenario]
fn followers_whose_cores_have_stopped_sustain_no_lease() {
    let nodes = idle_nodes();
    for id in [2, 3] {
        nodes.process(id).block_on(nodes.group(id).stop_core());
    }
    pass(nodes.lease());
    assert!(!has_lease(&nodes, 1));
}

#[scenario]
fn idle_leader_transfers_without_an_election_timeout() {
    let nodes = idle_nodes();
    let (term, started_at) = (nodes.term(1), Instant::now());
    nodes.process(1).block_on(nodes.group(1).transfer_leadership(NodeId(2))).unwrap();
    assert_eq!((nodes.successor_of(1), nodes.term(2)), (2, term + 1));
    assert!(started_at.elapsed() < nodes.lease(), "{:?}", started_at.elapsed());
}

#[scenario]
fn waking_the_core_of_an_isolated_leader_extends_no_lease() {
    let nodes = idle_nodes();
    nodes.links.isolate(1);
    pass(nodes.lease() / 4);
    let _response = nodes.propose(1, body("lost", 0), FlushPolicy::Now);
    pass(nodes.lease() / 2);
    assert!(!has_lease(&nodes, 1));
}
