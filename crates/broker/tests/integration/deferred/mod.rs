//! Half and delayed messages on a real node, across restarts.

mod check_back;
mod check_times;
mod kafka_producers;
pub mod node;
mod search;
mod turns;

use std::time::{Duration, Instant};

use std::ops::Range;

use duolog_broker::BrokerError;
use duolog_broker::api::messages::{DeferredHandle, Delivery, Resolution, STORE_TIME_HEADER};
use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef};
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_simulator::{assert_elapsed, directory_bucket, pass, scenario};
use duolog_types::{BrokerGroupId, LogIndex, Offset};
use node::*;

use crate::background::{quiet, rows_read_in};
use crate::common::{TIMEOUT, until};

fn is_invalid(result: Result<(), BrokerError>) -> bool {
    matches!(result, Err(BrokerError::InvalidReceipt(_)))
}

/// Until an outcome is applied, the same outcome is a duplicate and a different one is retriable.
fn wait_invalid(end: impl Fn() -> Result<(), BrokerError>) {
    until("the outcome is final", || is_invalid(end()));
}

fn seen(values: &[&str]) -> Vec<(i64, String)> {
    values.iter().zip(0..).map(|(value, offset)| (offset, (*value).to_owned())).collect()
}

#[scenario]
fn delayed_message_is_visible_only_when_due() {
    let node = Node::start_with_topic(&[]);
    node.hide("not due", Delivery::At(after(600_000)));
    let sent = node.send_message("plain", Delivery::Now);
    assert_eq!((sent.offset, sent.handle), (Some(Offset(0)), None));
    let past = node.send_message("past", Delivery::At(after(-5)));
    assert_eq!((past.offset, past.handle), (Some(Offset(1)), None), "a due message is visible at once");
    assert_eq!(node.seen(), seen(&["plain", "past"]));
    let (started_at, deliver_at) = (Instant::now(), after(2_000));
    node.hide("delayed", Delivery::At(deliver_at));
    assert_eq!(node.fetch(2, 5_000).len(), 1);
    assert_elapsed(started_at, Duration::from_secs(2));
    assert_eq!(node.seen(), seen(&["plain", "past", "delayed"]));
    // It follows earlier visible records and is timed by when it became visible.
    node.send_message("next", Delivery::Now);
    assert_eq!(node.seen(), seen(&["plain", "past", "delayed", "next"]));
    let topic = TopicRef::Name(TOPIC.to_owned());
    for (query, expected) in [(deliver_at.0, 2), (deliver_at.0 - 1, 2), (now().0 + 5, -1)] {
        let query = OffsetQuery::AtOrAfter(duolog_types::TimestampMs(query));
        let found =
            node.runtime.block_on(node.broker.partitions().list_offset(topic.clone(), 0, query, EpochCheck::default()));
        assert_eq!(found.unwrap().offset, Offset(expected), "{query:?}");
    }
}

#[scenario]
fn timers_read_no_more_rows_with_four_times_the_waiting_messages() {
    let [small, large] = [20, 80].map(|count| {
        let node = Node::start_with(quiet);
        node.create_topic_of(TOPIC, 1, &[]);
        for _ in 0..count {
            node.hide("delayed", Delivery::At(after(600_000)));
            node.half("open");
            node.end(node.half("rolled back"), Resolution::Rollback).unwrap();
        }
        pass(Duration::from_secs(11));
        rows_read_in(&node, Duration::from_secs(20))
    });
    // One scan of one kind of message would read 60 rows more.
    assert!(small > 0 && large < small + 30, "{small} and {large} rows");
}

#[scenario]
fn end_transaction_is_idempotent() {
    let node = Node::start_with_topic(&[]);
    let (committed, rolled_back) = (node.half("committed"), node.half("rolled back"));
    node.send_message("plain", Delivery::Now);
    assert_eq!(node.seen(), seen(&["plain"]));
    for _ in 0..2 {
        assert_eq!(node.end(committed, Resolution::Commit), Ok(()));
        assert_eq!(node.end(rolled_back, Resolution::Rollback), Ok(()));
    }
    // They are acknowledged before they are applied.
    wait_invalid(|| node.end(committed, Resolution::Rollback));
    wait_invalid(|| node.end(rolled_back, Resolution::Commit));
    assert!(is_invalid(node.recall(committed)), "it is not a delayed message");
    for unknown in [
        DeferredHandle { slot: 9, ..committed },
        DeferredHandle { index: LogIndex(1_000_000), ..committed },
        DeferredHandle { term: duolog_types::Term(9_999), ..committed },
    ] {
        assert!(is_invalid(node.end(unknown, Resolution::Commit)), "{unknown:?}");
    }
    assert_eq!(node.seen(), seen(&["plain", "committed"]));
}

/// In asynchronous modes, a message is acknowledged and a reference is readable before being applied.
#[scenario]
fn end_transaction_right_after_ack_works_in_every_mode() {
    for (replication, flush) in [("sync", "async"), ("async", "sync"), ("async", "async")] {
        let configs = [("duolog.replication", replication), ("duolog.flush", flush)];
        let node = Node::start_with_topic(&configs);
        for number in 0..20 {
            let handle = node.half(&number.to_string());
            assert_eq!(node.end(handle, Resolution::Commit), Ok(()));
            let delayed = node.hide("never", Delivery::At(after(60_000)));
            assert_eq!(node.recall(delayed), Ok(()));
            let last = node.fetch(number, 10_000);
            assert_eq!(last.iter().map(value).collect::<Vec<_>>(), [number.to_string()], "{replication}/{flush}");
        }
    }
}

#[scenario]
fn tiering_keeps_pending_messages_and_allows_no_recall_of_delivered_ones() {
    let bucket = tempfile::tempdir().unwrap();
    let node = Node::start_with(|settings, options| {
        settings.retention_check_interval = Duration::from_millis(20);
        options.bucket = Some(directory_bucket(bucket.path()));
    });
    node.create_topic_of(TOPIC, 1, &[]);
    let (half, late) = (node.half("half"), node.hide("late", Delivery::At(after(600_000))));
    let delivered = node.half("delivered");
    assert_eq!(node.end(delivered, Resolution::Commit), Ok(()));
    node.runtime.block_on(duolog_test_broker::tier(&node.broker, TOPIC, 0, 1));
    assert!(is_invalid(node.recall(delivered)));
    assert_eq!((node.recall(late), node.end(half, Resolution::Commit)), (Ok(()), Ok(())));
    assert_eq!(node.fetch(1, 30_000).iter().map(value).collect::<Vec<_>>(), ["half"]);
}

#[scenario]
fn deferred_messages_survive_restart() {
    let node = Node::start_with_topic(&[]);
    let (first, second, third) = (node.half("first"), node.half("second"), node.half("third"));
    assert_eq!(node.end(first, Resolution::Commit), Ok(()));
    let (overdue_at, recalled, late) = (after(6_000), after(60_000), after(12_000));
    let overdue = node.hide("overdue", Delivery::At(overdue_at));
    let recalled = node.hide("recalled", Delivery::At(recalled));
    node.hide("late", Delivery::At(late));
    assert_eq!(node.recall(recalled), Ok(()));
    assert_eq!(node.recall(recalled), Ok(()), "RocketMQ 5.5.0 accepts a repetition");
    assert_eq!(node.end(third, Resolution::Rollback), Ok(()));
    assert_eq!(node.seen(), seen(&["first"]));

    let node = node.restart_at(overdue_at);
    node.wait_seen(2);
    // It is visible.
    wait_invalid(|| node.recall(overdue));
    assert_eq!(node.end(first, Resolution::Commit), Ok(()));
    assert_eq!(node.end(third, Resolution::Rollback), Ok(()));
    assert!(is_invalid(node.end(third, Resolution::Commit)));
    assert_eq!(node.end(second, Resolution::Commit), Ok(()));
    assert_eq!(node.recall(recalled), Ok(()));
    let found = node.wait_seen(4);
    assert!(now() >= late, "too early");
    assert_eq!(
        found.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>(),
        ["first", "overdue", "second", "late"]
    );
}

/// Acknowledged entries are applied shortly afterwards.
fn wait_applied(node: &Node, half: DeferredHandle) {
    until("it is applied", || node.broker.deferred().transaction(half).unwrap().is_some());
}

#[scenario]
fn producer_is_checked_once_per_scan() {
    let node = Node::start_with_topic(&[]);
    let handle = node.hide("checked", Delivery::OnCommit { check_at: now() });
    node.half("not due");
    wait_applied(&node, handle);
    let orphans = node.due_checks();
    let found: Vec<_> = orphans.iter().map(|orphan| (orphan.handle, orphan.checks, value(&orphan.record))).collect();
    assert_eq!(found, [(handle, 0, "checked".to_owned())]);
    assert_eq!(orphans[0].topic, TOPIC);
    assert!(node.due_checks().is_empty(), "it is checked again later");
    assert_eq!(node.checks(handle), 0, "a check counts only if it reached a producer");
    for _ in 0..2 {
        node.record_checks(&orphans[0]);
        assert_eq!(node.checks(handle), 1, "a check counts once");
    }
    assert_eq!(node.end(handle, Resolution::Commit), Ok(()));
    node.hide("gone", Delivery::OnCommit { check_at: now() });
    let deleted = node.broker.controller().delete_topics(vec![TopicRef::Name(TOPIC.to_owned())], TIMEOUT);
    assert!(node.runtime.block_on(deleted)[0].is_ok());
    assert!(node.due_checks().is_empty(), "deferred messages are deleted with their topic");
    assert!(is_invalid(node.end(handle, Resolution::Commit)));
}

/// A message without a reachable producer is parked by age.
#[scenario]
fn old_half_message_is_parked_and_its_age_restarts_with_its_checks() {
    let node = Node::start_with_topic(&[]);
    let hour = 3_600_000;
    let half = |age_hours: i64| {
        let header = RecordHeader::text(STORE_TIME_HEADER, after(-age_hours * hour).0.to_string());
        node.send_batch(batch_with(b"half", &[header]), Delivery::OnCommit { check_at: now() }).unwrap().handle.unwrap()
    };
    let (young, old) = (half(71), half(73));
    wait_applied(&node, old);
    let found: Vec<DeferredHandle> = node.due_checks().iter().map(|orphan| orphan.handle).collect();
    assert_eq!(found, [young]);
    assert!(is_parked(&node, old));
    assert_eq!(node.runtime.block_on(node.broker.deferred().resume_checks(old)), Ok(()));
    until("it is checked", || node.due_checks().iter().any(|check| check.handle == old));
    assert_eq!(node.end(old, Resolution::Commit), Ok(()));
}

fn is_parked(node: &Node, half: DeferredHandle) -> bool {
    let state = node.broker.deferred().transaction(half).unwrap().map(|half| half.state);
    matches!(state, Some(duolog_broker::TransactionState::Parked { .. }))
}

#[scenario]
fn half_message_is_parked_after_its_checks_and_can_still_end_either_way() {
    let configs = [("duolog.transaction.check.interval.ms", "200"), ("duolog.transaction.check.max", "3")];
    let node = Node::start_with_topic(&configs);
    let parked_count =
        |node: &Node| node.broker.deferred().check_back_counts().iter().map(|(_, counts)| counts.parked).sum::<u64>();
    let halves =
        ["committed", "rolled back", "resumed"].map(|value| node.hide(value, Delivery::OnCommit { check_at: now() }));
    let mut checks = 0;
    until("all are parked", || {
        checks += node.due_checks().iter().inspect(|check| node.record_checks(check)).count();
        parked_count(&node) == 3
    });
    assert_eq!(checks, 9);

    let node = node.restart_small();
    let [committed, rolled_back, resumed] = halves;
    let resume = |half| node.runtime.block_on(node.broker.deferred().resume_checks(half));
    assert_eq!(node.end(committed, Resolution::Commit), Ok(()));
    assert_eq!(node.end(rolled_back, Resolution::Rollback), Ok(()));
    assert!(node.due_checks().is_empty() && is_parked(&node, resumed));
    assert_eq!([resume(resumed), resume(resumed)], [Ok(()), Ok(())]);
    assert_eq!((node.checks(resumed), parked_count(&node)), (0, 0));
    assert!(is_invalid(resume(committed)) && is_invalid(resume(rolled_back)));
    until("it is checked again", || node.due_checks().iter().any(|check| check.handle == resumed));
    assert_eq!(node.fetch(0, 0).iter().map(value).collect::<Vec<_>>(), ["committed"]);
}

#[scenario]
fn deferred_send_requires_single_message() {
    let node = Node::start_with_topic(&[]);
    let too_late = Delivery::At(after(41 * 24 * 3_600_000));
    assert!(matches!(node.send_batch(batch(b"v"), too_late), Err(BrokerError::InvalidRecord(_))));
    let mut two = BatchBuilder::new();
    for _ in 0..2 {
        two.push(now(), None, Some(b"v")).unwrap();
    }
    let two = two.build().unwrap().into_bytes();
    assert!(matches!(node.send_batch(two, Delivery::At(after(1_000))), Err(BrokerError::InvalidRecord(_))));
}

/// Waits until the cleaner has freed nearly this many megabytes in total, and the live batches have a size within `live_bytes`.
fn wait_cleaned(node: &Node, megabytes: u64, live_bytes: Range<u64>) {
    let cleaner = node.broker.replication().group(BrokerGroupId(1)).unwrap().maintenance.cleaner_status();
    until("the log is cleaned", || {
        let status = cleaner.borrow();
        status.freed_bytes > (megabytes - 1) * 1_000_000 && live_bytes.contains(&status.live_bytes)
    });
}

#[scenario]
fn log_retains_deferred_batches_only_while_referenced() {
    let node = Node::start_with_topic(&[("flush.messages", "1000")]);
    let fill = |megabytes: usize| {
        let value = "x".repeat(50_000);
        for _ in 0..megabytes {
            node.send_all((0..20).map(|_| (value.clone(), Delivery::Now)).collect());
        }
    };
    let delete_before = |offset: Option<Offset>| {
        let deleted = node.broker.partitions().delete_records(TopicRef::Name(TOPIC.to_owned()), 0, offset, TIMEOUT);
        node.runtime.block_on(deleted).unwrap().0
    };
    let assert_first = |offset: i64, expected: &str| {
        let first = node.fetch(offset, 10_000);
        assert_eq!((first[0].offset.0, value(&first[0])), (offset, expected.to_owned()));
    };
    // An undecided half message keeps its payload, but not its segment.
    let handle = node.half("half");
    fill(6);
    let end = delete_before(None);
    wait_cleaned(&node, 6, 1..1_000);
    assert_eq!(node.end(handle, Resolution::Commit), Ok(()));
    assert_first(end, "half");
    // The payload goes with its row in the consume queue.
    delete_before(None);
    wait_cleaned(&node, 6, 0..1);
    assert!(is_invalid(node.end(handle, Resolution::Commit)), "deleted with its offset {end}");

    // A committed message keeps its payload in an earlier entry.
    let handle = node.half("kept");
    fill(6);
    let end = node.send_message("last", Delivery::Now).offset.unwrap().0 + 1;
    assert_eq!(node.end(handle, Resolution::Commit), Ok(()));
    assert_first(end, "kept");
    delete_before(Some(Offset(end)));
    wait_cleaned(&node, 12, 1..1_000);
    assert_first(end, "kept");
}

#[scenario]
fn thousand_delayed_messages_per_second_are_on_time() {
    let node = Node::start_with_topic(&[]);
    let begin = after(3_000).0;
    let count = 2_000;
    for chunk in (0..count).collect::<Vec<i64>>().chunks(200) {
        let delayed = |number: &i64| {
            let time = begin + number;
            (time.to_string(), Delivery::At(duolog_types::TimestampMs(time)))
        };
        node.send_all(chunk.iter().map(delayed).collect());
    }
    let mut late_ms = Vec::new();
    while late_ms.len() < count as usize {
        assert!(now().0 < begin + 30_000, "{} came", late_ms.len());
        let records = node.fetch(late_ms.len() as i64, 1_000);
        let seen_at = now().0;
        late_ms.extend(records.iter().map(|record| seen_at - value(record).parse::<i64>().unwrap()));
    }
    late_ms.sort_unstable();
    let (earliest, latest) = (late_ms[0], late_ms[late_ms.len() - 1]);
    assert!(0 <= earliest && latest <= 20, "{earliest} to {latest} ms late");
}
