//! Disk corruption is detected and repaired from another replica while the node keeps serving.

use std::path::PathBuf;
use std::time::Duration;

use duolog_commit_log::SegmentRole;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_simulator::{pass, scenario};
use duolog_types::LogIndex;

use crate::common::corruption::{corrupt, corrupt_entry, sealed_segment};
use crate::common::{GROUP, Nodes, Settings};
use crate::snapshot::load;

const RECORDS: u64 = 80;
const RECORD_BYTES: usize = 4 << 10;

fn settings(scrub: ScrubOptions) -> Settings {
    Settings { scrub, ..Settings::small_segments() }
}

/// Three nodes that have applied all records; node 1 leads.
fn loaded(scrub: ScrubOptions) -> Nodes {
    let nodes = Nodes::start_with(settings(scrub));
    nodes.make_leader(1);
    load(&nodes, 1, "record", RECORDS);
    nodes.until_everywhere(&format!("record {}", RECORDS - 1));
    nodes
}

#[scenario]
fn scrubber_repairs_corrupt_entries() {
    let nodes = loaded(ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50 });
    for id in [1, 2] {
        let path = sealed_segment(&nodes, id);
        let whole = corrupt(&nodes, id, &path);
        nodes.until_true("the file is as it was", || nodes.disk(id).file(&path) == whole);
        let group = nodes.group(id);
        nodes.until_true("it is counted", || group.maintenance.scrub_counts().repaired() == 2);
        assert_eq!(group.maintenance.scrub_counts().corrupt(), 2);
        assert!(group.maintenance.scrub_counts().verified_bytes() > RECORD_BYTES as u64);
    }
    nodes.write_everywhere("service goes on");
}

/// Node 3 stopped before the load. Node 1 is also stopped and has two corrupt entries. Returns the original file.
fn two_down_and_one_corrupt() -> (Nodes, PathBuf, Vec<u8>) {
    let mut nodes = Nodes::led_by(1, settings(ScrubOptions { bytes_per_second: 0, interval_ms: 0 }));
    nodes.kill(3);
    load(&nodes, 1, "record", RECORDS);
    // A later header must mark them as flushed, or recovery would treat the corruption as a torn tail.
    nodes.group(1).log().flush_and_wait().unwrap();
    nodes.write_everywhere("flushed");
    let path = sealed_segment(&nodes, 1);
    nodes.kill(1);
    nodes.recorder(1).undo_flushes(GROUP);
    let whole = corrupt(&nodes, 1, &path);
    (nodes, path, whole)
}

/// A read error is fatal to openraft, so Raft's reader waits for the repair.
#[scenario]
fn node_repairs_entries_for_apply_and_replication() {
    let (mut nodes, path, whole) = two_down_and_one_corrupt();
    // Its state is behind its log, so it reapplies the entries.
    nodes.start_node(1);
    nodes.until_everywhere("flushed");
    assert!(nodes.disk(1).file(&path) == whole);
    assert_eq!(nodes.group(1).maintenance.scrub_counts().repaired(), 2);
    nodes.start_node(3);
    nodes.until_everywhere("flushed");
    for id in nodes.running() {
        assert_eq!(*nodes.node(id).fatal().borrow(), None, "node {id}");
        assert_eq!(nodes.recorder(id).texts(GROUP).len() as u64, RECORDS + 2, "node {id}");
    }
}

#[scenario]
fn repair_waits_until_peer_with_entry_is_reachable() {
    let (mut nodes, path, whole) = two_down_and_one_corrupt();
    nodes.links.cut(1, 2);
    let links = nodes.links.clone();
    let repaired = nodes.runtime.spawn(async move {
        // The first search fails.
        while links.rejected_count(1, 2) == 0 {
            tokio::time::sleep(duolog_simulator::TICK).await;
        }
        links.repair_link(1, 2);
    });
    nodes.start_node(1);
    nodes.until_true("the link is repaired", || repaired.is_finished());
    nodes.until_everywhere("flushed");
    assert!(nodes.disk(1).file(&path) == whole);
    assert_eq!(*nodes.node(1).fatal().borrow(), None);
}

#[scenario]
fn unrepairable_entry_is_unchanged_and_reported() {
    let mut nodes = loaded(ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50 });
    nodes.kill(2);
    nodes.kill(3);
    let path = sealed_segment(&nodes, 1);
    corrupt(&nodes, 1, &path);
    let corrupt = nodes.disk(1).file(&path);
    let group = nodes.group(1);
    nodes.until_true("it is counted", || group.maintenance.scrub_counts().corrupt() == 2);
    let verified = group.maintenance.scrub_counts().verified_bytes();
    nodes.until_true("two more passes", || {
        group.maintenance.scrub_counts().verified_bytes() > verified + 3 * RECORDS * RECORD_BYTES as u64
    });
    assert_eq!(
        (group.maintenance.scrub_counts().corrupt(), group.maintenance.scrub_counts().repaired()),
        (2, 0),
        "reported once"
    );
    assert!(nodes.disk(1).file(&path) == corrupt, "nothing was truncated");
    // The other nodes restart, and the entry is repaired.
    nodes.start_node(2);
    nodes.until_true("the entries are repaired", || group.maintenance.scrub_counts().repaired() == 2);
}

/// One peer is unreachable and the other's copy is also corrupt, so each search lasts until the timeout.
#[scenario]
fn unrepairable_entry_does_not_block_other_repairs() {
    let nodes = loaded(ScrubOptions { bytes_per_second: 0, interval_ms: 0 });
    for (id, text) in [(1, "record 10"), (3, "record 10"), (1, "record 20")] {
        corrupt_entry(&nodes, id, text);
    }
    let seen = nodes.recorder(1).seen(GROUP);
    let index = |text: &str| LogIndex(seen.iter().find(|seen| seen.text == text).expect("applied").index);
    nodes.links.silence(1, 2);
    let group = nodes.group(1);
    // Report it repeatedly, as retrying consumers do.
    (0..20).for_each(|_| group.maintenance.suspect(index("record 10")));
    group.maintenance.suspect(index("record 20"));
    nodes.until_true("the other one is whole", || group.maintenance.scrub_counts().repaired() == 1);
    assert!(group.log().verify_stored(index("record 20")).is_ok());
    assert!(group.log().verify_stored(index("record 10")).is_err());
    assert_eq!(group.maintenance.scrub_counts().corrupt(), 2, "reported once");
}

#[scenario]
fn read_error_does_not_abort_scrub() {
    let nodes = loaded(ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50 });
    let segments = nodes.group(1).log().segments();
    let first = segments.into_iter().find(|segment| segment.role == SegmentRole::Sealed).expect("several segments");
    // Two records share the page, so neither can be repaired.
    nodes.disk(1).break_page(&first.path, 20_480);
    let later = sealed_segment(&nodes, 1);
    let whole = corrupt(&nodes, 1, &later);
    nodes.until_true("later records are repaired", || nodes.disk(1).file(&later) == whole);
    let group = nodes.group(1);
    nodes.until_true("it is counted", || group.maintenance.scrub_counts().corrupt() > 2);
    nodes.write_everywhere("service goes on");
}

/// The first pass starts after 20 seconds and takes about ten. The next one is due after 40.
#[scenario]
fn a_pass_is_spread_out_and_reads_each_file_once() {
    let nodes = loaded(ScrubOptions { bytes_per_second: 1 << 30, interval_ms: 50_000 });
    let group = nodes.group(1);
    pass(Duration::from_secs(10));
    nodes.until_true("the pass starts", || group.maintenance.scrub_counts().verified_bytes() > 0);
    pass(Duration::from_millis(500));
    let (early_bytes, file_bytes) = (group.maintenance.scrub_counts().verified_bytes(), group.log().file_bytes());
    assert!(early_bytes < file_bytes / 2, "{early_bytes} of {file_bytes}");
    pass(Duration::from_secs(18));
    let bytes = group.maintenance.scrub_counts().verified_bytes();
    assert!((file_bytes / 2..=file_bytes).contains(&bytes), "{bytes} of {file_bytes}");
}
