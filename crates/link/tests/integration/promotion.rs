//! Planned promotions and fail-overs.

use duolog_admin_api::{AlterLink, MirrorState, PromoteTopics};
use duolog_broker::MirrorAppend;
use duolog_broker::admin::append::Append;
use duolog_broker::api::TransactionalProducer;
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_record::{BatchBuilder, gap_batches};
use duolog_simulator::{TICK, pass, scenario};
use duolog_test_broker::{DATA_GROUP, TIMEOUT, topic_ref, until};
use duolog_types::{Offset, TimestampMs, TopicPartition, TransactionOutcome, TransactionVersion, TransactionalId};

use crate::fixture::{Cluster, LINK, Pair, assert_contains, batch, commit, committed, planned, run, settle};

/// Writes to topic "t" through Kafka, through the admin API, and as RocketMQ's plain and half messages. Returns the errors.
fn write_in_every_way(target: &Cluster) -> Vec<Option<String>> {
    let batch = batch(BatchBuilder::new(), "w");
    let mut errors = vec![run(target.client.try_append("t", 0, &batch)).err().map(|error| error.to_string())];
    let append = Append { topic: target.topic_id("t"), batches: vec![(0, batch.bytes().clone())] };
    let appended = target.run(target.calls().call(target.node_id(), append)).unwrap().remove(0);
    errors.push(appended.err().map(|error| error.to_string()));
    for delivery in [Delivery::Now, Delivery::OnCommit { check_at: TimestampMs(target.clock().now().0 + 60_000) }] {
        let message = SendMessage {
            topic: topic_ref("t"),
            partition: 0,
            batch: batch.bytes().clone(),
            delivery,
            has_light_queues: false,
        };
        let sent = target.run(target.partitions().send_messages(vec![message], TIMEOUT)).remove(0);
        errors.push(sent.err().map(|error| error.to_string()));
    }
    errors
}

#[scenario]
fn producers_are_admitted_only_after_the_promotion() {
    let pair = Pair::start().mirroring("a");
    for error in write_in_every_way(&pair.target) {
        assert_contains(&error.unwrap(), "duolog link promote old t");
    }
    let promoted = pair.promote("t");
    assert_eq!((promoted.error, promoted.lag), (None, Some(0)));
    assert_eq!(write_in_every_way(&pair.target), [None, None, None, None]);
    assert_eq!(pair.target.read("t", 0), "0:a 1:w 2:w 3:w");
    let repeated = pair.promote("t");
    assert_eq!(repeated.error, None, "a retry succeeds");
    assert!(repeated.already_promoted && !promoted.already_promoted);
}

#[scenario]
fn a_planned_promotion_is_rejected_while_it_could_lose_records() {
    let mut pair = Pair::start().mirroring("a");
    pair.target.create_topic("local", 1, &[]);
    pair.assert_refused(planned(&["t", "local"]), "no mirror");
    pair.while_paused(|| pair.assert_not_promotable("paused"));

    let open = pair.source.begin("t", "b");
    pair.assert_not_promotable("transaction");
    pair.source.end(open, TransactionOutcome::Commit);
    pair.catch_up("t", 0);

    pair.source.nodes.clear();
    pair.assert_not_promotable("--accept-loss");
}

#[scenario]
fn no_topic_is_promoted_while_a_client_works_at_the_source() {
    let pair = Pair::start().mirroring("a");
    pair.source.create_topic("u", 1, &[]);
    let produce = |_| _ = pair.source.write("u", 0, "b");
    let consume = |offset| commit(&pair.source, "g", offset);
    for (work, cause) in [(&produce as &dyn Fn(i64), "producers"), (&consume, "consumers")] {
        let links = pair.links[0].clone();
        let promotion = pair.target.runtime().spawn(async move { links.promote(LINK.to_owned(), planned(&[])).await });
        for step in (0..).take_while(|_| !promotion.is_finished()) {
            pass(100 * TICK);
            work(step);
        }
        assert_contains(&run(promotion).unwrap().unwrap().obstacles[0], cause);
        assert_eq!(pair.status().mirror_topics, 2);
    }
    assert_eq!(pair.send_promotion(planned(&[])).topics.len(), 2);
}

#[scenario]
fn one_changed_mirror_prevents_the_fence_of_all() {
    let pair = Pair::start().mirroring("a");
    pair.source.create_topic("u", 1, &[]);
    pair.catch_up("u", 0);
    let mirrors = pair.target.mirrors();
    let before = mirrors.topics(LINK);
    let versions = vec![(before[0].id, Some(before[0].version)), (before[1].id, Some(before[1].version - 1))];
    assert_eq!(pair.target.run(mirrors.fence(versions, None)), Ok(false));
    settle();
    assert_eq!(mirrors.topics(LINK), before);
}

#[scenario]
fn all_includes_a_topic_that_no_pass_has_seen() {
    let pair = Pair::start().mirroring("a");
    pair.alter(AlterLink { sync_interval_ms: Some(3_600_000), ..AlterLink::default() });
    settle();
    pair.source.create_topic("u", 1, &[]);
    pair.source.write("u", 0, "b");
    assert_eq!(pair.send_promotion(planned(&[])).topics.len(), 2);
    assert_eq!(pair.target.read("u", 0), "0:b");
}

#[scenario]
fn a_topic_without_a_mirror_prevents_a_planned_promotion_and_a_fail_over_names_it() {
    let mut pair = Pair::start().mirroring("a");
    pair.target.create_topic("u", 1, &[]);
    pair.source.create_topic("u", 1, &[]);
    until("it is missing", || pair.status().state == MirrorState::Missing);
    assert_eq!(pair.status().lag, None);
    pair.assert_refused(planned(&[]), "already exists");
    pair.source.nodes.clear();
    let outcome = pair.send_promotion(PromoteTopics { accept_loss: true, ..planned(&[]) });
    assert_contains(&outcome.notes.join("\n"), r#"topic "u": no mirror"#);
    assert_eq!(pair.target.write("t", 0, "b"), 1);
}

#[scenario]
fn a_lag_is_unknown_without_the_source() {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    settle();
    pair.source.nodes.clear();
    settle();
    let status = pair.until_state("t", MirrorState::Failing);
    assert!(status.lag.is_none() && status.lag_ms >= Some(3_000), "{status:?}");
    pair.kill_first_target_node();
    until("another node leads", || pair.status().topics[0].partitions[0].end.is_some());
    assert_eq!(pair.status().topics[0].partitions[0].lag_ms, None);
}

#[scenario]
fn a_planned_promotion_waits_for_the_backlog() {
    let pair = Pair::start().mirroring("a");
    pair.while_paused(|| {
        pair.alter(AlterLink { throttle_bytes_per_second: Some(16 << 10), ..AlterLink::default() });
        for _ in 0..16 {
            pair.source.write("t", 0, &"x".repeat(64 << 10));
        }
    });
    let early = pair.send_promotion(planned(&["t"]));
    assert!(early.catching_up && early.topics.is_empty() && !early.obstacles[0].ends_with("lag 0"), "{early:?}");
    pair.alter(AlterLink { throttle_bytes_per_second: Some(0), ..AlterLink::default() });
    until("it is promoted", || pair.send_promotion(planned(&["t"])).obstacles.is_empty());
    assert_eq!(pair.target.write("t", 0, "b"), 17);
}

#[scenario]
fn a_fail_over_needs_no_source_and_reports_the_last_lag() {
    let mut pair = Pair::start().mirroring("a");
    pair.source.begin("t", "x y");
    until("the lag is known", || pair.status().lag == Some(2));
    pair.source.nodes.clear();
    pair.until_state("t", MirrorState::Failing);
    let promoted = pair.fail_over("t");
    assert_eq!((promoted.error, promoted.lag), (None, Some(2)));
    assert!(
        pair.target.operations().is_expiry_paused(),
        "the records may have passed their retention during the outage"
    );
    pair.target.write("t", 0, "b");
    assert_eq!(pair.target.read("t", 0), "0:a 1:b");
}

#[scenario]
fn another_node_completes_an_interrupted_promotion_without_the_source() {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    settle();
    pair.source.nodes.clear();
    pair.target.run(pair.target.mirrors().fence(vec![(pair.target.topic_id("t"), None)], None)).unwrap();
    pair.kill_first_target_node();
    assert_eq!(pair.target.mirrors().topics(LINK).len(), 1, "the promotion is incomplete");
    until("it is promoted", || pair.target.nodes.iter().all(|node| node.mirrors().topics(LINK).is_empty()));
    assert_eq!(pair.target.write("t", 0, "b"), 1);
}

#[scenario]
fn late_writes_at_the_source_are_reported_and_never_copied() {
    let pair = Pair::start().mirroring("a");
    assert_eq!(pair.promote("t").error, None);
    pair.source.write("t", 0, "x y");
    until("they are reported", || pair.status().topics[0].late_offsets == Some(2));
    let partition = &pair.status().topics[0].partitions[0];
    assert_eq!(partition.source_end, partition.end.map(|end| end + 2));
    assert_eq!(pair.target.read("t", 0), "0:a");

    pair.target.delete_topic("t");
    settle();
    assert!(!pair.target.has_topic("t"), "a promoted name is not mirrored again");
}

#[scenario]
fn late_writes_hold_back_the_commits_of_the_other_topics() {
    let pair = Pair::start().mirroring("a");
    pair.source.create_topic("out", 1, &[]);
    pair.until_state("out", MirrorState::Copying);
    assert_eq!(pair.promote("out").error, None);
    pair.source.write("out", 0, "result");
    commit(&pair.source, "g", 1);
    settle();
    assert_ne!(committed(&pair.target, "g"), committed(&pair.source, "g"));
    pair.assert_not_promotable("late writes");
    pair.alter(AlterLink { exclude_topics: Some("out".to_owned()), ..AlterLink::default() });
    settle();
    assert_eq!(pair.promote("t").error, None);
}

/// The test plays a round that was in flight during the promotion.
#[scenario]
fn no_copy_is_appended_after_the_fence() {
    let pair = Pair::start().mirroring("a");
    let target = &pair.target;
    let partition = TopicPartition { topic: target.topic_id("t"), partition: 0 };
    let term = target.mirrors().terms().into_iter().find(|term| term.group() == DATA_GROUP).unwrap();
    let append = |offset: i64| {
        let batches = gap_batches(Offset(offset)..Offset(offset + 1), TimestampMs(-1)).collect();
        target.run(term.append(vec![MirrorAppend { partition, row: None, batches }])).remove(0)
    };
    append(1).unwrap();
    target.run(target.mirrors().fence(vec![(partition.topic, None)], None)).unwrap();
    assert_contains(&append(2).unwrap_err().to_string(), "accepts no batches");
    assert_eq!(pair.fail_over("t").error, None);
    assert_contains(&append(2).unwrap_err().to_string(), "accepts no batches");
}

#[scenario]
fn the_marker_of_a_local_transaction_takes_no_offset_of_a_mirror() {
    let pair = Pair::start().mirroring("a");
    let (target, service, id) = (&pair.target, pair.target.transactions(), TransactionalId("early".to_owned()));
    let identity = target.run(service.init_txn_producer(id.clone(), 60_000, None)).unwrap();
    let producer = TransactionalProducer { id, identity };
    target.run(service.add_partitions_to_txn(producer.clone(), vec![(topic_ref("t"), 0)])).remove(0).unwrap();
    target.run(service.end_txn(producer, TransactionOutcome::Abort, TransactionVersion::V1)).unwrap();
    settle();
    pair.source.write("t", 0, "b");
    pair.catch_up("t", 0);
    assert_eq!(target.read("t", 0), "0:a 1:b");
}

#[scenario]
fn a_mirror_is_copied_and_promoted_after_a_split_of_each_cluster() {
    let pair = Pair::start().mirroring("a");
    for (cluster, value) in [(&pair.target, "b"), (&pair.source, "c")] {
        cluster.split(DATA_GROUP, vec![TopicPartition { topic: cluster.topic_id("t"), partition: 0 }]);
        pair.source.write("t", 0, value);
        pair.catch_up("t", 0);
    }
    assert_eq!(pair.promote("t").error, None);
    pair.target.write("t", 0, "d");
    assert_eq!(pair.target.read("t", 0), "0:a 1:b 2:c 3:d");
}

#[scenario]
fn a_fail_over_says_if_its_leader_has_never_reached_the_source() {
    let mut pair = Pair::of_sizes::<1, 3>().mirroring("a");
    let notes = |pair: &Pair| pair.send_promotion(PromoteTopics { accept_loss: true, ..planned(&[]) }).notes.concat();
    settle();
    assert!(!notes(&pair).contains("has not compared"));
    pair.source.nodes.clear();
    pair.kill_first_target_node();
    until("another node leads the catalog", || {
        pair.target.nodes.iter().flat_map(|node| node.mirrors().terms()).any(|term| term.group().is_system())
    });
    assert_contains(&notes(&pair), "has not compared");
}
