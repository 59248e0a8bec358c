//! The rule of the cut: a backup that holds an offset commit, a pop or share acknowledgement, or a verdict also holds every
//! `sync/sync` write that was acknowledged before that request was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Contents;
use crate::history::check_back::{CheckBackEvent, prepared_value};
use crate::history::messages::{Form, Kind, MessageEvent, MessagePosition, Outcome};
use crate::history::shares::{Acknowledgement, DELIVERIES_MAX, ShareEvent, ShareRecord};
use crate::history::transactions::TransactionEvent;
use crate::history::{Event, History, PartitionKey, Restored, Sync, Value};

/// How far the cluster's clock may be ahead of the history's.
const CLOCK_MARGIN_MS: u64 = 5_000;

/// A request whose effect is in the backup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Backup,
    Commit(PartitionKey),
    Pop(MessagePosition),
    Share(i32, i64),
    Transaction(u64),
    Verdict(Value),
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "it was taken",
            Self::Commit(_) => "it holds an offset commit that was sent",
            Self::Pop(_) => "it holds a pop acknowledgement that was sent",
            Self::Share(..) => "it holds a share acknowledgement that was sent",
            Self::Transaction(_) => "it holds a transaction commit that was sent",
            Self::Verdict(_) => "it holds a verdict that was sent",
        })
    }
}

struct Backup<'a> {
    history: &'a History,
    restored: &'a Restored,
    held: &'a Contents,
    records: BTreeSet<Value>,
    messages: BTreeSet<(u16, Value)>,
}

/// Returns the number of writes that the backup must hold, and describes those that it lacks.
pub(super) fn check(history: &History, restored: &Restored, held: &Contents) -> (usize, Option<String>) {
    let records = held.records.values().flatten().map(|(_, value)| *value).collect();
    let messages = held.messages.iter().map(|(spot, value)| (spot.topic, *value)).collect();
    let backup = Backup { history, restored, held, records, messages };
    let mut first_sent = BTreeMap::from([(Request::Backup, restored.taken_ms.saturating_sub(CLOCK_MARGIN_MS))]);
    // Any attempt may be the one that took effect.
    for (request, sent_ms) in history.events.iter().filter_map(|event| backup.held_request(event)) {
        first_sent.entry(request).and_modify(|first| *first = sent_ms.min(*first)).or_insert(sent_ms);
    }
    let (request, cut_ms) = first_sent.into_iter().max_by_key(|(_, sent_ms)| *sent_ms).expect("it has the backup");
    let writes = history.events.iter().filter_map(|event| backup.durable_write(event));
    let required: Vec<_> = writes.filter(|write| write.acked_ms < cut_ms).collect();
    let missing: Vec<_> = required.iter().filter(|write| !write.is_held).collect();
    let problem = missing.first().map(|Write { what, acked_ms, .. }| {
        format!("{request} at {cut_ms} ms or later, but it lacks {} earlier writes, such as {what} that was acknowledged at {acked_ms} ms", missing.len())
    });
    (required.len(), problem)
}

struct Write {
    what: &'static str,
    acked_ms: u64,
    is_held: bool,
}

impl Backup<'_> {
    /// The request of an event and the earliest time at which it was sent, if the backup holds its effect.
    fn held_request(&self, event: &Event) -> Option<(Request, u64)> {
        let Self { restored, held, .. } = self;
        let (request, sent_ms, is_held) = match *event {
            // In the other modes, the broker may have lowered an earlier commit to this offset.
            Event::CommitAcked { start_ms, partition_key, offset, .. }
            | Event::CommitUnknown { start_ms, partition_key, offset, .. }
                if self.is_durable(partition_key) =>
            {
                (Request::Commit(partition_key), start_ms, held.committed.get(&partition_key) == Some(&offset))
            }
            // In the other kinds of topic, dead letters and filters also advance the offset.
            Event::Message(MessageEvent::AckSent { start_ms, spot, .. })
                if matches!(self.durable_kind(spot.topic), Some(Kind::Normal | Kind::Fifo)) =>
            {
                let is_past = |next: &MessagePosition| (MessagePosition { offset: 0, ..*next }..*next).contains(&spot);
                (Request::Pop(spot), start_ms, restored.pop_offsets.iter().any(is_past))
            }
            // The restored cluster archives a record that was in its last delivery.
            Event::Share(ShareEvent::Delivered(ref delivery))
                if delivery.acknowledgement == Some(Acknowledgement::Accept) && delivery.count < DELIVERIES_MAX =>
            {
                let ShareRecord { partition, offset, .. } = delivery.record;
                let is_past = held.share_starts.get(&partition).is_some_and(|start| offset < *start);
                (Request::Share(partition, offset), delivery.acquired_ms, is_past)
            }
            Event::Transaction(TransactionEvent::Committing { time_ms, transaction }) => {
                (Request::Transaction(transaction), time_ms, held.transactions.contains_key(&transaction))
            }
            Event::Message(MessageEvent::Ended { start_ms, topic, value, .. }) => {
                (Request::Verdict(value), start_ms, self.messages.contains(&(topic, value)))
            }
            Event::CheckBack(CheckBackEvent::Decided { time_ms, id, .. }) => {
                (Request::Verdict(prepared_value(id)), time_ms, held.published.contains(&prepared_value(id)))
            }
            _ => return None,
        };
        is_held.then_some((request, sent_ms))
    }

    fn durable_write(&self, event: &Event) -> Option<Write> {
        let (what, acked_ms, is_held) = match *event {
            Event::Acked { time_ms, partition_key, value, .. } if self.is_durable(partition_key) => {
                ("a record", time_ms, self.records.contains(&value))
            }
            Event::Message(MessageEvent::Sent {
                time_ms,
                topic,
                value,
                form: Form::Plain | Form::Ordered { .. } | Form::Doomed,
                outcome: Outcome::Ok,
                ..
            }) if self.durable_kind(topic).is_some() => ("a message", time_ms, self.messages.contains(&(topic, value))),
            Event::Transaction(TransactionEvent::Committed { time_ms, transaction }) => {
                ("a transaction", time_ms, self.held.transactions.contains_key(&transaction))
            }
            Event::CommitAcked { time_ms, partition_key, .. } if self.is_durable(partition_key) => {
                ("an offset commit", time_ms, self.held.committed.contains_key(&partition_key))
            }
            _ => return None,
        };
        Some(Write { what, acked_ms, is_held })
    }

    fn is_durable(&self, key: PartitionKey) -> bool {
        let topic = &self.history.topics[usize::from(key.topic)];
        (topic.replication, topic.flush) == (Sync::Sync, Sync::Sync)
    }

    fn durable_kind(&self, topic: u16) -> Option<Kind> {
        let topic = &self.history.message_topics[usize::from(topic)];
        ((topic.replication, topic.flush) == (Sync::Sync, Sync::Sync)).then_some(topic.kind)
    }
}
