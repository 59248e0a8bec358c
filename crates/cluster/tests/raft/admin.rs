//! Raft rule 14, moves of replicas, and draining.

use std::collections::{BTreeMap, BTreeSet};

use duolog_cluster::admin::{AdminError, Drain, TopologyChange};
use duolog_raft::types::watermarks::{Mark, quorum_received_next};
use duolog_simulator::{DiskOperation, scenario};
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId};

use crate::common::nodes::{admin_request, body};
use crate::common::{GROUP, Nodes, Settings};

const DATA_GROUP: BrokerGroupId = BrokerGroupId(1);

fn voters(nodes: &Nodes, id: u64) -> Vec<u64> {
    nodes.group(id).members().iter().filter(|view| view.voter).map(|view| view.node_id.0).collect()
}

fn removal(node: u64, force: bool) -> TopologyChange {
    TopologyChange::RemoveNode { node: NodeId(node), force }
}

/// The nodes of the data group's last completed placement, ascending; empty during a move.
fn placed(nodes: &Nodes) -> BTreeSet<u64> {
    let topology = nodes.node(nodes.leader()).topology();
    let placement = &topology.groups[&DATA_GROUP];
    placement.replicas.iter().filter(|_| placement.moving.is_none()).map(|replica| replica.node().0).collect()
}

/// Four nodes. Node 2 leads the data group, of which node 4 has no replica.
fn with_spare_node() -> Nodes {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 2, ..Settings::default() });
    nodes.add_node(4);
    nodes.until_led_by(&[1, 2]);
    nodes
}

fn start_move(nodes: &Nodes, to: [u64; 3]) {
    let change = TopologyChange::Move { group: DATA_GROUP, nodes: to.map(NodeId).to_vec() };
    nodes.until("the balancer has heard from all nodes", || nodes.change_topology(change.clone()).ok());
}

#[scenario]
fn silent_node_is_replaced_and_deletes_its_replica_when_it_returns() {
    let mut nodes = with_spare_node();
    let replace_after_ms = Some(1_000);
    nodes
        .change_topology(TopologyChange::Configure {
            is_paused: None,
            throttle_bytes_per_second: None,
            replace_after_ms,
        })
        .unwrap();
    nodes.kill(3);
    nodes.until_true("it is replaced", || placed(&nodes) == [1, 2, 4].into() && voters(&nodes, 1) == [1, 2, 4]);
    nodes.start_node(3);
    nodes.until_true("its replica is deleted", || nodes.node(3).group(DATA_GROUP).is_none());
    nodes.kill(3);
    nodes.kill(2);
    nodes.write_everywhere("by 1 and 4");
}

#[scenario]
fn removal_without_electable_quorum_is_rejected() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    nodes.kill(3);
    nodes.until("it is silent", || nodes.node(1).balance()?.nodes[&NodeId(3)].silent_ms);
    let reply = nodes.change_topology(removal(2, true));
    assert!(matches!(&reply, Err(AdminError::Rejected(reason)) if reason.contains("no quorum")), "{reply:?}");
    assert_eq!(voters(&nodes, 1), [1, 2, 3]);
    nodes.write("still there");
}

#[scenario]
fn only_voter_is_replaced_by_another_node() {
    let mut nodes = Nodes::not_started(Settings { broker_groups: 2, ..Settings::default() });
    nodes.listed = vec![1];
    nodes.start_node(1);
    nodes.until_formed();
    let pause =
        |is_paused| TopologyChange::Configure { is_paused, throttle_bytes_per_second: None, replace_after_ms: None };
    nodes.change_topology(pause(Some(true))).unwrap();
    nodes.add_node(2);
    nodes.until("the balancer has heard from node 2", || nodes.change_topology(removal(1, true)).ok());
    nodes.change_topology(pause(Some(false))).unwrap();
    nodes.until_true("node 1 is removed", || nodes.node(2).topology().nodes.len() == 1);
    nodes.kill(1);
    nodes.write("alone");
    assert_eq!(placed(&nodes), [2].into());
}

#[scenario]
fn next_leader_continues_or_cancels_a_move() {
    for (is_cancelled, expected) in [(false, [1, 2, 4]), (true, [1, 2, 3])] {
        let mut nodes = with_spare_node();
        nodes.links.cut(2, 4);
        if is_cancelled {
            let throttle_bytes_per_second = Some(1);
            nodes
                .change_topology(TopologyChange::Configure {
                    is_paused: None,
                    throttle_bytes_per_second,
                    replace_after_ms: None,
                })
                .unwrap();
        }
        start_move(&nodes, [2, 1, 4]);
        let learner = |id| nodes.node(id).group(DATA_GROUP)?.member(NodeId(4));
        assert!(!nodes.until("it is a learner", || learner(1).and(learner(3))).voter);
        nodes.until("it has a replica", || nodes.node(4).group(DATA_GROUP).map(drop));
        nodes.kill(2);
        if is_cancelled {
            nodes.change_topology(TopologyChange::CancelMoves(None)).unwrap();
        }
        nodes.until_true("the move has ended", || placed(&nodes) == expected.into());
        let former = if is_cancelled { 4 } else { 3 };
        nodes.until_true("the other replica is deleted", || nodes.node(former).group(DATA_GROUP).is_none());
    }
}

#[scenario]
fn drained_node_leads_nothing_until_undrained() {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 3, ..Settings::default() });
    nodes.until_led_by(&[1, 2, 3]);
    nodes.until_true("it is drained", || match admin_request(&nodes, 2, &Drain { on: true }) {
        Ok(lines) => lines[0].contains("node 2 is drained: it leads no broker groups"),
        // The others timed out.
        Err(AdminError::Rejected(_)) => false,
        other => panic!("{other:?}"),
    });
    let leads = |nodes: &Nodes| nodes.node(2).groups().any(|group| group.leadership().borrow().is_self);
    assert!(!leads(&nodes));
    // The node stays drained after a restart, and transfers any leadership that it wins.
    nodes.kill(2);
    nodes.start_node(2);
    nodes.kill(1);
    nodes.kill(3);
    nodes.start_node(1);
    nodes.start_node(3);
    nodes.until_led_by(&[1, 3, 3]);
    assert!(admin_request(&nodes, 2, &Drain { on: false }).is_ok());
    nodes.until_led_by(&[1, 2, 3]);
}

#[scenario]
fn raft_must_14_a_mark_of_another_term_never_counts() {
    let voters = [BTreeSet::from([1, 2, 3])];
    let marks =
        |follower_term| BTreeMap::from([(1, Mark { term: 7, index: 9 }), (2, Mark { term: follower_term, index: 9 })]);
    assert_eq!(quorum_received_next(&voters, &marks(7), 7), 10);
    assert_eq!(quorum_received_next(&voters, &marks(6), 7), 0);
    assert_eq!(quorum_received_next(&voters, &marks(8), 7), 0);
}

#[scenario]
fn raft_must_14_received_resets_each_term() {
    let nodes = Nodes::led_by(1, Settings::default());
    // A long tail that only the leader has.
    nodes.links.isolate(1);
    let (last, _) = nodes.append_all(1, (0..50).map(|number| format!("lost {number}")));
    let new = nodes.successor_of(1);
    let third = 5 - new;
    // Only the new leader writes. Neither the old leader's tail, from another term, nor the third node's log counts.
    nodes.until_true("its first entry is committed", || {
        let watermarks = *nodes.group(new).watermarks().borrow();
        watermarks.committed_next == watermarks.appended_next && watermarks.committed_next > 0
    });
    nodes.timing(third).hold(DiskOperation::Write);
    nodes.links.rejoin(1);
    nodes.until_true("the old leader follows", || {
        nodes.group(1).leadership().borrow().leader.is_some_and(|id| id.0 == new)
    });
    let (index, response) = nodes.append(new, body("after", 0), FlushPolicy::Now);
    nodes.outcome(response).unwrap();
    nodes.until_received(new, LogIndex(index.0 + 1));
    let watermarks = *nodes.group(new).watermarks().borrow();
    assert!(index < last, "the test is about a longer tail of an older term");
    assert_eq!(watermarks.received_next, index.0 + 1, "never more than the leader itself has: {watermarks:?}");
    nodes.timing(third).release(DiskOperation::Write);
    nodes.until_everywhere("after");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), ["before", "after"], "node {id}");
    }
}
