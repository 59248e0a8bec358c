//! Which data directories belong to the cluster: new, wiped and removed nodes, and RPCs with a wrong identity.

use duolog_cluster::admin::{AddNode, AdminError, FindMember, TopologyChange};
use duolog_cluster::testing::pretend;
use duolog_simulator::{DiskOperation, pass, scenario};
use duolog_types::NodeId;

use crate::common::nodes::{REDIAL_DELAY, admin_request, announced};
use crate::common::{GROUP, Nodes, Settings};

/// Waits for a node's fatal error, and returns it.
pub fn fatal_reason(nodes: &Nodes, id: u64) -> String {
    let fatal = nodes.node(id).fatal();
    nodes.until("it is told to stop", || fatal.borrow().clone())
}

/// Waits until the node's current directory votes in the system group, and no group misses a replica of it.
pub fn until_voter(nodes: &Nodes, id: u64) {
    let replica = nodes.group(id).replica_id();
    nodes.until_true("the node votes", || {
        let topology = nodes.node(id).topology();
        topology.groups.get(&GROUP).is_some_and(|placement| placement.replicas.contains(&replica))
            && nodes.node(id).refilling().is_empty()
    });
}

/// Waits until node 1 knows the current directory of a node.
fn until_announced(nodes: &Nodes, id: u64) {
    pass(REDIAL_DELAY);
    let own = Ok(Some(nodes.node(id).own_member()));
    nodes.until_true("the node announces itself", || admin_request(nodes, 1, &FindMember(NodeId(id))) == own);
}

#[scenario]
fn rpc_with_wrong_identity_is_rejected() {
    let nodes = Nodes::led_by(1, Settings::default());
    let term = nodes.term(1);
    let wrong: [(&str, &str, &str); 6] = [
        ("duolog-cluster", "another", "belongs to cluster"),
        ("duolog-cluster", "", "belongs to cluster"),
        ("duolog-to", "2", "this is node 1"),
        ("duolog-to", "garbage", "this is node 1"),
        ("duolog-to-incarnation", "older", "the directory was wiped or replaced"),
        ("duolog-from", "garbage", "has no valid sender id"),
    ];
    for (key, value, message) in wrong {
        let rejections = nodes.runtime.block_on(pretend(nodes.node(2), GROUP, NodeId(1), &[(key, value)])).unwrap();
        for (call, rejection) in rejections {
            let rejection = rejection.unwrap_or_else(|| panic!("{call} with {key} = {value:?} was taken"));
            assert!(rejection.contains(message), "{call} with {key} = {value:?}: {rejection}");
        }
    }
    assert_eq!((nodes.leader(), nodes.term(1)), (1, term), "nobody was deposed");
    nodes.write_everywhere("after");
}

#[scenario]
fn raft_must_14_wiped_node_votes_only_as_a_new_replica_that_has_caught_up() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    let (old_replica, old) = (nodes.group(3).replica_id(), nodes.node(3).own_member().incarnation);
    // Node 3 acknowledges an entry that only the leader has afterwards.
    nodes.kill(2);
    nodes.write("by 1 and 3");
    nodes.kill(3);
    nodes.empty(3);
    nodes.start_node(3);
    nodes.timing(3).hold(DiskOperation::Flush);
    nodes.start_node(2);
    let new_replica = nodes.group(3).replica_id();
    let votes = |replica| Some(nodes.group(1).members().iter().find(|view| view.replica == replica)?.voter);
    nodes.until("a new replica", || votes(new_replica));
    nodes.write("without it");
    assert_eq!([old_replica, new_replica].map(votes), [Some(true), Some(false)]);

    nodes.timing(3).release(DiskOperation::Flush);
    until_voter(&nodes, 3);
    // With the new directory's generation, the sender would be rejected as an older copy.
    let replaced = [("duolog-from-incarnation", old.as_str()), ("duolog-from-start", "")];
    for (call, rejection) in nodes.runtime.block_on(pretend(nodes.node(3), GROUP, NodeId(1), &replaced)).unwrap() {
        let rejection = rejection.unwrap_or_default();
        assert!(rejection.contains("with another data directory"), "{call}: {rejection}");
    }
    nodes.kill(2);
    nodes.write_everywhere("after");
    nodes.until_everywhere("by 1 and 3");
}

#[scenario]
fn wiped_node_waits_for_a_leader_so_that_its_directory_can_return() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    (2..=3).for_each(|id| nodes.kill(id));
    let term = nodes.group(1).leadership().borrow().term;
    nodes.until_true("the lease ends", || !nodes.group(1).lease_is_valid(term));
    let volume = nodes.copy_volume(3);
    nodes.empty(3);
    nodes.start_node(3);
    until_announced(&nodes, 3);
    let error = admin_request(&nodes, 1, &AddNode(NodeId(3))).unwrap_err().to_string();
    assert!(error.contains("broker group 0 has no leader to refill it from"), "{error}");
    assert_eq!((nodes.group(3).log().last(), nodes.group(3).log().vote()), (None, None));

    nodes.kill(3);
    nodes.restore_volume(3, volume);
    nodes.start_node(3);
    nodes.write_everywhere("after");
}

#[scenario]
fn without_auto_join_an_operator_admits_a_running_node() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    let add = |nodes: &Nodes| admin_request(nodes, 2, &AddNode(NodeId(4)));
    assert!(matches!(add(&nodes), Err(AdminError::Rejected(reason)) if reason.contains("has not contacted")));
    (nodes.listed, nodes.join) = (Vec::new(), vec![1]);
    nodes.start_node(4);
    nodes.until("it asks to join", || nodes.node(4).identity().get().cluster_id);
    until_announced(&nodes, 4);
    nodes.stop(4);
    assert!(matches!(add(&nodes), Err(AdminError::Unavailable(reason)) if reason.contains("node 4 is unreachable")));
    assert_eq!(nodes.node(1).members().len(), 3);

    nodes.empty(4);
    nodes.start_node(4);
    assert_eq!(nodes.until("it is admitted", || add(&nodes).ok()), ["node 4 has joined the cluster"]);
    nodes.write_everywhere("after");
    assert_eq!(add(&nodes).unwrap(), ["node 4 is already a member"]);
}

#[scenario]
fn node_that_is_admitted_before_it_knows_the_cluster_id_joins() {
    let mut nodes = Nodes::led_by(1, Settings::default());
    // The first round of probes announces the node, and then waits for node 3.
    nodes.links.silence(4, 3);
    nodes.start_node(4);
    announced(&nodes, 4);
    admin_request(&nodes, 1, &AddNode(NodeId(4))).unwrap();
    nodes.until_true("it is a learner", || nodes.node(1).members().contains_key(&NodeId(4)));
    assert_eq!(nodes.node(4).identity().get().cluster_id, None);
    nodes.kill(4);
    pass(REDIAL_DELAY);

    nodes.start_node(4);
    nodes.until_true("it has the topology", || nodes.node(4).topology().nodes.contains_key(&NodeId(4)));
}

#[scenario]
fn removed_node_stops_and_returns_only_with_an_empty_directory() {
    let mut nodes = Nodes::led_by(1, Settings { auto_join: true, ..Settings::default() });
    nodes.add_node(4);
    nodes.change_topology(TopologyChange::RemoveNode { node: NodeId(1), force: false }).unwrap();
    assert!(fatal_reason(&nodes, 1).contains("node 1 was removed from the cluster"));
    assert!(nodes.node(1).has_left());
    nodes.until_true("node 2 knows it", || !nodes.node(2).members().contains_key(&NodeId(1)));
    // It still forwards the requests of clients with old routes.
    nodes.runtime.block_on(nodes.node(1).calls().call(NodeId(2), FindMember(NodeId(2)))).unwrap();
    nodes.kill(1);
    nodes.start_node(1);
    assert!(fatal_reason(&nodes, 1).contains("node 1 was removed from the cluster"));

    nodes.kill(1);
    nodes.empty(1);
    nodes.start_node(1);
    nodes.until_everywhere("before");
}
