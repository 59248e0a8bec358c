//! Raft rules 6 and 7: log purging, and a follower that needs purged entries.

use std::time::Duration;

use duolog_cluster::backup::BackupRequest;
use duolog_cluster::testing;
use duolog_commit_log::{LogError, SegmentRole};
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_simulator::{DiskOperation, pass, scenario};
use duolog_types::{FlushPolicy, LogIndex, NodeId};

use crate::common::corruption::{corrupt, corrupt_entry, sealed_segment};
use crate::common::nodes::{REDIAL_DELAY, body};
use crate::common::{GROUP, Nodes, Settings};

const RECORD_BYTES: usize = 4 << 10;

/// Writes this many records, and waits for the last.
pub fn load(nodes: &Nodes, leader: u64, name: &str, count: u64) -> LogIndex {
    let responses: Vec<_> = (0..count)
        .map(|number| nodes.propose(leader, body(&format!("{name} {number}"), RECORD_BYTES), FlushPolicy::WithinMs(20)))
        .collect();
    let applied = responses.into_iter().map(|response| nodes.outcome(response).unwrap().0);
    applied.max().expect("at least one record")
}

fn release(nodes: &Nodes, group: &RaftGroup, index: u64) {
    nodes.runtime.block_on(group.purge_below(LogIndex(index).min(group.purge_limit()))).unwrap();
}

/// Requests a purge of everything up to `last` until it has happened.
pub fn purge(nodes: &Nodes, id: u64, last: LogIndex) {
    let group = nodes.group(id);
    nodes.until_true("purged", || {
        release(nodes, &group, last.0 + 1);
        group.log().purged().is_some_and(|(_, index)| index.0 + 1 >= last.0)
    });
}

/// Purged entries are unreadable for Raft but readable for consumers.
fn assert_purged_but_readable(nodes: &Nodes, id: u64, upto: LogIndex) {
    assert_no_holes(nodes, id);
    let log = nodes.group(id).log().clone();
    for index in (0..=upto.0).map(LogIndex) {
        let rejected = log.read(index..LogIndex(index.0 + 1), usize::MAX).unwrap_err();
        assert!(matches!(rejected, LogError::Purged { .. }), "node {id}, index {index}: {rejected}");
    }
}

#[scenario]
fn raft_must_06_a_purge_is_a_mark_and_deletes_nothing() {
    let nodes = Nodes::start_with(Settings::small_segments());
    nodes.make_leader(1);
    let last = load(&nodes, 1, "record", 60);
    nodes.until_everywhere("record 59");
    let group = nodes.group(1);
    let segments = group.log().segments();
    assert!(segments.len() >= 3, "{segments:?}");
    assert_eq!(group.log().purged(), None, "no snapshot and no purge unless requested");
    nodes.until_true("the slowest voter has it", || {
        release(&nodes, &group, last.0 + 1);
        group.log().purged().is_some_and(|(_, index)| index == last)
    });
    let paths = |segments: Vec<duolog_commit_log::SegmentInfo>| -> Vec<_> {
        segments.into_iter().map(|info| info.path).collect()
    };
    assert_eq!(paths(group.log().segments()), paths(segments), "only the cleaner deletes segments");
    assert_purged_but_readable(&nodes, 1, LogIndex(last.0 - 1));
    nodes.write_everywhere("after");
}

#[scenario]
fn raft_must_06_the_mark_stays_below_the_slowest_voter() {
    let mut nodes = Nodes::led_by(1, Settings::small_segments());
    nodes.kill(3);
    let has = LogIndex(nodes.group(1).applied().borrow().expect("applied").index);
    let last = load(&nodes, 1, "record", 30);
    let group = nodes.group(1);
    // Snapshots are taken in the background. With repeated requests, a faulty purge would have happened by now.
    for number in 0..20 {
        release(&nodes, &group, last.0 + 1);
        nodes.write(&format!("after {number}"));
        assert!(
            group.log().purged().is_none_or(|(_, index)| index <= has),
            "node 3 has {has}: {:?}",
            group.log().purged()
        );
    }
    nodes.write("after");
    nodes.start_node(3);
    nodes.until_everywhere("after");
    assert_eq!(nodes.group(3).installed_snapshots(), 0);
    // The purge never exceeds the requested index, even when all replicas have caught up.
    nodes.until_true("purged as requested", || {
        release(&nodes, &group, 10);
        group.log().purged().is_some_and(|(_, index)| index.0 == 9)
    });
    for number in 0..5 {
        release(&nodes, &group, 10);
        nodes.write(&format!("later {number}"));
    }
    assert_eq!(group.log().purged().map(|(_, index)| index.0), Some(9));
}

/// openraft does not purge entries that it is replicating, and a stalled node still acknowledges heartbeats.
#[scenario]
fn stalled_node_does_not_block_purge() {
    let mut nodes = Nodes::not_started(Settings::small_segments());
    nodes.hooks.behind_bytes_max = Some(100 << 10);
    [1, 2, 3].into_iter().for_each(|id| nodes.start_node(id));
    nodes.make_leader(1);
    nodes.write_everywhere("before");
    nodes.timing(3).hold(DiskOperation::Flush);
    let last = load(&nodes, 1, "missed", 100);
    let group = nodes.group(1);
    nodes.until_true("purged", || {
        release(&nodes, &group, last.0 + 1);
        pass(Duration::from_millis(20));
        group.log().purged().is_some_and(|(_, index)| index.0 + 1 >= last.0)
    });
    nodes.timing(3).release(DiskOperation::Flush);
    nodes.write_everywhere("after");
}

/// Three nodes; the third is stopped and needs entries that the leader `purger` has purged. Also returns the purge
/// index.
fn nodes_that_need_a_snapshot(settings: Settings, [first, purger]: [u64; 2]) -> (Nodes, LogIndex) {
    let mut nodes = Nodes::led_by(first, settings);
    nodes.kill(3);
    load(&nodes, first, "missed", 100);
    nodes.until_everywhere("missed 99");
    // A follower is made to purge, whatever the third node lacks, and then becomes the leader.
    let last = LogIndex(nodes.group(purger).applied().borrow().expect("applied").index);
    purge(&nodes, purger, last);
    nodes.make_leader(purger);
    (nodes, last)
}

/// Consumers find the batch of every entry that was applied.
pub fn assert_no_holes(nodes: &Nodes, id: u64) {
    nodes.until_true("applied", || nodes.group(id).applied().borrow().is_some());
    assert!(nodes.has_live_batches(id), "node {id}");
}

#[scenario]
fn raft_must_07_after_a_snapshot_consumers_read_below_the_purge_mark() {
    let (mut nodes, last) = nodes_that_need_a_snapshot(Settings::small_segments(), [1, 2]);
    nodes.start_node(3);
    // Under load, so that the log grows during the snapshot transfer.
    let group = nodes.group(3);
    let mut number = 0;
    nodes.until_true("a snapshot", || {
        drop(nodes.propose(2, body(&format!("load {number}"), RECORD_BYTES), FlushPolicy::WithinMs(20)));
        number += 1;
        group.installed_snapshots() > 0
    });
    nodes.write_everywhere("after");
    let purged = group.log().purged().expect("a snapshot purges").1;
    assert!(purged >= last);
    assert_purged_but_readable(&nodes, 3, purged);
    for id in [1, 3] {
        assert_eq!(nodes.recorder(id).seen(GROUP), nodes.recorder(2).seen(GROUP), "node {id}");
    }
    // And again after a restart, from the disk alone.
    nodes.stop(3);
    nodes.start_node(3);
    assert_purged_but_readable(&nodes, 3, purged);
    nodes.write_everywhere("the end");
}

#[scenario]
fn raft_must_07_sender_corruption_is_repaired_during_transfer() {
    let settings =
        Settings { scrub: ScrubOptions { bytes_per_second: 0, interval_ms: 0 }, ..Settings::small_segments() };
    let (mut nodes, _) = nodes_that_need_a_snapshot(settings, [2, 1]);
    let path = sealed_segment(&nodes, 1);
    corrupt(&nodes, 1, &path);
    nodes.start_node(3);
    let receiver = nodes.group(3);
    nodes.until_true("a snapshot", || receiver.installed_snapshots() > 0);
    nodes.write_everywhere("after");
    assert_no_holes(&nodes, 3);
    nodes.until_true("the sender's copy is repaired", || nodes.has_live_batches(1));
    assert_eq!(nodes.recorder(3).texts(GROUP), nodes.recorder(1).texts(GROUP));
}

#[scenario]
fn raft_must_07_interrupted_snapshot_leaves_no_holes() {
    let settings =
        Settings { scrub: ScrubOptions { bytes_per_second: 0, interval_ms: 0 }, ..Settings::small_segments() };
    let (mut nodes, _) = nodes_that_need_a_snapshot(settings, [2, 1]);
    let path = sealed_segment(&nodes, 1);
    corrupt(&nodes, 1, &path);
    // No node has the corrupt entries now.
    nodes.kill(2);
    nodes.start_node(3);
    let (sender, receiver) = (nodes.group(1), nodes.group(3));
    nodes.until_true("attempts that broke off", || nodes.recorder(1).checkpoints(GROUP) > 2);
    assert_eq!(receiver.installed_snapshots(), 0);
    assert_eq!(
        (sender.maintenance.scrub_counts().corrupt(), sender.maintenance.scrub_counts().repaired()),
        (1, 0),
        "up to the first"
    );
    nodes.start_node(2);
    nodes.write_everywhere("after");
    assert_no_holes(&nodes, 3);
    assert_eq!(nodes.recorder(3).texts(GROUP), nodes.recorder(2).texts(GROUP));
}

/// The sender can first read only the early batches, and then only the late ones.
#[scenario]
fn a_snapshot_resumes_after_both_nodes_restart() {
    let settings =
        Settings { scrub: ScrubOptions { bytes_per_second: 0, interval_ms: 0 }, ..Settings::small_segments() };
    let (mut nodes, _) = nodes_that_need_a_snapshot(settings, [2, 1]);
    nodes.kill(2);
    corrupt_entry(&nodes, 1, "missed 70");
    nodes.start_node(3);
    let early = nodes.recorder(1).seen(GROUP).into_iter().find(|seen| seen.text == "missed 20").unwrap();
    nodes.until_true("an early pack", || {
        let mut files = nodes.group(3).log().segments().into_iter();
        files.any(|file| file.role == SegmentRole::Pack && file.range.contains(&LogIndex(early.index)))
    });
    [3, 1].into_iter().for_each(|id| nodes.kill(id));
    // The second flip restores the bit.
    ["missed 70", "missed 20"].into_iter().for_each(|text| corrupt_entry(&nodes, 1, text));
    [3, 1].into_iter().for_each(|id| nodes.start_node(id));
    nodes.write_everywhere("after");
    assert_eq!(nodes.group(3).installed_snapshots(), 1);
    assert_no_holes(&nodes, 3);
}

/// After a kill the receiver has applied less than it told the sender.
#[test]
fn raft_must_07_a_receiver_that_restarts_before_the_transfer_keeps_its_entries() {
    let mut nodes = Nodes::not_started(Settings::small_segments());
    nodes.hooks.behind_bytes_max = Some(100 << 10);
    [1, 2, 3].into_iter().for_each(|id| nodes.start_node(id));
    nodes.make_leader(2);
    load(&nodes, 2, "before", 10);
    nodes.until_everywhere("before 9");
    nodes.links.isolate(3);
    let last = load(&nodes, 2, "missed", 50);
    purge(&nodes, 1, last);
    // A new leader does not know what node 3 has, so its heartbeats commit nothing there.
    nodes.make_leader(1);
    // The checkpoint is written between the status request and the transfer.
    nodes.recorder(1).gate().hold(DiskOperation::Write);
    nodes.links.rejoin(3);
    nodes.recorder(1).gate().wait_until_somebody_waits();
    nodes.kill(3);
    nodes.start_node(3);
    let receiver = nodes.group(3);
    nodes.until_true("the sender reaches it again", || receiver.leadership().borrow().leader == Some(NodeId(1)));
    // Otherwise the receiver could fill a hole from another node.
    nodes.links.cut(3, 2);
    nodes.links.cut(3, 1);
    nodes.recorder(1).gate().release(DiskOperation::Write);
    nodes.until_true("a snapshot", || receiver.installed_snapshots() > 0);
    assert_no_holes(&nodes, 3);
}

/// A snapshot that does not fit is not sent.
#[scenario]
fn node_with_full_disk_rejects_snapshot() {
    const FREE_BYTES_MIN: u64 = 1 << 20;
    let settings = Settings { disk_free_bytes_min: FREE_BYTES_MIN, ..Settings::small_segments() };
    let (mut nodes, _) = nodes_that_need_a_snapshot(settings, [2, 1]);
    nodes.space(3).set_free_bytes(Some(8 << 10));
    nodes.start_node(3);
    pass(REDIAL_DELAY);
    let receiver = nodes.group(3);
    let sent = nodes.runtime.block_on(testing::send_snapshot(nodes.node(1), GROUP, NodeId(3)));
    assert_eq!(sent, Err("the receiver's disk has too little free space for the snapshot".to_owned()));
    assert_eq!(receiver.installed_snapshots(), 0);
    assert_eq!(*nodes.node(3).fatal().borrow(), None);
    nodes.write("meanwhile");
    nodes.space(3).set_free_bytes(None);
    nodes.until_true("a snapshot", || receiver.installed_snapshots() > 0);
    nodes.until_everywhere("meanwhile");
    assert_no_holes(&nodes, 3);
}

/// Only the purge mark remains of its log, and it is also the state's position.
#[scenario]
fn last_node_is_backed_up_with_fully_purged_log() {
    let (mut nodes, _) = nodes_that_need_a_snapshot(Settings::small_segments(), [2, 1]);
    nodes.start_node(3);
    let group = nodes.group(3);
    let applied = || group.applied().borrow().map(|mark| LogIndex(mark.index));
    nodes.until_true("a snapshot", || {
        group.installed_snapshots() > 0 && group.log().purged().map(|(_, index)| index) == applied()
    });
    // Stop the leader last, so that no other node is elected.
    [2, 1].into_iter().for_each(|id| nodes.kill(id));
    let reply = nodes.back_up(3, BackupRequest { with_uncommitted: true, ..BackupRequest::default() });
    assert!(reply.is_ok(), "{reply:?}");
}
