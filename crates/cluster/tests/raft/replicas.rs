//! The life cycle of data replicas: founding, deletion, return, and the files that a crash or an operator leaves.

use std::time::Instant;

use duolog_cluster::StartError;
use duolog_cluster::admin::TopologyChange;
use duolog_cluster::testing::{Ballot, request_vote, send_heartbeats};
use duolog_commit_log::Disk;
use duolog_simulator::scenario;
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes, Settings};

const DATA: BrokerGroupId = BrokerGroupId(1);

/// Node 1 leads the system group and one data group. Node 4 has no replica of the latter.
pub fn four_nodes() -> Nodes {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 2, ..Settings::default() });
    let pause =
        TopologyChange::Configure { is_paused: Some(true), throttle_bytes_per_second: None, replace_after_ms: None };
    nodes.change_topology(pause).unwrap();
    nodes.add_node(4);
    nodes.move_group(DATA, &[1, 2, 3]);
    nodes.make_leader(1);
    nodes.until_true("node 1 leads the data group", || {
        let replica = |id| nodes.node(id).group(DATA).unwrap();
        for id in [2, 3] {
            // It does nothing on a follower, and fails while node 1 lags.
            let _ = nodes.runtime.block_on(replica(id).transfer_leadership(NodeId(1)));
        }
        replica(1).current_leadership().is_self
    });
    nodes
}

fn has_files(nodes: &Nodes, id: u64) -> bool {
    let dir = nodes.data_dir(id).join("groups/1");
    dir.exists() || nodes.disk(id).paths().iter().any(|path| path.starts_with(&dir))
}

#[scenario]
fn first_leaders_are_the_preferred_ones() {
    let nodes = Nodes::start_with(Settings { broker_groups: 4, ..Settings::default() });
    nodes.until_led_by(&[1, 2, 3, 1]);
    let terms = nodes.node(1).groups().skip(1).map(|group| group.current_leadership().term.0);
    assert_eq!(terms.max(), Some(1));
}

#[scenario]
fn returned_replica_does_not_respond_for_its_predecessor() {
    let nodes = four_nodes();
    let replica = |group| nodes.node(3).group(group).unwrap().replica_id();
    let old = replica(DATA);
    // Node 2 keeps the first membership.
    [1, 3, 4].into_iter().for_each(|id| nodes.links.cut(id, 2));
    nodes.move_group(DATA, &[1, 2, 4]);
    nodes.until_true("the files are deleted", || !has_files(&nodes, 3));
    nodes.move_group(DATA, &[1, 2, 3]);
    for ballot in [Ballot::PreVote, Ballot::Vote, Ballot::Transfer] {
        let rejected = nodes.runtime.block_on(request_vote(nodes.node(2), DATA, NodeId(3), 1_000, ballot)).unwrap_err();
        assert!(rejected.contains(&format!("not replica {old}")), "{ballot:?}: {rejected}");
    }
    let targets = [(DATA, old), (BrokerGroupId(2), old), (DATA, replica(DATA)), (GROUP, replica(GROUP))];
    let reached = nodes.runtime.block_on(send_heartbeats(nodes.node(1), NodeId(3), &targets));
    assert_eq!(reached.expect("the lane stays open"), [false, false, true, true]);
    assert_eq!(*nodes.node(3).fatal().borrow(), None);
}

#[scenario]
fn replica_that_moved_during_a_power_loss_does_not_keep_its_node_guarded() {
    let mut nodes = four_nodes();
    let exposes = nodes.node(1).propose(GROUP, body("exposes", 0), FlushPolicy::WithinMs(50), Instant::now() + TIMEOUT);
    nodes.runtime.block_on(exposes).unwrap();
    nodes.until_everywhere("exposes");
    nodes.lose_power(3, 7);
    nodes.move_group(DATA, &[1, 2, 4]);
    nodes.links.isolate(3);
    nodes.start_node(3);
    assert_eq!(nodes.node(3).guard().guarded(), [GROUP, DATA]);
    nodes.links.rejoin(3);
    nodes.until_true("released and deleted", || nodes.node(3).guard().guarded().is_empty() && !has_files(&nodes, 3));

    // As if the kill had interrupted the deletion. The catalog is then replayed from its first placement.
    nodes.kill(3);
    nodes.recorder(3).undo_flushes(GROUP);
    std::fs::create_dir_all(nodes.data_dir(3).join("groups/1/state")).unwrap();
    nodes.start_node(3);
    nodes.write_everywhere("after");
    assert!(nodes.node(3).group(DATA).is_none() && !has_files(&nodes, 3));
}

#[scenario]
fn node_without_a_listed_replica_or_without_the_list_does_not_start() {
    let mut nodes = Nodes::start_with(Settings { broker_groups: 2, ..Settings::default() });
    nodes.stop(3);
    let (dir, list) = (nodes.data_dir(3).join("groups/1"), nodes.data_dir(3).join("replicas.json"));
    std::fs::remove_dir_all(&dir).unwrap();
    for path in nodes.disk(3).paths().iter().filter(|path| path.starts_with(&dir)) {
        nodes.disk(3).process().remove(path).unwrap();
    }
    let started = nodes.try_start(3);
    assert!(matches!(&started, Err(StartError::Missing(path)) if *path == dir.join("log")), "{started:?}");
    std::fs::remove_file(&list).unwrap();
    let started = nodes.try_start(3);
    assert!(matches!(&started, Err(StartError::Missing(path)) if *path == list), "{started:?}");
}
