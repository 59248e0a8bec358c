//! Check-back for Kafka producers on a real node.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::OverdueKind;
use duolog_broker::api::messages::{DELIVER_AT_HEADER, DeferredHandle, Delivery, Resolution};
use duolog_broker::api::{ConfigChange, ConfigEdit, ItemResult, TopicRef};
use duolog_broker::{BrokerError, TransactionState};
use duolog_record::check_back::{COMMIT_HEADER as COMMIT, PREPARE_HEADER as PREPARE, ROLLBACK_HEADER as ROLLBACK};
use duolog_record::{BatchBuilder, Compression, Record, RecordBatch, RecordHeader};
use duolog_simulator::{pass, scenario};
use duolog_state::rows::CheckBackCounts;
use duolog_types::{ProducerEpoch, ProducerId};

use super::is_invalid;
use super::kafka_producers::{produce, values};
use super::node::{Node, TOPIC, after, batch_with, now, value};
use crate::background::{quiet, rows_per_item, rows_read_by};
use crate::common::{fetch_request, until};

const PLAIN: &str = "plain";

fn start(interval_ms: &str) -> Node {
    Node::start_with_topic(&[("duolog.check.topic", "checks"), ("duolog.check.interval.ms", interval_ms)])
}

fn idempotent(base_sequence: i32) -> BatchBuilder {
    BatchBuilder::new().compression(Compression::Lz4).producer(ProducerId(1_000_001), ProducerEpoch(0), base_sequence)
}

/// One record per header and id. The id is also its value.
fn records(mut builder: BatchBuilder, records: &[(&'static str, &str)]) -> Bytes {
    for &(header, id) in records {
        builder.push_with_headers(now(), Some(b"key"), Some(id.as_bytes()), &[RecordHeader::text(header, id)]).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

fn send(node: &Node, steps: &[(&'static str, &str)]) {
    produce(node, &records(BatchBuilder::new(), steps)).unwrap();
}

fn assert_refused<T: std::fmt::Debug>(result: ItemResult<T>, why: &str) {
    assert!(matches!(&result, Err(BrokerError::InvalidRecord(reason)) if reason.contains(why)), "{why}: {result:?}");
}

/// The counts of the one broker group that has any.
fn counts(node: &Node) -> CheckBackCounts {
    let mut all = node.broker.deferred().check_back_counts().into_iter().map(|(_, counts)| counts);
    all.find(|counts| *counts != CheckBackCounts::default()).unwrap_or_default()
}

fn set(node: &Node, key: &str, value: &str) {
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set(key.to_owned(), value.to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_topic_config(TOPIC.to_owned(), edit, false)).unwrap();
}

fn listed(node: &Node, id: &str) -> (DeferredHandle, TransactionState) {
    let all = node.broker.deferred().transactions(None, 10, Clone::clone).unwrap();
    let found = all.iter().find(|found| found.prepare_id() == Some(id)).expect("it is listed");
    (found.handle, found.state)
}

fn first_check(node: &Node) -> Record {
    let mut fetch = fetch_request(0, 0, 1 << 20, 10_000);
    fetch.partitions[0].topic = TopicRef::Name("checks".to_owned());
    let fetched = node.runtime.block_on(node.broker.partitions().fetch(fetch)).swap_remove(0).unwrap();
    RecordBatch::parse(fetched.records[0].clone()).unwrap().records(1 << 20).unwrap().next().unwrap().unwrap()
}

#[scenario]
fn first_verdict_wins_and_bad_ones_do_not_disturb_the_producer() {
    let node = start("3600000");
    let prepares =
        records(idempotent(0), &[(COMMIT, "c"), (PREPARE, "a"), (PREPARE, "b"), (PREPARE, "c"), (PLAIN, "1")]);
    produce(&node, &prepares).unwrap();
    send(&node, &[(PREPARE, "a")]);
    let node = node.restart_small();
    assert_eq!(values(&node, 1), ["1"]);
    let verdicts = [(PLAIN, "2"), (ROLLBACK, "c"), (COMMIT, "c"), (COMMIT, "b"), (ROLLBACK, "b"), (COMMIT, "a")];
    let verdicts = records(idempotent(5), &verdicts);
    for batch in [&verdicts, &prepares, &verdicts] {
        produce(&node, batch).unwrap();
    }
    assert_refused(produce(&node, &records(idempotent(11), &[(PLAIN, "3"), (PREPARE, "c")])), "already decided");
    // The refused batch has used no sequence.
    produce(&node, &records(idempotent(11), &[(PREPARE, "d"), (COMMIT, "a"), (COMMIT, "d")])).unwrap();
    assert_eq!(values(&node, 5), ["1", "2", "b", "a", "d"]);
    assert_eq!(node.fetch(2, 0)[0].headers, [RecordHeader::text("duolog.id", "b")]);
    let decided = CheckBackCounts { committed: 3, rolled_back: 1, ..CheckBackCounts::default() };
    assert_eq!(counts(&node), CheckBackCounts { unknown_verdicts: 1, contradicting_verdicts: 2, ..decided });
}

#[scenario]
fn invalid_steps_are_refused_and_publish_nothing() {
    let node = start("3600000");
    send(&node, &[(PREPARE, "a")]);
    let with = |names: &[&'static str]| {
        batch_with(b"other", &names.iter().map(|name| RecordHeader::text(name, "a")).collect::<Vec<_>>())
    };
    for id in ["", "a\nb", &"x".repeat(129)] {
        assert_refused(produce(&node, &records(idempotent(0), &[(PLAIN, "1"), (PREPARE, id)])), "record 1: header");
    }
    assert_refused(produce(&node, &with(&[PREPARE])), "one id per record");
    assert_refused(produce(&node, &with(&[COMMIT, ROLLBACK])), "more than one");
    assert_refused(produce(&node, &with(&[PREPARE, DELIVER_AT_HEADER])), "cannot be delayed");
    assert_refused(produce(&node, &records(idempotent(0).transactional(), &[(COMMIT, "a")])), "Kafka transaction");
    assert_refused(node.send_batch(with(&[PREPARE]), Delivery::Now), PREPARE);
    set(&node, "duolog.check.topic", "");
    for name in [PREPARE, COMMIT, ROLLBACK] {
        assert_refused(produce(&node, &with(&[name])), "duolog.check.topic");
    }
    send(&node, &[(PLAIN, "2")]);
    assert_eq!(values(&node, 1), ["2"]);
}

#[scenario]
fn record_in_doubt_is_checked_then_parked_and_can_still_be_decided() {
    let node = start("100");
    send(&node, &[(PREPARE, "a")]);
    until("a check fails without the check topic", || counts(&node).failed_checks > 0);
    let node = node.restart_small();
    node.create_topic_of("checks", 1, &[]);
    until("the check is repeated", || counts(&node).checks >= 2);
    let check = first_check(&node);
    let headers = [
        ("duolog.check.id", "a"),
        ("duolog.check.topic", TOPIC),
        ("duolog.check.partition", "0"),
        ("duolog.check.number", "1"),
    ];
    assert_eq!(check.headers, headers.map(|(name, value)| RecordHeader::text(name, value)));
    assert_eq!((value(&check).as_str(), check.key), ("a", Some(Bytes::from("key"))));
    assert!(node.due_checks().is_empty(), "RocketMQ producers are not asked");

    set(&node, "duolog.check.park.ms", "0");
    send(&node, &[(PREPARE, "b"), (PREPARE, "c")]);
    until("all are parked", || counts(&node).parked == 3);
    let ((a, state), (c, _)) = (listed(&node, "a"), listed(&node, "c"));
    assert!(matches!(state, TransactionState::Parked { checks: 1.., .. }), "{state:?}");
    send(&node, &[(COMMIT, "b")]);
    set(&node, "duolog.check.topic", "");
    let decide = |handle, resolution| node.runtime.block_on(node.broker.deferred().decide(handle, resolution));
    decide(c, Resolution::Rollback).unwrap();
    assert!(is_invalid(decide(c, Resolution::Commit)));
    decide(a, Resolution::Commit).unwrap();
    assert_eq!(values(&node, 2), ["b", "a"]);
    assert_eq!((counts(&node).in_doubt, counts(&node).parked), (0, 0));
}

#[scenario]
fn overdue_record_is_checked_and_not_parked_while_expiry_is_paused() {
    let node = start("100");
    node.create_topic_of("checks", 1, &[]);
    node.runtime.block_on(node.broker.operations().set_expiry_paused(true)).unwrap();
    set(&node, "duolog.check.park.ms", "0");
    send(&node, &[(PREPARE, "a")]);
    until("the check is repeated", || counts(&node).checks >= 2);
    let overdue = node.runtime.block_on(node.broker.operations().overdue()).unwrap().counts;
    assert_eq!(overdue, [((OverdueKind::HalfMessages, TOPIC.to_owned()), 1)].into());
    node.runtime.block_on(node.broker.operations().set_expiry_paused(false)).unwrap();
    until("it is parked", || counts(&node).parked == 1);

    set(&node, "duolog.check.park.ms", "600000");
    let handle = node.broker.deferred().transactions(None, 1, |half| half.handle).unwrap()[0];
    let checks = counts(&node).checks;
    node.runtime.block_on(node.broker.deferred().resume_checks(handle)).unwrap();
    until("it is checked again", || counts(&node).checks > checks);
    assert_eq!((counts(&node).in_doubt, counts(&node).parked), (1, 0));
}

#[scenario]
fn check_has_only_the_start_of_a_huge_key() {
    let node = start("100");
    node.create_topic_of("checks", 1, &[]);
    let (mut builder, key) = (idempotent(0), vec![b'k'; 2 << 20]);
    builder.push_with_headers(now(), Some(key.as_slice()), None, &[RecordHeader::text(PREPARE, "a")]).unwrap();
    produce(&node, &builder.build().unwrap().into_bytes()).unwrap();
    assert_eq!(first_check(&node).key.unwrap().len(), 32 << 10);
}

#[scenario]
fn publication_and_checks_read_no_more_rows_with_more_waiting_records() {
    /// A round that has a due record reads up to this many timers.
    const ROUND: i64 = 256;
    let rows = rows_per_item(|count| {
        let node = Node::start_with(quiet);
        node.create_topic_of(TOPIC, 1, &[("duolog.check.topic", "checks"), ("duolog.check.interval.ms", "3600000")]);
        node.create_topic_of("checks", 1, &[]);
        let ids: Vec<_> = (0..ROUND + 2 * count).map(|id| id.to_string()).collect();
        for (header, ids) in [(PREPARE, &ids[..]), (COMMIT, &ids[..count as usize])] {
            send(&node, &ids.iter().map(|id| (header, id.as_str())).collect::<Vec<_>>());
        }
        node.send_all(ids.iter().map(|id| (id.clone(), Delivery::OnCommit { check_at: after(600_000) })).collect());
        set(&node, "duolog.check.interval.ms", "1000");
        pass(Duration::from_secs(1));

        let publication = rows_read_by(&node, || {
            send(&node, &[(COMMIT, ids[count as usize].as_str())]);
            assert_eq!(node.fetch(count, 10_000).len(), 1);
        });
        let half_check = rows_read_by(&node, || {
            node.hide("due", Delivery::OnCommit { check_at: now() });
            pass(Duration::from_secs(1));
            assert_eq!(node.due_checks().len(), 1);
        });
        let prepared_check = rows_read_by(&node, || {
            send(&node, &[(PREPARE, "due")]);
            assert_eq!(value(&first_check(&node)), "due");
        });
        [publication, half_check, prepared_check]
    });
    assert_eq!(rows, [0; 3]);
}
