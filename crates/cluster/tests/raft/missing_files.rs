//! A log file of a stopped node is deleted. The node copies the entries from another node and never replicates the
//! hole.

use std::path::{Path, PathBuf};
use std::time::Duration;

use duolog_cluster::backup::BackupRequest;
use duolog_cluster::testing;
use duolog_commit_log::{Disk, SegmentRole};
use duolog_scheduler::Work;
use duolog_simulator::{DiskOperation, pass, scenario};
use duolog_types::{FlushPolicy, LogIndex, NodeId};
use tokio::time::{sleep, timeout};

use crate::common::nodes::{TIMEOUT, body};
use crate::common::{GROUP, Nodes, Settings};
use crate::snapshot::purge;

const RECORD_BYTES: usize = 4 << 10;

/// Three nodes with several segments each; node 1 leads.
fn nodes_with_segments() -> Nodes {
    let nodes = Nodes::start_with(Settings::small_segments());
    nodes.make_leader(1);
    for number in 0..60 {
        let response = nodes.propose(1, body(&format!("record {number}"), RECORD_BYTES), FlushPolicy::Now);
        nodes.outcome(response).unwrap();
    }
    nodes.until_everywhere("record 59");
    nodes
}

fn files(nodes: &Nodes, id: u64, role: SegmentRole) -> Vec<PathBuf> {
    nodes.group(id).log().segments().into_iter().filter(|file| file.role == role).map(|file| file.path).collect()
}

fn delete(nodes: &Nodes, id: u64, file: &Path) {
    nodes.disk(id).process().remove(file).unwrap();
}

fn applied(nodes: &Nodes, id: u64) -> LogIndex {
    LogIndex(nodes.group(id).applied().borrow().expect("applied").index)
}

/// Waits until node `id` has the state of node `model`, its batches, and no leftover file.
fn until_restored(nodes: &Nodes, id: u64, model: u64, text: &str) {
    nodes.write(text);
    nodes.until_everywhere(text);
    assert_eq!(nodes.recorder(id).texts(GROUP), nodes.recorder(model).texts(GROUP));
    nodes.until_true("all batches", || nodes.has_live_batches(id));
    let is_detached = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "detached");
    nodes.until_true("no leftovers", || !nodes.disk(id).paths().iter().any(is_detached));
}

#[scenario]
fn a_missing_segment_is_restored() {
    let mut nodes = nodes_with_segments();
    // After a kill the state is behind the gap, and is copied too.
    for (id, position, end) in [(2, 0, Nodes::stop as fn(&mut Nodes, u64)), (3, 1, Nodes::kill)] {
        let file = files(&nodes, id, SegmentRole::Sealed).remove(position);
        end(&mut nodes, id);
        delete(&nodes, id, &file);
        nodes.write(&format!("without {id}"));
        nodes.start_node(id);
        until_restored(&nodes, id, 1, &format!("with {id}"));
    }
    // The two restored nodes are a quorum, also after another restart.
    [1, 2, 3].into_iter().for_each(|id| nodes.kill(id));
    [2, 3].into_iter().for_each(|id| nodes.start_node(id));
    until_restored(&nodes, 2, 3, "without 1");
}

#[scenario]
fn a_missing_purged_segment_archive_or_pack_is_restored() {
    let mut nodes = nodes_with_segments();
    // The peer's files differ.
    assert_eq!(nodes.clean(1).problem, None);
    purge(&nodes, 3, applied(&nodes, 3));
    for (role, position) in
        [(SegmentRole::Sealed, 0), (SegmentRole::Pack, 0), (SegmentRole::Sealed, 1), (SegmentRole::Archive, 0)]
    {
        if role == SegmentRole::Archive {
            nodes.group(3).log().archive_below(applied(&nodes, 3)).unwrap();
        }
        let file = files(&nodes, 3, role).remove(position);
        nodes.stop(3);
        delete(&nodes, 3, &file);
        nodes.start_node(3);
        until_restored(&nodes, 3, 1, &format!("{role:?} {position}"));
    }
}

#[scenario]
fn the_repair_of_a_hole_does_not_wait_for_other_background_work() {
    let mut nodes = nodes_with_segments();
    purge(&nodes, 3, applied(&nodes, 3));
    let file = files(&nodes, 3, SegmentRole::Sealed).remove(0);
    nodes.stop(3);
    delete(&nodes, 3, &file);
    nodes.links.isolate(3);
    nodes.start_node(3);
    // These steps fill the slot for a minute.
    let step_time = Duration::from_millis(400);
    for _ in 0..150 {
        let group = nodes.group(3);
        nodes.process(3).spawn(async move {
            let step = async move { sleep(step_time).await };
            group.scheduler().step(Work::Cleaning, step).await;
        });
    }
    // The first attempt fails.
    pass(Duration::from_secs(5));
    assert!(!nodes.has_live_batches(3));
    nodes.links.rejoin(3);
    nodes.until_true("all batches", || nodes.has_live_batches(3));
    assert!(nodes.group(3).scheduler().usage(Work::Cleaning).busy < step_time * 100);
}

#[scenario]
fn a_gap_in_entries_that_were_never_committed_is_discarded() {
    let mut nodes = nodes_with_segments();
    nodes.links.isolate(1);
    let (_, committed) = nodes.group(1).log().last().expect("entries");
    for number in 0..60 {
        drop(nodes.propose(1, body(&format!("lost {number}"), RECORD_BYTES), FlushPolicy::Now));
    }
    let log = nodes.group(1).log().clone();
    nodes.until_true("flushed", || log.flushed().is_some_and(|(_, index)| index.0 >= committed.0 + 60));
    let uncommitted = log.segments().into_iter().find(|file| file.range.start > committed).expect("several segments");
    nodes.kill(1);
    delete(&nodes, 1, &uncommitted.path);
    nodes.write("instead");
    nodes.links.rejoin(1);
    nodes.start_node(1);
    until_restored(&nodes, 1, 2, "after");
}

#[scenario]
fn a_node_without_its_newest_segment_does_not_start() {
    let mut nodes = nodes_with_segments();
    let (sealed, active) = (files(&nodes, 3, SegmentRole::Sealed), files(&nodes, 3, SegmentRole::Active));
    nodes.stop(3);
    active.iter().for_each(|file| delete(&nodes, 3, file));
    let rejected = nodes.try_start(3).unwrap_err();
    let cause = std::error::Error::source(&rejected).expect("a cause").to_string();
    assert!(cause.contains("the newest segment") && cause.contains("empty the data directory"), "{cause}");
    sealed.iter().for_each(|file| delete(&nodes, 3, file));
    let rejected = nodes.try_start(3).unwrap_err().to_string();
    assert!(rejected.contains("groups/0/log is missing") && rejected.contains("empty data"), "{rejected}");
}

#[scenario]
fn hole_does_not_spread_through_snapshot_or_backup() {
    let mut nodes = nodes_with_segments();
    purge(&nodes, 1, applied(&nodes, 1));
    let oldest = files(&nodes, 1, SegmentRole::Sealed).remove(0);
    [2, 3].into_iter().for_each(|id| nodes.kill(id));
    nodes.stop(1);
    delete(&nodes, 1, &oldest);
    // Node 3 has applied nothing after its kill. It cannot flush a vote, so nothing is committed and the hole stays.
    nodes.recorder(3).undo_flushes(GROUP);
    nodes.start_node(3);
    nodes.timing(3).hold(DiskOperation::Flush);
    nodes.start_node(1);
    let rejected = nodes.until("an attempt that reaches node 3", || {
        let send = async { timeout(TIMEOUT, testing::send_snapshot(nodes.node(1), GROUP, NodeId(3))).await };
        let sent = nodes.runtime.block_on(send).expect("the snapshot was sent, and waits for node 3's disk");
        (nodes.recorder(1).checkpoints(GROUP) > 0).then_some(sent)
    });
    assert!(rejected.as_ref().is_err_and(|reason| reason.contains("log entry 0 is unreadable")), "{rejected:?}");

    let rejected = nodes.back_up(1, BackupRequest::default());
    assert!(rejected.is_err(), "{rejected:?}");
    let salvaged = nodes
        .back_up(1, BackupRequest { with_uncommitted: true, ..BackupRequest::default() })
        .unwrap()
        .warnings
        .concat();
    assert!(salvaged.contains("missing batches, starting at log index 0"), "{salvaged}");
}
