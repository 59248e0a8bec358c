//! The power-loss guard on three nodes, and Raft rule 13: a node that has lost data or a lease does not vote.

use std::time::Duration;

use duolog_cluster::admin::Recover;
use duolog_cluster::testing::{Ballot, request_vote};
use duolog_simulator::{DiskOperation, pass, scenario};
use duolog_types::{FlushPolicy, NodeId};

use crate::common::nodes::PORT;
use crate::common::nodes::{admin_request, body};
use crate::common::{GROUP, Nodes};

const LATER: FlushPolicy = FlushPolicy::WithinMs(1_000);
/// Enough pages that a power loss always loses some.
const BODY_BYTES: usize = 256 << 10;
const SEED: u64 = 7;

/// Leader, the follower that has an acknowledged record in its page cache only, and the one without it.
fn acknowledge_on_two_of_three(nodes: &Nodes) -> (u64, u64, u64) {
    let leader = nodes.leader();
    let (holder, without) = (nodes.others(leader)[0], nodes.others(leader)[1]);
    nodes.write_everywhere("before");
    nodes.links.cut(leader, without);
    nodes.timing(holder).hold(DiskOperation::Flush);
    let (index, _response) = nodes.append(leader, body("acknowledged", BODY_BYTES), LATER);
    nodes.until_received(leader, duolog_types::LogIndex(index.0 + 1));
    (leader, holder, without)
}

/// Retries until the result is Raft's own, or a rejection for a reason other than the recent start.
fn request_vote_after_lease(nodes: &Nodes, from: u64, to: u64, ballot: Ballot) -> Result<bool, String> {
    let term = nodes.term(from) + 1;
    nodes.until("a response after the lease", || {
        let response = nodes.runtime.block_on(request_vote(nodes.node(from), GROUP, NodeId(to), term, ballot));
        (!response.as_ref().is_err_and(|reason| reason.contains("has just started"))).then_some(response)
    })
}

#[scenario]
fn raft_must_13_every_election_path_is_guarded_until_safe() {
    let mut nodes = Nodes::start();
    let (leader, holder, without) = acknowledge_on_two_of_three(&nodes);
    let term = nodes.term(leader);
    nodes.lose_power(holder, SEED);
    nodes.kill(leader);
    nodes.links.repair_link(leader, without);
    nodes.start_node(holder);
    let elections = nodes.elections();
    let lost = nodes.group(holder).log().last() <= nodes.group(without).log().last();
    assert!(lost, "the test is about a lost record");
    assert_eq!(nodes.node(holder).guard().guarded(), [GROUP]);
    // The two running nodes are a majority, but neither has the record, so no leader may be elected.
    for ballot in [Ballot::PreVote, Ballot::Vote, Ballot::Transfer] {
        let rejected = request_vote_after_lease(&nodes, without, holder, ballot).unwrap_err();
        assert!(rejected.contains("guarded"), "{ballot:?}: {rejected}");
    }
    let rejected = || nodes.links.rejected_count(without, holder);
    assert_eq!(rejected(), 0, "the two reach each other");
    assert!(elections.lock().iter().all(|(_, seen)| seen.term.0 <= term && !seen.is_self), "{elections:?}");
    nodes.start_node(leader);
    nodes.until_everywhere("acknowledged");
    nodes.until_true("the guard is released", || nodes.node(holder).guard().guarded().is_empty());
    // Once released, the node takes part in every election again.
    nodes.make_leader(holder);
}

#[scenario]
fn force_released_nodes_elect_leader() {
    // At different points of a polling round.
    for wait_ms in [0, 150, 300, 450] {
        release_two_of_three(Duration::from_millis(wait_ms));
    }
}

fn release_two_of_three(wait: Duration) {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let (index, _response) = nodes.append(leader, body("exposes", 0), LATER);
    nodes.until_true("written by all", || {
        nodes.running().iter().all(|id| nodes.group(*id).log().written().is_some_and(|(_, i)| i >= index))
    });
    let back = nodes.others(leader);
    nodes.lose_power(back[0], SEED);
    nodes.lose_power(back[1], SEED);
    nodes.kill(leader);
    // The node hangs instead of refusing connections, so that the others always have a query to it in flight.
    let _silent =
        nodes.runtime.block_on(nodes.links.0.network(leader as u32).listen(([0, 0, 0, 0], PORT).into())).unwrap();
    for id in &back {
        nodes.start_node(*id);
        assert_eq!(nodes.node(*id).guard().guarded(), [GROUP]);
    }
    pass(wait);
    for id in &back {
        let reply = admin_request(&nodes, *id, &Recover { accept_loss: true });
        assert!(reply.is_ok(), "{reply:?}");
        assert_eq!(nodes.node(*id).guard().guarded(), []);
    }
    assert!(back.contains(&nodes.leader()));
    nodes.write_everywhere("after");
}

#[scenario]
fn a_guarded_node_is_released_under_load() {
    let mut nodes = Nodes::start();
    nodes.make_leader(1);
    let leader = nodes.leader();
    let (index, _response) = nodes.append(leader, body("exposes", 0), LATER);
    nodes.until_received(leader, duolog_types::LogIndex(index.0 + 1));
    let follower = nodes.others(leader)[1];
    nodes.until_true("written by all", || nodes.group(follower).log().written().is_some_and(|(_, i)| i >= index));
    nodes.lose_power(follower, SEED);
    // The follower always has unflushed entries in flight.
    nodes.timing(follower).slow_down(Duration::from_millis(150));
    nodes.links.isolate(follower);
    nodes.start_node(follower);
    assert_eq!(nodes.node(follower).guard().guarded(), [GROUP]);
    nodes.links.rejoin(follower);
    nodes.until_true("the guard is released under load", || {
        // One proposal per check.
        drop(nodes.propose(leader, body("load", 0), LATER));
        nodes.node(follower).guard().guarded().is_empty()
    });
}

#[scenario]
fn kill_9_on_the_same_boot_needs_no_guard() {
    let mut nodes = Nodes::start();
    let (leader, holder, without) = acknowledge_on_two_of_three(&nodes);
    nodes.kill(holder);
    nodes.kill(leader);
    nodes.start_node(holder);
    assert_eq!(nodes.node(holder).guard().guarded(), []);
    assert_eq!(nodes.leader(), holder, "node {without} lacks the record");
    nodes.until_everywhere("acknowledged");
}

#[scenario]
fn raft_must_13_restarted_node_rejects_votes_for_one_election_timeout() {
    let mut nodes = Nodes::start();
    let lease = nodes.lease();
    let leader = nodes.leader();
    nodes.write_everywhere("before");
    let (candidate, restarted) = (nodes.others(leader)[0], nodes.others(leader)[1]);
    nodes.kill(restarted);
    nodes.kill(leader);
    let started = std::time::Instant::now();
    nodes.start_node(restarted);
    let term = nodes.term(candidate) + 1;
    for ballot in [Ballot::PreVote, Ballot::Vote] {
        let response =
            nodes.runtime.block_on(request_vote(nodes.node(candidate), GROUP, NodeId(restarted), term, ballot));
        let rejected = response.expect_err("a lease from before the restart may be valid");
        assert!(rejected.contains("has just started"), "{ballot:?}: {rejected}");
    }
    // An election needs its vote, and it grants none until any earlier lease has expired.
    let elected = nodes.leader();
    assert!(started.elapsed() >= lease, "node {elected} after {:?}", started.elapsed());
}

/// The Raft core and the log watcher both see the error, in either order, and the process exits on the first report.
#[scenario]
fn io_error_is_recorded_before_node_exits() {
    let mut nodes = Nodes::start();
    nodes.write_everywhere("before");
    let failed = nodes.others(nodes.leader())[0];
    let fatal = nodes.node(failed).fatal();
    nodes.disk(failed).fail_sync(0);
    let leader = nodes.leader();
    drop(nodes.propose(leader, body("meets the failure", 0), FlushPolicy::Now));
    nodes.until_true("the node must exit", || fatal.borrow().is_some());
    let guard = nodes.data_dir(failed).join("guard.json");
    let recorded: serde_json::Value = duolog_node::files::read_json(&guard).unwrap().unwrap();
    assert_eq!(recorded["io_error"], true, "{fatal:?}");
    nodes.kill(failed);
    nodes.disk(failed).end_faults();
    // Start it alone, or the guard might be released before the check.
    nodes.links.isolate(failed);
    nodes.start_node(failed);
    assert_eq!(nodes.node(failed).guard().guarded(), [GROUP]);
    nodes.links.rejoin(failed);
    nodes.until_true("the guard is released", || nodes.node(failed).guard().guarded().is_empty());
}
