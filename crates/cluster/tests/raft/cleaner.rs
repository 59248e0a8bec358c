//! The log cleaner frees dead batches and keeps live ones, while replicas have different files.

use duolog_commit_log::{Disk, SegmentInfo, SegmentRole};
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_simulator::{DiskOperation, scenario};

use crate::common::corruption::corrupt_entry;
use crate::common::{GROUP, Nodes, Settings};
use crate::snapshot::{assert_no_holes, load, purge};

const RECORD_BYTES: u64 = 4 << 10;

fn periodic() -> Settings {
    let cleaner = CleanerOptions { interval_ms: 20, bytes_per_second: 0, pack_idle_ms: 0, ..CleanerOptions::default() };
    Settings { cleaner, ..Settings::small_segments() }
}

/// Node 1 writes full segments of "kept" records, then "short" records with a few "kept" ones between them.
fn mixed_load(nodes: &Nodes) -> u64 {
    load(nodes, 1, "kept first", 40);
    for round in 0..4 {
        load(nodes, 1, &format!("short {round}"), 30);
        load(nodes, 1, &format!("kept {round}"), 1);
    }
    nodes.until_everywhere("kept 3 0");
    44 * RECORD_BYTES
}

fn file_bytes(nodes: &Nodes, id: u64) -> u64 {
    nodes.group(id).log().segments().iter().map(|file| file.size_bytes).sum()
}

fn packs(nodes: &Nodes, id: u64) -> Vec<SegmentInfo> {
    nodes.group(id).log().segments().into_iter().filter(|file| file.role == SegmentRole::Pack).collect()
}

#[scenario]
fn dead_batches_are_freed_behind_live_segments_which_are_not_copied() {
    let mut nodes = Nodes::led_by(1, periodic());
    let kept_bytes = mixed_load(&nodes);
    for id in [1, 2, 3] {
        nodes.recorder(id).release("short");
        nodes.until_true("freed", || file_bytes(&nodes, id) < kept_bytes + (64 << 10));
        let status = nodes.group(id).maintenance.cleaner_status().borrow().clone();
        assert!(status.copied_bytes + status.repacked_bytes < kept_bytes, "node {id}: {status:?}");
        assert_no_holes(&nodes, id);
    }
    for id in [1, 2, 3] {
        nodes.lose_power(id, id);
        nodes.start_node(id);
        nodes.write_everywhere(&format!("after {id}"));
        assert_no_holes(&nodes, id);
    }
}

#[scenario]
fn an_idle_log_of_small_batches_is_packed_early() {
    let mut settings = periodic();
    settings.cleaner.pack_idle_ms = 20;
    let nodes = Nodes::led_by(1, settings);
    load(&nodes, 1, "kept", 60);
    nodes.until_everywhere("kept 59");
    for id in [1, 2, 3] {
        let packed_bytes = || packs(&nodes, id).iter().map(|pack| pack.size_bytes).sum::<u64>();
        nodes.until_true("packed", || packed_bytes() >= 40 * RECORD_BYTES);
        assert_no_holes(&nodes, id);
    }
}

#[test]
fn files_stay_until_the_state_is_durable() {
    let nodes = Nodes::led_by(1, Settings::small_segments());
    mixed_load(&nodes);
    assert_eq!(nodes.clean(2).problem, None);
    let (before, gate) = (packs(&nodes, 2), nodes.recorder(2).gate());
    nodes.recorder(2).release("short");
    gate.hold(DiskOperation::Flush);
    nodes.group(2).maintenance.request_cleaning();
    gate.wait_until_somebody_waits();
    assert_eq!(packs(&nodes, 2), before);
    gate.release(DiskOperation::Flush);
    assert_eq!(nodes.clean(2).reclaimable_bytes, 0);
    assert_ne!(packs(&nodes, 2), before);
}

#[scenario]
fn a_lagging_replica_holds_back_all_nodes_that_are_not_read_only() {
    const FREE_BYTES_MIN: u64 = 1 << 20;
    let mut nodes = Nodes::led_by(1, Settings { disk_free_bytes_min: FREE_BYTES_MIN, ..Settings::small_segments() });
    nodes.kill(3);
    let kept_bytes = mixed_load(&nodes);
    for id in [1, 2] {
        nodes.recorder(id).release("short");
        assert!(nodes.clean(id).problem.is_some_and(|problem| problem.contains("lagging replica")), "node {id}");
        assert_eq!(packs(&nodes, id), [], "node {id}");
    }
    // The follower comes first, or the read-only leader would hand over to it.
    for id in [2, 1] {
        nodes.space(id).set_free_bytes(Some(FREE_BYTES_MIN - 1));
        nodes.until_true("cleaned while read-only", || nodes.clean(id).problem.is_none());
        assert!(file_bytes(&nodes, id) < kept_bytes + (8 << 10), "node {id}");
    }
    [1, 2].into_iter().for_each(|id| nodes.space(id).set_free_bytes(None));
    nodes.recorder(3).release("short");
    nodes.start_node(3);
    nodes.write_everywhere("after");
    assert_no_holes(&nodes, 3);
    assert!(file_bytes(&nodes, 3) < kept_bytes + (8 << 10), "the snapshot had only live batches");
}

#[scenario]
fn corrupt_and_deleted_files_are_repaired_from_a_peer_that_has_only_packs() {
    let scrub = ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50 };
    let nodes = Nodes::led_by(1, Settings { scrub, ..Settings::small_segments() });
    mixed_load(&nodes);
    for id in [1, 2] {
        assert_eq!(nodes.clean(id).problem, None);
    }
    // Node 3 still has segments, and no peer has their entries.
    for (id, text) in [(3, "kept first 20"), (2, "kept first 5")] {
        corrupt_entry(&nodes, id, text);
        nodes.until_true("repaired", || nodes.group(id).maintenance.scrub_counts().repaired() == 1);
        assert_no_holes(&nodes, id);
    }
    let deleted = packs(&nodes, 1).remove(1);
    nodes.disk(1).process().remove(&deleted.path).unwrap();
    nodes.until_true("restored", || nodes.disk(1).paths().contains(&deleted.path));
    assert_no_holes(&nodes, 1);
}

#[scenario]
fn a_batch_that_no_replica_has_keeps_its_file_until_it_dies() {
    let nodes = Nodes::led_by(1, Settings::small_segments());
    mixed_load(&nodes);
    [1, 2, 3].into_iter().for_each(|id| corrupt_entry(&nodes, id, "kept 1 0"));
    nodes.recorder(1).release("short");
    assert!(nodes.clean(1).problem.is_some_and(|problem| problem.contains("no other node provides it")));
    let archives = || nodes.group(1).log().segments().iter().filter(|file| file.role == SegmentRole::Archive).count();
    assert_eq!(archives(), 1, "the other files were cleaned");
    nodes.recorder(1).release("kept 1");
    assert_eq!((nodes.clean(1).problem, archives()), (None, 0));
    assert_eq!(nodes.recorder(1).texts(GROUP), nodes.recorder(2).texts(GROUP));
    assert_no_holes(&nodes, 1);
}

#[scenario]
fn an_archive_that_is_deleted_while_the_node_runs_is_restored() {
    let scrub = ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50 };
    let nodes = Nodes::led_by(1, Settings { scrub, ..Settings::small_segments() });
    let last = load(&nodes, 1, "kept", 40);
    nodes.until_everywhere("kept 39");
    purge(&nodes, 2, last);
    let log = nodes.group(2).log().clone();
    log.archive_below(last).unwrap();
    let archive = log.segments().remove(0).path;
    // An open file stays readable after its deletion.
    nodes.disk(2).set_file(&archive, b"");
    nodes.disk(2).process().remove(&archive).unwrap();
    nodes.until_true("restored", || packs(&nodes, 2).len() == 1);
    assert_no_holes(&nodes, 2);
}

/// Apply needs whole entries, and the peers have only batches.
#[scenario]
fn a_corrupt_unapplied_entry_that_the_peers_have_cleaned_leads_to_a_state_copy() {
    let mut nodes = Nodes::led_by(1, Settings::small_segments());
    mixed_load(&nodes);
    for id in [1, 2] {
        assert_eq!(nodes.clean(id).problem, None);
    }
    nodes.kill(3);
    nodes.recorder(3).undo_flushes(GROUP);
    corrupt_entry(&nodes, 3, "kept first 20");
    assert!(nodes.try_start(3).is_err(), "it cannot apply its log");
    nodes.start_node(3);
    nodes.write_everywhere("after");
    assert_eq!(nodes.clean(3).problem, None);
    assert_no_holes(&nodes, 3);
}

#[scenario]
fn a_missing_pack_that_no_replica_can_replace_is_reported() {
    let mut nodes = Nodes::led_by(1, Settings::small_segments());
    mixed_load(&nodes);
    assert_eq!(nodes.clean(1).problem, None);
    [2, 3].into_iter().for_each(|id| corrupt_entry(&nodes, id, "kept first 5"));
    let pack = packs(&nodes, 1).remove(0);
    nodes.stop(1);
    nodes.disk(1).process().remove(&pack.path).unwrap();
    nodes.start_node(1);
    nodes.until_true("reported", || nodes.clean(1).problem.is_some_and(|problem| problem.contains("are missing")));
    let status = nodes.runtime.block_on(nodes.node(1).group_status(GROUP)).unwrap();
    let own = status.replicas.iter().filter(|replica| replica.node_id == 1);
    let corruption: Vec<_> = own.filter_map(|replica| replica.log_corruption.as_deref()).collect();
    assert!(matches!(corruption[..], [text] if text.contains("are missing")), "{corruption:?}");
}
