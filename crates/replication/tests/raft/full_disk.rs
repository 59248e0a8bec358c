//! What is replicated to full disks, and what a node does on one.

use duolog_replication::admin::{AdminError, Backup};
use duolog_types::FlushPolicy;

use crate::common::disk::Door;
use crate::common::nodes::{admin_request, body};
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
        nodes.gate(*id).set_free_bytes(Some(free_bytes));
        nodes.until_true("measured", || nodes.node(*id).disk_space().usage.free_bytes == free_bytes);
    }
}

fn write_records(nodes: &Nodes, text: &str) {
    nodes.outcome(nodes.propose(1, body(text, RECORDS_BYTES), FlushPolicy::Now)).unwrap();
}

#[test]
fn records_in_the_log_do_not_block_a_deletion_on_full_disks() {
    let nodes = Nodes::led_by(1, with_mark(Settings::patient()));
    leave_free(&nodes, &[2, 3, 1], MARK_BYTES / 4);
    drop(nodes.append(1, body("records", RECORDS_BYTES), FlushPolicy::Now));
    nodes.write_everywhere("deletion");
}

#[test]
fn full_follower_gets_a_deletion_without_the_deleted_records() {
    let settings = Settings { times: Settings::patient().times, ..Settings::small_segments() };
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

#[test]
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

#[test]
fn backup_needs_room_and_leaves_no_files_when_it_fails() {
    let nodes = Nodes::led_by(1, with_mark(Settings::patient()));
    write_records(&nodes, "records");
    let path = nodes.data_dir(1).with_file_name("backup");
    let back_up = || admin_request(&nodes, 1, &Backup { path: path.clone(), with_uncommitted: false });
    let fails = || {
        let reply = back_up();
        assert!(
            matches!(&reply, Err(AdminError::Rejected(reason)) if reason.contains("too little free space")),
            "{reply:?}"
        );
        assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
    };
    let too_little = Some(MARK_BYTES + RECORDS_BYTES as u64 / 2);
    nodes.gate(1).set_free_bytes(too_little);
    fails();
    assert_eq!(nodes.recorder(1).checkpoints(GROUP), 0, "it did not start");

    nodes.gate(1).set_free_bytes(None);
    nodes.recorder(1).gate().hold(Door::Write);
    std::thread::scope(|scope| {
        scope.spawn(fails);
        nodes.until_true("it has started", || path.join("groups").exists());
        nodes.gate(1).set_free_bytes(too_little);
        nodes.recorder(1).gate().release(Door::Write);
    });

    nodes.gate(1).set_free_bytes(None);
    back_up().unwrap();
}
