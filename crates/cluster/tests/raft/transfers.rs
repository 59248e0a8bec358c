//! Copies to a new replica: the throttle and the purge mark. A rate of one byte per second stops a copy.

use std::time::Instant;

use duolog_cluster::admin::TopologyChange;
use duolog_simulator::scenario;
use duolog_types::{BrokerGroupId, FlushPolicy, LogIndex, NodeId};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{Nodes, Settings};
use crate::full_disk::{MARK_BYTES, leave_free, with_mark};

const DATA: BrokerGroupId = BrokerGroupId(1);
const LEADER: u64 = 2;
const BACKLOG_BYTES: u64 = 320 << 10;

fn throttle(nodes: &Nodes, rate: u64) {
    let change = TopologyChange::Configure {
        is_paused: Some(true),
        throttle_bytes_per_second: Some(rate),
        replace_after_ms: None,
    };
    nodes.change_topology(change).unwrap();
}

fn write(nodes: &Nodes, text: &str, bytes: u64) -> LogIndex {
    let write =
        nodes.node(LEADER).propose(DATA, body(text, bytes as usize), FlushPolicy::Now, Instant::now() + TIMEOUT);
    nodes.runtime.block_on(write).unwrap().0
}

/// Four nodes, and the end of a backlog that is above the lag limit. Node 4 gets the system group despite the throttle.
fn with_backlog() -> (Nodes, LogIndex) {
    let mut nodes = Nodes::not_started(Settings { broker_groups: 2, ..with_mark(Settings::small_segments()) });
    nodes.hooks.behind_bytes_max = Some(BACKLOG_BYTES / 2);
    (1..=3).for_each(|id| nodes.start_node(id));
    nodes.until_formed();
    nodes.until_led_by(&[1, LEADER]);
    throttle(&nodes, 1);
    nodes.add_node(4);
    let last = (0..20).map(|_| write(&nodes, "backlog", BACKLOG_BYTES / 20)).max().unwrap();
    (nodes, LogIndex(last.0 + 1))
}

/// As [`with_backlog`], while the leader sends the purged backlog as a snapshot.
fn with_snapshot_in_flight() -> (Nodes, LogIndex) {
    let (nodes, end) = with_backlog();
    let leader = nodes.node(LEADER).group(DATA).unwrap();
    nodes.until_true("the voters have the backlog", || leader.purge_limit() >= end);
    nodes.runtime.block_on(leader.purge_below(end)).unwrap();
    begin_move(&nodes);
    nodes.until_true("a snapshot is sent", || nodes.recorder(LEADER).checkpoints(DATA) > 0);
    (nodes, end)
}

fn begin_move(nodes: &Nodes) {
    nodes.change_topology(TopologyChange::Move { group: DATA, nodes: [LEADER, 3, 4].map(NodeId).to_vec() }).unwrap();
    nodes.until("the new replica hears its leader", || nodes.node(4).group(DATA)?.current_leadership().leader);
}

/// Checks that the throttle has held the copy, and that the move ends without it.
fn finish_move(nodes: &Nodes, snapshots: u64) {
    let new = nodes.node(4).group(DATA).unwrap();
    assert!(new.stored_bytes() < BACKLOG_BYTES / 20, "{} bytes were copied", new.stored_bytes());
    throttle(nodes, 0);
    nodes.until_true("the move is complete", || nodes.node(4).topology().groups[&DATA].moving.is_none());
    assert_eq!(nodes.recorder(4).texts(DATA), nodes.recorder(LEADER).texts(DATA));
    assert_eq!(new.installed_snapshots(), snapshots);
    assert!((BACKLOG_BYTES..BACKLOG_BYTES * 5 / 4).contains(&new.stored_bytes()), "{}", new.stored_bytes());
}

#[scenario]
fn the_throttle_holds_the_log_from_a_new_replica_but_not_from_a_voter() {
    let (nodes, _) = with_backlog();
    nodes.links.cut(LEADER, 3);
    write(&nodes, "missed", 4 << 10);
    begin_move(&nodes);
    nodes.links.repair_link(LEADER, 3);
    write(&nodes, "meanwhile", 0);
    nodes.until_true("the voter catches up", || nodes.recorder(3).texts(DATA) == nodes.recorder(LEADER).texts(DATA));
    finish_move(&nodes, 0);
}

#[scenario]
fn a_throttled_snapshot_holds_the_purge_mark() {
    let (nodes, end) = with_snapshot_in_flight();
    let leader = nodes.node(LEADER).group(DATA).unwrap();
    let later = (0..10).map(|_| write(&nodes, "meanwhile", 0)).min().unwrap();
    assert!((end..=later).contains(&leader.purge_limit()), "{} for {end} to {later}", leader.purge_limit());
    finish_move(&nodes, 1);
}

#[scenario]
fn a_receiver_beyond_the_lag_limit_holds_the_purge_mark_while_the_disk_has_room() {
    let (nodes, _) = with_snapshot_in_flight();
    let leader = nodes.node(LEADER).group(DATA).unwrap();
    let later: Vec<_> = (0..20).map(|_| write(&nodes, "meanwhile", BACKLOG_BYTES / 20)).collect();
    assert!(leader.purge_limit() <= later[0], "{} for {}", leader.purge_limit(), later[0]);
    leave_free(&nodes, &[LEADER], MARK_BYTES * 3 / 2);
    nodes.until_true("the leader stops waiting", || leader.purge_limit() > later[19]);
    assert!(leader.purge_limits().with_room <= later[0], "the followers still wait");
}
