//! Recovery of a corrupt state with an intact log. The state is copied from another node, and acknowledged entries
//! survive.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_cluster::admin::TopologyChange;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_simulator::scenario;
use duolog_types::{FlushPolicy, LogIndex, NodeId};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes, Settings, corruption as disk_corruption};
use crate::snapshot::assert_no_holes;

fn state_dir(nodes: &Nodes, id: u64) -> PathBuf {
    nodes.data_dir(id).join("groups").join(GROUP.to_string()).join("state")
}

/// Corrupts the state of a stopped node.
fn corrupt(nodes: &Nodes, id: u64) {
    let state = state_dir(nodes, id);
    let current = std::fs::read_to_string(state.join("CURRENT")).unwrap();
    let dir = state.join(current.trim());
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("state.json"), "no JSON").unwrap();
}

/// Asserts that all replicas have applied the same entries and store all of them.
fn assert_intact(nodes: &Nodes, texts: &[&str]) {
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), texts, "node {id}");
        assert_no_holes(nodes, id);
    }
}

/// Three nodes that have applied these records.
fn nodes_with<T: AsRef<str>>(texts: &[T]) -> Nodes {
    let nodes = Nodes::start();
    for text in texts {
        nodes.write_everywhere(text.as_ref());
    }
    nodes
}

fn records(number: u32) -> Vec<String> {
    (0..number).map(|number| format!("record {number}")).collect()
}

/// Node 1, which leads, writes records that fill several files.
fn fill(nodes: &Nodes, texts: &[String]) {
    for text in texts {
        let response = nodes.propose(1, body(text, 4 << 10), FlushPolicy::Now);
        nodes.outcome(response).unwrap();
    }
}

fn kill_all(nodes: &mut Nodes) {
    nodes.running().into_iter().for_each(|id| nodes.kill(id));
}

#[scenario]
fn corrupt_state_is_replaced_by_current_peer_state() {
    let mut nodes = nodes_with(&["before"]);
    let old = nodes.others(nodes.leader())[0];
    nodes.kill(old);
    nodes.write("meanwhile");
    corrupt(&nodes, old);
    nodes.start_node(old);
    assert!(nodes.recorder(old).opened_with(GROUP) > 0, "nothing was copied");
    nodes.write_everywhere("after");
    assert_intact(&nodes, &["before", "meanwhile", "after"]);
    // The node is still a voter.
    let other = nodes.others(old)[0];
    nodes.kill(other);
    nodes.write("with its vote");
    nodes.start_node(other);
    nodes.until_everywhere("with its vote");
    // The copied state is durable.
    nodes.kill(old);
    nodes.start_node(old);
    nodes.until_everywhere("with its vote");
    assert_intact(&nodes, &["before", "meanwhile", "after", "with its vote"]);
}

#[scenario]
fn uncommitted_entries_are_truncated_first() {
    let mut nodes = nodes_with(&["before"]);
    let old = nodes.leader();
    nodes.links.isolate(old);
    nodes.append_all(old, (0..20).map(|number| format!("lost {number}")));
    nodes.successor_of(old);
    nodes.kill(old);
    nodes.write("instead");
    corrupt(&nodes, old);
    nodes.links.rejoin(old);
    nodes.start_node(old);
    nodes.until_everywhere("instead");
    assert_intact(&nodes, &["before", "instead"]);
}

/// The peer has not applied the tail's index when the logs are compared, but does before its state is copied.
#[test]
fn uncommitted_entries_are_truncated_although_peer_advanced() {
    let mut nodes = Nodes::start();
    nodes.make_leader(3);
    nodes.write_everywhere("before");
    // Without the third, neither can be elected.
    nodes.links.cut(1, 2);
    nodes.links.cut(2, 1);
    nodes.links.isolate(3);
    let (lost, _) = nodes.append(3, body("lost", 0), FlushPolicy::Now);
    nodes.kill(3);
    corrupt(&nodes, 3);
    nodes.links.rejoin(3);
    let (links, handle) = (nodes.links.clone(), nodes.runtime.handle().clone());
    let peers = [nodes.group(1), nodes.group(2)];
    nodes.hooks.before_copy = Some(Arc::new(move || {
        links.repair_link(1, 2);
        links.repair_link(2, 1);
        let (peers, handle) = (peers.clone(), handle.clone());
        // Must run outside the caller's runtime.
        let releaser = std::thread::spawn(move || {
            let deadline = Instant::now() + TIMEOUT;
            while peers[0].applied().borrow().is_none_or(|mark| mark.index <= lost.0) {
                assert!(Instant::now() < deadline, "nothing was applied instead");
                for peer in &peers {
                    // The follower rejects it, and so does the leader until its lease is valid.
                    let _ = handle.block_on(peer.propose_command(body("instead", 0), FlushPolicy::Now));
                }
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        releaser.join().unwrap();
    }));
    nodes.start_node(3);
    nodes.write_everywhere("after");
    for id in nodes.running() {
        assert_eq!(nodes.recorder(id).texts(GROUP), nodes.recorder(1).texts(GROUP), "node {id}");
        assert!(!nodes.recorder(id).texts(GROUP).contains(&"lost".to_owned()), "node {id}");
        assert_no_holes(&nodes, id);
        for seen in nodes.recorder(id).seen(GROUP) {
            let entry = nodes.group(id).log().read_any(LogIndex(seen.index)).unwrap();
            assert!(entry.is_none_or(|entry| entry.term.0 == seen.term), "node {id}: {seen:?}");
        }
    }
}

#[scenario]
fn peer_corruption_is_not_copied() {
    let scrub = ScrubOptions { bytes_per_second: 0, interval_ms: 0 };
    let mut nodes = Nodes::led_by(1, Settings { scrub, ..Settings::small_segments() });
    nodes.kill(3);
    let texts: Vec<String> = std::iter::once("before".to_owned()).chain(records(80)).collect();
    fill(&nodes, &texts[1..]);
    nodes.until_everywhere("record 79");
    // The first node to be queried.
    let path = disk_corruption::sealed_segment(&nodes, 1);
    disk_corruption::corrupt(&nodes, 1, &path);
    corrupt(&nodes, 3);
    nodes.start_node(3);
    assert!(nodes.recorder(3).opened_with(GROUP) > 0, "nothing was copied");
    nodes.until_true("repaired", || nodes.has_live_batches(1));
    nodes.until_everywhere("record 79");
    assert_intact(&nodes, &texts.iter().map(String::as_str).collect::<Vec<_>>());
}

/// As after `kill -9` of all nodes: no node has applied more than this node's log holds.
#[scenario]
fn log_beyond_peers_applied_index_is_kept() {
    let texts = records(50);
    let mut nodes = nodes_with(&texts);
    kill_all(&mut nodes);
    corrupt(&nodes, 2);
    // The node cannot recover alone, and the others have only their durable state.
    for id in [1, 3] {
        nodes.start_node(id);
    }
    nodes.start_node(2);
    nodes.until_everywhere("record 49");
    assert_intact(&nodes, &texts.iter().map(String::as_str).collect::<Vec<_>>());
}

/// Without this node's vote nothing is known to be committed, so no node has a state to copy.
#[scenario]
fn state_is_rebuilt_from_log_without_peer() {
    let mut nodes = nodes_with(&["before"]);
    kill_all(&mut nodes);
    corrupt(&nodes, 2);
    for id in [1, 2] {
        nodes.start_node(id);
    }
    nodes.until_everywhere("before");
    nodes.write_everywhere("after");
    assert_intact(&nodes, &["before", "after"]);
}

/// The peer needs this node's vote to learn that the entries this node has applied and purged are committed.
#[scenario]
fn lagging_peer_state_catches_up_to_local_purge_mark() {
    let mut nodes = nodes_with(&records(10));
    nodes.make_leader(1);
    purge(&nodes, 2);
    kill_all(&mut nodes);
    corrupt(&nodes, 2);
    for id in [1, 2] {
        nodes.start_node(id);
    }
    assert!(nodes.recorder(2).opened_with(GROUP) > 0, "nothing was copied");
    assert_goes_on(&nodes);
}

fn remove_node_3(nodes: &Nodes) {
    nodes.change_topology(TopologyChange::RemoveNode { node: NodeId(3), force: true }).unwrap();
    let is_removed =
        |id| !nodes.node(id).topology().nodes.contains_key(&NodeId(3)) && nodes.group(id).member(NodeId(3)).is_none();
    nodes.until_true("removed", || nodes.others(3).into_iter().all(is_removed));
}

/// Node 4 has replaced node 3, and node 2 has purged its log.
fn nodes_with_a_new_one() -> Nodes {
    let mut nodes = nodes_with(&records(10));
    nodes.make_leader(1);
    nodes.add_node(4);
    remove_node_3(&nodes);
    nodes.kill(3);
    purge(&nodes, 2);
    nodes
}

/// Purges the start of a node's log.
fn purge(nodes: &Nodes, id: u64) {
    let group = nodes.group(id);
    nodes.until_true("purged", || {
        nodes.runtime.block_on(group.purge_below(LogIndex(8))).unwrap();
        group.log().purged().is_some()
    });
    // Otherwise a kill may lose the purge mark.
    group.log().flush_and_wait().unwrap();
}

/// Asserts that nodes with ten records accept another one and all have every record.
fn assert_goes_on(nodes: &Nodes) {
    nodes.write_everywhere("after");
    let texts = records(10);
    assert_intact(nodes, &texts.iter().map(String::as_str).chain(["after"]).collect::<Vec<_>>());
}

/// The log is purged, so the state cannot be rebuilt from it.
#[scenario]
fn missing_state_is_copied() {
    let mut nodes = nodes_with(&records(10));
    nodes.make_leader(1);
    purge(&nodes, 3);
    nodes.kill(3);
    std::fs::remove_dir_all(state_dir(&nodes, 3)).unwrap();
    nodes.start_node(3);
    assert_goes_on(&nodes);
}

/// The node was down so long that the others have no entries left to compare with its log, whose tail was never committed.
#[scenario]
fn state_is_copied_when_peers_packed_all_shared_entries() {
    let mut nodes = Nodes::not_started(Settings::default());
    nodes.hooks.behind_bytes_max = Some(1);
    [1, 2, 3].into_iter().for_each(|id| nodes.start_node(id));
    nodes.make_leader(3);
    nodes.write_everywhere("before");
    nodes.links.isolate(3);
    nodes.append_all(3, (0..5).map(|number| format!("lost {number}")));
    nodes.successor_of(3);
    nodes.kill(3);
    corrupt(&nodes, 3);
    nodes.links.rejoin(3);
    let texts: Vec<String> = std::iter::once("before".to_owned()).chain(records(10)).collect();
    texts[1..].iter().for_each(|text| nodes.write_everywhere(text));
    for id in [1, 2] {
        assert_eq!(nodes.clean(id).problem, None);
    }
    nodes.start_node(3);
    assert!(nodes.recorder(3).opened_with(GROUP) > 0, "nothing was copied");
    nodes.write_everywhere("after");
    assert_intact(&nodes, &texts.iter().map(String::as_str).chain(["after"]).collect::<Vec<_>>());
}

/// None of the nodes in its config exists any more.
#[scenario]
fn state_is_copied_from_last_known_members() {
    let mut nodes = nodes_with_a_new_one();
    let written = nodes.data_dir(2).join("members.json");
    nodes.until_true("written down", || {
        std::fs::read_to_string(&written).is_ok_and(|members| members.contains("\"4\"") && !members.contains("\"3\""))
    });
    [1, 2].into_iter().for_each(|id| nodes.kill(id));
    corrupt(&nodes, 2);
    nodes.start_node(2);
    assert_goes_on(&nodes);
}

/// The source joined after the corrupt node's config was written, and the only other running node has no state to
/// offer.
#[scenario]
fn a_state_is_copied_from_a_node_that_joined_later() {
    let mut nodes = nodes_with_a_new_one();
    std::fs::remove_file(nodes.data_dir(2).join("members.json")).unwrap_or_default();
    [1, 2].into_iter().for_each(|id| nodes.kill(id));
    // The first node rebuilds its state from its log, but cannot commit anything.
    [1, 2].into_iter().for_each(|id| corrupt(&nodes, id));
    nodes.links.cut(1, 4);
    nodes.links.cut(4, 1);
    nodes.start_node(1);
    nodes.start_node(2);
    nodes.links.repair_link(1, 4);
    nodes.links.repair_link(4, 1);
    assert_goes_on(&nodes);
}

/// No node serves it and its log is purged, so it must fail instead of waiting forever.
#[scenario]
fn node_removed_while_down_exits() {
    let mut nodes = nodes_with(&records(10));
    nodes.make_leader(1);
    purge(&nodes, 3);
    nodes.kill(3);
    remove_node_3(&nodes);
    corrupt(&nodes, 3);
    let rejected = format!("{:?}", nodes.try_start(3).unwrap_err());
    assert!(
        rejected.contains("node 3 was removed from the cluster") && rejected.contains("empty data_dir"),
        "{rejected}"
    );
}
