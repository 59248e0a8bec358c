//! What is replicated to full disks, and what a node does on one.

use duolog_cluster::backup::BackupRequest;
use duolog_simulator::scenario;
use duolog_types::FlushPolicy;

use crate::common::nodes::body;
use crate::common::{GROUP, Nodes, Settings};
use crate::snapshot::assert_no_holes;

pub const MARK_BYTES: u64 = 128 << 20;
/// A command of this size counts as records.
const RECORDS_BYTES: usize = 128 << 10;

pub fn with_mark(settings: Settings) -> Settings {
    Settings { disk_free_bytes_min: MARK_BYTES, ..settings }
}

/// Makes these nodes, one after the other, see this much free space.
pub fn leave_free(nodes: &Nodes, ids: &[u64], free_bytes: u64) {
    for id in ids {
        nodes.space(*id).set_free_bytes(Some(free_bytes));
        nodes.until_true("measured", || nodes.node(*id).disk_space().usage.free_bytes == free_bytes);
    }
}

fn write_records(nodes: &Nodes, text: &str) {
    nodes.outcome(nodes.propose(1, body(text, RECORDS_BYTES), FlushPolicy::Now)).unwrap();
}

#[scenario]
fn records_in_the_log_do_not_block_a_deletion_on_full_disks() {
    let nodes = Nodes::led_by(1, with_mark(Settings::default()));
    leave_free(&nodes, &[2, 3, 1], MARK_BYTES / 4);
    drop(nodes.append(1, body("records", RECORDS_BYTES), FlushPolicy::Now));
    nodes.write_everywhere("deletion");
}

#[scenario]
fn full_follower_gets_a_deletion_without_the_deleted_records() {
    let settings = Settings::small_segments();
    let nodes = Nodes::led_by(1, with_mark(settings));
    leave_free(&nodes, &[3], 3 * RECORDS_BYTES as u64);
    nodes.write_everywhere("small");
    (0..4).for_each(|number| write_records(&nodes, &format!("short {number}")));
    nodes.write("deletion");
    assert!(!nodes.recorder(3).texts(GROUP).iter().any(|text| text == "short 1"));
    [1, 2, 3].into_iter().for_each(|id| nodes.recorder(id).release("short"));
    nodes.until_true("cleaned", || nodes.clean(1).problem.is_none());
    nodes.until_everywhere("deletion");
    assert_no_holes(&nodes, 3);
}

#[scenario]
fn nodes_start_and_commit_without_a_free_byte() {
    let mut nodes = Nodes::led_by(1, with_mark(Settings::default()));
    for id in [3, 2, 1] {
        nodes.until_true("a reserve file", || nodes.disk(id).paths().iter().any(|path| path.ends_with("reserve")));
        nodes.stop(id);
        nodes.disk(id).set_space_bytes_max(Some(nodes.disk(id).used_bytes()));
    }
    [1, 2, 3].into_iter().for_each(|id| nodes.start_node(id));
    nodes.write_everywhere("deletion");
}

#[scenario]
fn survivor_is_backed_up_without_room_for_its_records() {
    let mut nodes = Nodes::led_by(1, with_mark(Settings::default()));
    write_records(&nodes, "records");
    [2, 3].into_iter().for_each(|id| nodes.kill(id));
    leave_free(&nodes, &[1], RECORDS_BYTES as u64 / 2);
    let summary = nodes.back_up(1, BackupRequest { with_uncommitted: true, ..BackupRequest::default() }).unwrap();
    assert!(summary.size_bytes > RECORDS_BYTES as u64 && summary.warnings.is_empty(), "{summary:?}");
    assert_eq!(std::fs::read_dir(nodes.data_dir(1).join("groups/0/snapshot")).unwrap().count(), 0);
}
