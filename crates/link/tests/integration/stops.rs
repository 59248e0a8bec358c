//! Sources that no longer continue their mirrors, and the remedies. Each mirror begins with the records "a" and "b".

use std::time::Duration;

use duolog_admin_api::{AlterLink, MirrorState};
use duolog_simulator::{pass, scenario};
use duolog_test_broker::{TIMEOUT, topic_ref, until};

use crate::fixture::{Cluster, Pair, assert_contains, planned, settle};

fn assert_stopped(pair: &Pair, cause: &str) {
    assert_contains(&pair.until_state("t", MirrorState::Stopped).problem.unwrap(), cause);
    pair.assert_not_promotable(cause);
    settle();
    assert_eq!((pair.target.read("t", 0).as_str(), pair.status().state), ("0:a 1:b", MirrorState::Stopped));
}

fn copy_again(pair: &Pair) -> String {
    pair.target.delete_topic("t");
    pair.catch_up("t", 0);
    pair.target.read("t", 0)
}

#[scenario]
fn a_recreated_topic_is_copied_only_after_its_mirror_is_deleted() {
    let pair = Pair::start().mirroring("a b");
    pair.source.delete_topic("t");
    pair.source.create_topic("t", 1, &[]);
    pair.source.write("t", 0, "x y");
    pair.source.write("t", 0, "z");
    settle();
    assert_stopped(&pair, "recreated");
    assert_eq!(copy_again(&pair), "0:x 1:y 2:z");
}

#[scenario]
fn the_mirror_of_a_deleted_topic_stays_and_can_fail_over() {
    let pair = Pair::start().mirroring("a b");
    pair.source.delete_topic("t");
    assert_stopped(&pair, "deleted");
    let obstacles = pair.send_promotion(planned(&["t"])).obstacles.join("\n");
    assert!(obstacles.contains("--accept-loss") && !obstacles.contains("--abandon"), "{obstacles}");
    assert_eq!(pair.fail_over("t").error, None);
    assert_eq!(pair.target.write("t", 0, "c"), 2);
}

/// A fetch never shows the tail that `async` replication can lose. So the source restarts from an older disk.
#[scenario]
fn a_truncated_source_stays_stopped_when_it_grows_again() {
    let mut pair = Pair::start().mirroring("a");
    let disk = pair.source.copy_disk();
    pair.source.write("t", 0, "b");
    pair.catch_up("t", 0);
    pair.replace_source(&disk, |_| {});
    assert_stopped(&pair, "truncated");
    pair.source.write("t", 0, "x");
    pair.source.write("t", 0, "y");
    assert_stopped(&pair, "truncated");
    assert_eq!(copy_again(&pair), "0:a 1:x 2:y");
}

#[scenario]
fn a_truncation_that_only_the_epochs_show_stops_each_leader() {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    let disk = pair.source.copy_disk();
    pair.source.write("t", 0, "b");
    pair.catch_up("t", 0);
    pair.replace_source(&disk, |source| assert_eq!([source.write("t", 0, "x"), source.write("t", 0, "y")], [1, 2]));
    assert_stopped(&pair, "truncated");
    pair.kill_first_target_node();
    assert_stopped(&pair, "truncated");
}

/// Mirrors "a b", and restores the source to before "b". It then has the leader epoch of "b" again.
pub fn restore_with_the_same_epoch(prepare: impl FnOnce(&Cluster)) -> Pair {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    let disk = pair.source.copy_disk();
    pair.replace_source(&disk, |source| assert_eq!(source.write("t", 0, "b"), 1));
    pair.catch_up("t", 0);
    pair.replace_source(&disk, prepare);
    pair
}

#[scenario]
fn a_stop_outlasts_its_evidence_and_its_leader() {
    let mut pair = restore_with_the_same_epoch(|_| {});
    assert_stopped(&pair, "truncated");
    pair.source.write("t", 0, "x");
    pair.source.write("t", 0, "y");
    pair.alter(AlterLink { skip_deleted: Some("t".to_owned()), ..AlterLink::default() });
    assert_stopped(&pair, "truncated");
    pair.kill_first_target_node();
    assert_stopped(&pair, "truncated");
    assert_eq!(copy_again(&pair), "0:a 1:x 2:y");
}

#[scenario]
fn a_failed_verification_stops_the_mirror() {
    let pair = restore_with_the_same_epoch(|source| assert_eq!(source.write("t", 0, "x"), 1));
    settle();
    pair.until_state("t", MirrorState::Copying);
    assert_eq!(pair.verify("t").1.len(), 1);
    settle();
    pair.source.write("t", 0, "y");
    assert_stopped(&pair, "verification");
}

#[scenario]
fn an_overtaken_mirror_continues_only_if_it_may_skip() {
    let pair = Pair::start().mirroring("a b");
    pair.while_paused(|| {
        pair.source.write("t", 0, "c d");
        pair.source.write("t", 0, "e");
        pair.source.delete_records("t", 4);
    });
    assert_stopped(&pair, "--skip-deleted");
    pair.alter(AlterLink { skip_deleted: Some("t".to_owned()), ..AlterLink::default() });
    pair.catch_up("t", 0);
    assert_eq!(pair.target.read("t", 0), "4:e");
    assert_eq!(pair.until_state("t", MirrorState::Copying).skipped, 2);
}

#[scenario]
fn another_cluster_at_the_address_is_not_read() {
    let mut pair = Pair::start().mirroring("a b");
    let (disk, id) = (pair.source.copy_disk(), pair.status().link.source_cluster_id);
    pair.replace_source(&tempfile::tempdir().unwrap(), |other| {
        for topic in ["t", "foreign"] {
            other.create_topic(topic, 1, &[]);
            other.write(topic, 0, "x y");
            other.write(topic, 0, "z");
        }
    });
    until("the link names its source", || pair.status().problems.iter().any(|problem| problem.contains(&id)));
    pair.assert_not_promotable(&id);
    settle();
    assert!(!pair.target.has_topic("foreign"));

    pair.replace_source(&disk, |source| assert_eq!(source.write("t", 0, "c"), 2));
    pair.catch_up("t", 0);
    assert_eq!(pair.target.read("t", 0), "0:a 1:b 2:c");
}

const TOMBSTONE_TIME: Duration = Duration::from_secs(20);

/// The mirror is idle, and then paused while its source compacts new records.
fn compact_during_pause(idle: Duration, pause: Duration) -> Pair {
    let pair = Pair::start();
    pair.source.delete_topic("t");
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("segment.ms", "1"),
        ("delete.retention.ms", "20000"),
    ];
    pair.source.create_topic("t", 1, &configs);
    let pair = pair.mirroring("a");
    pass(idle);
    pair.while_paused(|| {
        pair.source.write("t", 0, "b1 b2");
        until("the source is compacted", || pair.source.read("t", 0) == "0:a 2:b2");
        pass(pause);
    });
    pair
}

#[scenario]
fn an_idle_mirror_has_missed_no_tombstone() {
    compact_during_pause(TOMBSTONE_TIME, Duration::ZERO).catch_up("t", 0);
}

#[scenario]
fn a_mirror_that_may_have_missed_tombstones_continues_only_if_it_may_skip() {
    let pair = compact_during_pause(Duration::ZERO, TOMBSTONE_TIME);
    assert_contains(&pair.until_state("t", MirrorState::Stopped).problem.unwrap(), "tombstones");
    pair.alter(AlterLink { skip_deleted: Some("t".to_owned()), ..AlterLink::default() });
    pair.catch_up("t", 0);
    assert_eq!(pair.target.read("t", 0), "0:a 2:b2");
}

#[scenario]
fn the_first_copy_follows_the_log_start_and_counts_what_it_skips() {
    let pair = Pair::start();
    for _ in 0..8 {
        pair.source.write("t", 0, &"a".repeat(20_000));
    }
    pair.create(AlterLink { throttle_bytes_per_second: Some(10_000), ..AlterLink::default() });
    pair.until_state("t", MirrorState::Copying);
    pair.source.delete_records("t", 7);
    pair.catch_up("t", 0);
    assert!(pair.until_state("t", MirrorState::Copying).skipped > 0);
}

#[scenario]
fn a_client_cannot_delete_the_records_of_a_mirror() {
    let pair = Pair::start().mirroring("a b");
    let deleted = pair.target.run(pair.target.partitions().delete_records(topic_ref("t"), 0, None, TIMEOUT));
    assert_contains(&deleted.unwrap_err().to_string(), "read-only mirror");
}
