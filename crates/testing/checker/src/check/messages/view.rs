//! The RocketMQ events of a history, indexed for the checkers.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::messages::{End, Form, MessageEvent, MessagePosition, MessageTopic, Outcome};
use crate::history::remoting::RemotingEvent;
use crate::history::{Event, History, Run, Subject, Value};

/// The broker and the history round to milliseconds on different clocks.
pub const ROUNDING_MS: u64 = 2;
/// A guest sets its clock at each boot, from a hardware clock with whole seconds.
const GUEST_CLOCK_ERROR_MS: u64 = 1_000;

pub struct MessageView<'a> {
    pub run: &'a Run,
    pub topics: &'a [MessageTopic],
    /// All send attempts, by value.
    pub sends: BTreeMap<Value, Sends<'a>>,
    /// In recording order.
    pub deliveries: Vec<Delivery>,
    /// Indexes into `deliveries`.
    pub deliveries_at: BTreeMap<MessagePosition, Vec<usize>>,
    pub ack_attempts: BTreeMap<MessagePosition, Vec<AckAttempt<'a>>>,
    /// In recording order.
    pub moves: BTreeMap<MessagePosition, Vec<Move<'a>>>,
    pub ends: BTreeMap<Value, Vec<Ended<'a>>>,
    pub recalls: BTreeMap<Value, Vec<Recall<'a>>>,
    /// The records that the Kafka reader received during the run.
    pub reads: Vec<Read>,
    /// The events of remoting consumers, in recording order.
    pub remoting: Vec<&'a RemotingEvent>,
    /// The messages that remoting consumers received.
    pub pulls: BTreeMap<MessagePosition, Vec<Read>>,
    /// The messages that each member of a topic's broadcasting group received.
    pub copies: BTreeMap<(u16, u32), Vec<(MessagePosition, Value)>>,
    /// The records of the final read.
    pub finals: BTreeMap<MessagePosition, Value>,
    /// The positions of each value in the final read.
    pub spots: BTreeMap<Value, Vec<MessagePosition>>,
    /// Topics whose final read is complete.
    pub whole: BTreeSet<u16>,
    /// The value of each dead letter, by its reported origin.
    pub dead_letters: BTreeMap<MessagePosition, Value>,
    /// (duration of the drain phase, outstanding items at its end).
    pub drained: Option<(u64, u64)>,
}

pub struct Sends<'a> {
    pub topic: u16,
    pub form: Form,
    pub attempts: Vec<Attempt<'a>>,
}

pub struct Attempt<'a> {
    pub start_ms: u64,
    pub time_ms: u64,
    pub outcome: &'a Outcome,
    pub offset: Option<i64>,
}

#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    pub start_ms: u64,
    pub time_ms: u64,
    pub call: u64,
    pub spot: MessagePosition,
    pub value: Value,
    pub attempt: i32,
    pub receipt: u64,
    pub invisible_ms: u64,
}

pub struct AckAttempt<'a> {
    pub receipt: u64,
    pub start_ms: u64,
    pub time_ms: u64,
    pub outcome: &'a Outcome,
}

pub struct Move<'a> {
    pub start_ms: u64,
    pub receipt: u64,
    pub invisible_ms: u64,
    pub outcome: &'a Outcome,
    pub next: Option<u64>,
}

pub struct Ended<'a> {
    pub start_ms: u64,
    pub transaction: u64,
    pub end: End,
    pub checked: bool,
    pub outcome: &'a Outcome,
}

pub struct Recall<'a> {
    pub time_ms: u64,
    pub outcome: &'a Outcome,
}

#[derive(Debug, Clone, Copy)]
pub struct Read {
    pub time_ms: u64,
    pub spot: MessagePosition,
    pub value: Value,
}

impl Sends<'_> {
    pub fn acked_ms(&self) -> Option<u64> {
        self.attempts.iter().find(|attempt| *attempt.outcome == Outcome::Ok).map(|attempt| attempt.time_ms)
    }

    /// Whether the broker may have stored the message.
    pub fn may_exist(&self) -> bool {
        self.attempts.iter().any(|attempt| !matches!(attempt.outcome, Outcome::Rejected(_)))
    }

    pub fn is_open(&self) -> bool {
        self.attempts.iter().any(|attempt| matches!(attempt.outcome, Outcome::Open(_)))
    }
}

impl<'a> MessageView<'a> {
    pub fn new(history: &'a History) -> MessageView<'a> {
        let mut view = MessageView {
            run: &history.run,
            topics: &history.message_topics,
            sends: BTreeMap::new(),
            deliveries: Vec::new(),
            deliveries_at: BTreeMap::new(),
            ack_attempts: BTreeMap::new(),
            moves: BTreeMap::new(),
            ends: BTreeMap::new(),
            recalls: BTreeMap::new(),
            reads: Vec::new(),
            remoting: Vec::new(),
            pulls: BTreeMap::new(),
            copies: BTreeMap::new(),
            finals: BTreeMap::new(),
            spots: BTreeMap::new(),
            whole: (0..history.message_topics.len() as u16).collect(),
            dead_letters: BTreeMap::new(),
            drained: None,
        };
        let mut ends_read = BTreeMap::new();
        for event in &history.events {
            if let Event::Message(event) = event {
                view.take(event, &mut ends_read);
            }
        }
        view.whole.retain(|topic| {
            let partitions = 0..history.message_topics[usize::from(*topic)].partition_count;
            partitions.into_iter().all(|partition| ends_read.get(&(*topic, partition)) == Some(&true))
        });
        view
    }

    /// How early a deadline in cluster time may pass on the history's clock.
    pub fn clock_error_ms(&self) -> u64 {
        if self.run.subject == Subject::Emulated { GUEST_CLOCK_ERROR_MS } else { ROUNDING_MS }
    }

    /// Whether the message has an acknowledgement that was not rejected.
    pub fn may_be_acked(&self, spot: MessagePosition) -> bool {
        self.ack_attempts_at(spot).iter().any(|ack_attempt| !matches!(ack_attempt.outcome, Outcome::Rejected(_)))
    }

    pub fn ack_attempts_at(&self, spot: MessagePosition) -> &[AckAttempt<'a>] {
        self.ack_attempts.get(&spot).map_or(&[], Vec::as_slice)
    }

    /// Every message that a RocketMQ or Kafka consumer received, with the time and the kind of consumer.
    pub fn given(&self) -> impl Iterator<Item = (u64, MessagePosition, Value, &'static str)> + '_ {
        let deliveries =
            self.deliveries.iter().map(|given| (given.time_ms, given.spot, given.value, "a RocketMQ consumer"));
        let reads = self.reads.iter().map(|read| (read.time_ms, read.spot, read.value, "a Kafka reader"));
        let pulls =
            self.pulls.values().flatten().map(|pull| (pull.time_ms, pull.spot, pull.value, "a remoting consumer"));
        deliveries.chain(reads).chain(pulls)
    }

    fn take(&mut self, event: &'a MessageEvent, ends_read: &mut BTreeMap<(u16, i32), bool>) {
        match *event {
            MessageEvent::Sent { start_ms, time_ms, topic, value, form, ref outcome, offset } => {
                let sends = self.sends.entry(value).or_insert(Sends { topic, form, attempts: Vec::new() });
                sends.attempts.push(Attempt { start_ms, time_ms, outcome, offset });
            }
            MessageEvent::Delivered {
                start_ms, time_ms, call, spot, value, attempt, receipt, invisible_ms, ..
            } => {
                self.deliveries_at.entry(spot).or_default().push(self.deliveries.len());
                self.deliveries.push(Delivery { start_ms, time_ms, call, spot, value, attempt, receipt, invisible_ms });
            }
            MessageEvent::AckSent { start_ms, time_ms, spot, receipt, ref outcome } => {
                self.ack_attempts.entry(spot).or_default().push(AckAttempt { receipt, start_ms, time_ms, outcome });
            }
            MessageEvent::Moved { start_ms, spot, receipt, invisible_ms, ref outcome, next, .. } => {
                let moved = Move { start_ms, receipt, invisible_ms, outcome, next };
                self.moves.entry(spot).or_default().push(moved);
            }
            MessageEvent::Ended { start_ms, value, transaction, end, checked, ref outcome, .. } => {
                let ended = Ended { start_ms, transaction, end, checked, outcome };
                self.ends.entry(value).or_default().push(ended);
            }
            MessageEvent::Recalled { time_ms, value, ref outcome, .. } => {
                self.recalls.entry(value).or_default().push(Recall { time_ms, outcome });
            }
            MessageEvent::Read { time_ms, spot, value } => self.reads.push(Read { time_ms, spot, value }),
            MessageEvent::Copied { member, spot, value, .. } => {
                self.copies.entry((spot.topic, member)).or_default().push((spot, value));
            }
            MessageEvent::FinalRecord { spot, value } => {
                self.finals.insert(spot, value);
                self.spots.entry(value).or_default().push(spot);
            }
            MessageEvent::FinalEnd { topic, partition, read_all, .. } => {
                ends_read.insert((topic, partition), read_all);
            }
            MessageEvent::DeadLetter { origin, value } => drop(self.dead_letters.insert(origin, value)),
            MessageEvent::WrongResponse { .. } => {}
            MessageEvent::Drained { waited_ms, owed } => self.drained = Some((waited_ms, owed)),
            MessageEvent::Remoting(ref event) => {
                if let RemotingEvent::Pulled { time_ms, spot, value, .. } = *event {
                    self.pulls.entry(spot).or_default().push(Read { time_ms, spot, value });
                }
                self.remoting.push(event);
            }
        }
    }
}
