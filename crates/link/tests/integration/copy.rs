//! What a link copies, and when.

use std::time::{Duration, Instant};

use duolog_admin_api::{AlterLink, MirrorState};
use duolog_broker::BrokerError;
use duolog_broker::api::NewPartitions;
use duolog_simulator::scenario;
use duolog_test_broker::{TIMEOUT, move_group, until};
use duolog_types::TransactionOutcome::{Abort, Commit};

use crate::fixture::{Cluster, Pair, settle};

#[scenario]
fn only_committed_records_are_copied_and_keep_their_offsets() {
    let pair = Pair::start().mirroring("a");
    let Pair { source, target, .. } = &pair;
    let (committed, aborted) = (source.begin("t", "b c"), source.begin("t", "x y"));
    source.write("t", 0, "d");
    settle();
    assert_eq!((target.read("t", 0).as_str(), pair.status().lag), ("0:a", Some(5)));

    source.end(committed, Commit);
    pair.catch_up("t", 0);
    assert_eq!(target.read("t", 0), "0:a 1:b 2:c");

    source.end(aborted, Abort);
    pair.catch_up("t", 0);
    assert_eq!(pair.promote("t").error, None);
    target.write("t", 0, "e");
    assert_eq!(target.read("t", 0), "0:a 1:b 2:c 5:d 8:e");
}

#[scenario]
fn a_compacted_topic_keeps_its_gaps_and_is_compacted_here_too() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    source.create_topic(
        "c",
        1,
        &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("segment.ms", "1")],
    );
    for values in ["a1", "a2 b1 a3", "a4", "a5 c1"] {
        source.write("c", 0, values);
    }
    until("the source is compacted", || source.read("c", 0) == "2:b1 5:a5 6:c1");
    pair.create(AlterLink::default());
    pair.catch_up("c", 0);
    assert_eq!(target.read("c", 0), "2:b1 5:a5 6:c1");
    assert_eq!(pair.verify("c"), (3, Vec::new()));

    source.write("c", 0, "b2");
    until("the mirror is compacted", || target.read("c", 0) == "5:a5 6:c1 7:b2");
}

#[scenario]
fn the_log_start_is_copied_also_inside_a_batch_and_at_the_end() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    source.create_topic("empty", 1, &[]);
    for (topic, start) in [("t", 3), ("empty", 5)] {
        source.write(topic, 0, "a b");
        source.write(topic, 0, "c d e");
        source.delete_records(topic, start);
    }
    pair.create(AlterLink::default());
    pair.catch_up("t", 0);
    assert_eq!(target.read("t", 0), "3:d 4:e");
    source.delete_records("t", 4);
    pair.catch_up("t", 0);
    assert_eq!(target.read("t", 0), "4:e");

    pair.catch_up("empty", 0);
    assert_eq!(pair.promote("empty").error, None);
    assert_eq!(target.write("empty", 0, "f"), 5);
}

#[scenario]
fn new_topics_and_partitions_follow_the_source() {
    let pair = Pair::start().mirroring("a");
    let Pair { source, target, .. } = &pair;
    let grow = |cluster: &Cluster| {
        let request = vec![NewPartitions { topic: "t".to_owned(), count: 2, assignments: Vec::new() }];
        cluster.run(cluster.controller().create_partitions(request, TIMEOUT, false)).remove(0)
    };
    assert!(matches!(grow(target), Err(BrokerError::PolicyViolation(_))));
    grow(source).unwrap();
    pair.alter(AlterLink { exclude_topics: Some("new".to_owned()), ..AlterLink::default() });
    source.create_topic("new", 1, &[]);
    source.create_topic("newer", 2, &[]);
    for topic in ["t", "newer"] {
        source.write(topic, 1, "b");
        pair.catch_up(topic, 1);
        assert_eq!(target.read(topic, 1), "0:b");
    }
    assert!(!target.has_topic("new"));
}

#[scenario]
fn a_paused_link_copies_nothing_until_it_resumes() {
    let pair = Pair::start().mirroring("a");
    pair.while_paused(|| {
        pair.source.write("t", 0, "b");
        pair.source.create_topic("new", 1, &[]);
        settle();
        assert_eq!((pair.target.read("t", 0).as_str(), pair.status().state), ("0:a", MirrorState::Paused));
        assert!(!pair.target.has_topic("new"));
    });
    pair.catch_up("new", 0);
    pair.catch_up("t", 0);
    assert_eq!(pair.target.read("t", 0), "0:a 1:b");
}

#[scenario]
fn the_throttle_limits_the_rate() {
    let pair = Pair::start();
    for _ in 0..32 {
        pair.source.write("t", 0, &"x".repeat(64 << 10));
    }
    pair.create(AlterLink { throttle_bytes_per_second: Some(256 << 10), ..AlterLink::default() });
    let started_at = Instant::now();
    pair.catch_up("t", 0);
    // It is 8 s without the first burst and the link's start.
    let elapsed = started_at.elapsed();
    assert!((Duration::from_secs(5)..Duration::from_secs(12)).contains(&elapsed), "{elapsed:?}");
}

#[scenario]
fn the_copy_continues_after_elections_on_both_sides() {
    let mut pair = Pair::of_sizes::<3, 3>().mirroring("a");
    move_group(&pair.source.nodes, 1, &[1, 2, 0]);
    pair.source.write("t", 0, "b");
    pair.catch_up("t", 0);
    pair.kill_first_target_node();
    pair.source.nodes.remove(1);
    pair.source.write("t", 0, "c");
    pair.catch_up("t", 0);
    assert_eq!(pair.target.read("t", 0), "0:a 1:b 2:c");
}
