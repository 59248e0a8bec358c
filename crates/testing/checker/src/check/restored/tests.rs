//! Each test changes a consistent backup of the clean history. Its records were acknowledged before 4,000 ms.

use super::*;
use crate::check::fixture::{SYNC, clean};
use crate::history::check_back::prepared_value;
use crate::history::messages::{End, Outcome};
use crate::history::shares::{Acknowledgement, Delivery, ShareRecord};
use crate::history::{BucketCounts, Restored, Sync};

const KEY: PartitionKey = PartitionKey { topic: SYNC, partition: 0 };
const SPOT: MessagePosition = MessagePosition { topic: 0, partition: 0, offset: 0 };
const VALUE: Value = Value::Sent { producer: 99, sequence: 0 };

fn findings(change: impl FnOnce(&mut History, &mut Restored)) -> Findings {
    let mut history = clean();
    history.topics[usize::from(SYNC)].flush = Sync::Sync;
    let topic = &mut history.message_topics[0];
    (topic.kind, topic.replication, topic.flush) = (Kind::Normal, Sync::Sync, Sync::Sync);
    history.events.retain(|event| !matches!(event, Event::Message(_)));
    let mut events = history.events.clone();
    events.retain(|event| {
        matches!(event, Event::FinalRecord { offset: ..250, .. } | Event::FinalEnd { .. } | Event::CommittedRead { .. })
    });
    let mut restored = Restored { backup: "b".into(), taken_ms: 4_000, events, pop_offsets: Vec::new() };
    change(&mut history, &mut restored);
    history.events.push(Event::Restored(Box::new(restored)));
    let mut findings = Findings {
        bucket: Some(BucketCounts { tiered_records: None, read_bytes: 0, verified_backups: 1 }),
        ..Findings::default()
    };
    check(&View::new(&history), &mut findings);
    findings
}

#[track_caller]
fn finds(text: &str, change: impl FnOnce(&mut History, &mut Restored)) {
    let violations = findings(change).violations;
    assert!(violations.iter().any(|violation| violation.text.contains(text)), "{violations:?}");
}

fn posting(amount: i64) -> Event {
    let posting = Some(Posting { transaction: 1, worker: 0, input: Some(0), account: KEY, amount });
    Event::Transaction(TransactionEvent::Read { time_ms: 0, reader: Reader::Final, account: KEY, offset: 0, posting })
}

#[test]
fn consistent_backup_passes_although_its_commit_was_repeated_later() {
    let found = findings(|history, _| {
        history.events.push(Event::CommitAcked { start_ms: 6_000, time_ms: 6_001, partition_key: KEY, offset: 100 })
    });
    assert_eq!(found.violations, []);
    assert_eq!(
        found.restored,
        [RestoredCounts { backup: "b".into(), under_faults: true, records: 1_000, required: 500 }]
    );
}

#[test]
fn long_run_needs_a_backup_from_the_time_of_the_faults() {
    for (taken_ms, reasons) in [(1_000, 1), (4_000, 0)] {
        let found = findings(|history, backup| (history.run.load_end_ms, backup.taken_ms) = (300_000, taken_ms));
        assert_eq!(found.inconclusive.len(), reasons);
    }
}

#[test]
fn gaps_foreign_records_and_unreadable_partitions_are_found() {
    finds("not a prefix", |_, backup| drop(backup.events.remove(4)));
    finds("not a prefix", |_, backup| {
        backup.events.push(Event::Message(MessageEvent::FinalRecord { spot: SPOT, value: VALUE }))
    });
    finds("cannot be read", |_, backup| backup.events.retain(|event| !matches!(event, Event::FinalEnd { .. })));
}

#[test]
fn parts_of_transactions_are_found() {
    let offset = Event::Transaction(TransactionEvent::FinalOffset { worker: 0, offset: 1 });
    for (text, part) in [("is incomplete", posting(1)), ("offset of worker 0", offset.clone())] {
        finds(text, |history, backup| {
            history.events.extend([posting(1), posting(-1), offset.clone()]);
            backup.events.push(part);
        });
    }
}

#[test]
fn every_kind_of_request_requires_the_earlier_writes() {
    let (start_ms, time_ms, end, value) = (4_001, 4_001, End::Commit, VALUE);
    finds("it was taken", |_, backup| backup.taken_ms = 9_001);
    finds("holds an offset commit", |_, backup| {
        backup.events.retain(|event| !matches!(event, Event::FinalRecord { offset: 249, .. }))
    });
    finds("pop acknowledgement", |history, backup| {
        history.events.push(Event::Message(MessageEvent::AckSent {
            start_ms,
            time_ms,
            spot: SPOT,
            receipt: 0,
            outcome: Outcome::Ok,
        }));
        backup.pop_offsets.push(MessagePosition { offset: 1, ..SPOT });
    });
    finds("share acknowledgement", |history, backup| {
        let mut delivery = Delivery::new(ShareRecord { partition: 0, offset: 0, value }, 1, None, 0..time_ms, 0);
        delivery.acknowledgement = Some(Acknowledgement::Accept);
        history.events.push(Event::Share(ShareEvent::Delivered(delivery.clone())));
        delivery.record.offset = 1;
        backup.events.push(Event::Share(ShareEvent::Delivered(delivery)));
    });
    let ended = MessageEvent::Ended {
        start_ms,
        time_ms,
        topic: 0,
        value,
        transaction: 0,
        end,
        checked: false,
        outcome: Outcome::Ok,
    };
    let published = CheckBackEvent::Read { time_ms, partition: 0, offset: 0, value: prepared_value(1) };
    for (text, request, effect) in [
        (
            "transaction commit",
            Event::Transaction(TransactionEvent::Committing { time_ms, transaction: 1 }),
            posting(1),
        ),
        ("verdict", Event::Message(ended), Event::Message(MessageEvent::FinalRecord { spot: SPOT, value })),
        ("verdict", Event::CheckBack(CheckBackEvent::Decided { time_ms, id: 1, end }), Event::CheckBack(published)),
    ] {
        finds(text, |history, backup| {
            history.events.push(request);
            backup.events.push(effect);
        });
    }
}
