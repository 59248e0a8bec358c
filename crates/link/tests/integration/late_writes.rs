//! The count of a promoted topic's late writes is true or unknown.

use duolog_admin_api::MirrorState;
use duolog_simulator::scenario;
use duolog_test_broker::until;

use crate::fixture::{Pair, assert_contains, settle};
use crate::stops::restore_with_the_same_epoch;

fn until_late(pair: &Pair, offsets: Option<i64>) {
    until(&format!("the late offsets are {offsets:?}"), || pair.status().topics[0].late_offsets == offsets);
}

fn assert_diverged(pair: &Pair, source_end: i64) {
    until("the status has the source's end and a problem", || {
        let topic = pair.status().topics.remove(0);
        topic.partitions[0].source_end == Some(source_end) && topic.problem.is_some()
    });
    let status = pair.status();
    assert_eq!(status.topics[0].late_offsets, None);
    assert_contains(&status.problems.concat(), "lost or replaced copied records");
}

#[scenario]
fn the_epochs_tell_a_restart_from_a_truncation() {
    let mut pair = Pair::start().mirroring("a");
    let older = pair.source.copy_disk();
    pair.source.write("t", 0, "b");
    pair.promote("t");
    let complete = pair.source.copy_disk();
    pair.replace_source(&complete, |source| {
        source.write("t", 0, "c");
        source.delete_records("t", 2);
    });
    until_late(&pair, Some(1));
    pair.replace_source(&older, |source| assert_eq!(source.write("t", 0, "x"), 1));
    assert_diverged(&pair, 2);
}

#[scenario]
fn a_truncation_before_the_promotion_outlasts_its_evidence() {
    let pair = restore_with_the_same_epoch(|_| {});
    pair.until_state("t", MirrorState::Stopped);
    settle();
    pair.source.write("t", 0, "x");
    pair.fail_over("t");
    assert_diverged(&pair, 2);
}

#[scenario]
fn a_truncation_after_the_promotion_outlasts_its_evidence_and_its_leader() {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    let disk = pair.source.copy_disk();
    pair.replace_source(&disk, |source| assert_eq!(source.write("t", 0, "b"), 1));
    pair.catch_up("t", 0);
    pair.fail_over("t");
    pair.replace_source(&disk, |_| {});
    assert_diverged(&pair, 1);
    pair.kill_first_target_node();
    pair.source.write("t", 0, "x");
    assert_diverged(&pair, 2);
}

#[scenario]
fn a_failed_verification_withdraws_the_count() {
    let pair = restore_with_the_same_epoch(|source| assert_eq!(source.write("t", 0, "x"), 1));
    pair.fail_over("t");
    until_late(&pair, Some(0));
    assert_eq!(pair.verify("t").1.len(), 1);
    assert_diverged(&pair, 2);
}

#[scenario]
fn all_records_of_a_recreated_topic_are_late() {
    let pair = Pair::start().mirroring("a b c");
    pair.promote("t");
    pair.source.delete_topic("t");
    pair.source.create_topic("t", 1, &[]);
    pair.source.write("t", 0, "x y");
    until_late(&pair, Some(2));
    assert_eq!(pair.status().topics[0].partitions[0].source_end, Some(2));
}

#[scenario]
fn late_writes_are_unknown_without_contact() {
    let mut pair = Pair::start().mirroring("a");
    pair.promote("t");
    until_late(&pair, Some(0));
    pair.while_paused(|| {
        let status = pair.status();
        assert_eq!(status.topics[0].late_offsets, None);
        assert_contains(&status.problems.concat(), "are not counted");
    });
    until_late(&pair, Some(0));
    pair.source.nodes.clear();
    until_late(&pair, None);
}
