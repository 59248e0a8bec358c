//! A member of a topic's consumer group: receives, records and acknowledges messages. Under load it withholds some
//! acknowledgements to cause redeliveries.
//!
//! The first member receives from any partition. The others poll partition by partition and retry a lost request with
//! the same attempt id.

use std::time::Duration;

use duolog_broker::api::messages::{Consumer, DeliveredMessage, Filter, ReceiptHandle, Receive};
use duolog_broker::api::{GroupId, TopicRef};
use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Kind, MessageEvent, MessagePosition, Outcome, SUBSCRIBED_TAG};
use duolog_checker::ledger::Obligation;
use duolog_simulator::Random;
use tokio::time::{Instant, sleep};

use super::{digest, ms, spot};
use crate::cluster::{Failure, PAUSE, value_of};
use crate::workload::{Clients, Phase};

const BATCH: u32 = 16;
const POLL_MS: u64 = 200;
const INVISIBLE: Duration = Duration::from_millis(2_000);
const INVISIBLE_LETTER: Duration = Duration::from_millis(1_000);
const ATTEMPTS_MAX: u32 = 16;
/// Deliveries before a message of the letters topic becomes a dead letter.
const LETTER_ATTEMPTS_MAX: u32 = 3;
const WITHHELD_PERCENT: u64 = 5;
/// Nothing is withheld after this many deliveries, so that only the letters topic has dead letters.
const WITHHELD_ATTEMPTS_MAX: u32 = 3;
const ACKS_MAX: u32 = 4;

/// The percentage of withheld messages that are acknowledged after their invisible time.
const LATE_PERCENT: u64 = 50;
const LATE_BY: Duration = Duration::from_millis(500);
/// The percentage of messages whose invisible time is changed before the acknowledgement.
const MOVED_PERCENT: u64 = 8;
const MOVED_TO: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_millis(1_200), Duration::from_millis(4_000)];

/// Longer than any invisible time.
const SILENCE: Duration = Duration::from_millis(5_500);

/// A delivered message that is to be acknowledged.
#[derive(Clone, Copy)]
struct Held {
    spot: MessagePosition,
    value: Value,
    receipt: ReceiptHandle,
}

struct Member {
    clients: Clients,
    topic: u16,
    /// Unique in the run.
    reader: u32,
    consumer: Consumer,
    node: usize,
    /// Deliveries to acknowledge late, when another member may already have them.
    late: Vec<(Instant, Held)>,
}

pub async fn run(clients: Clients, topic: u16, number: u32, mut random: Random) {
    let is_push = number > 0;
    let (group, partitions) = {
        let of_topic = clients.message_topic(topic);
        (GroupId(of_topic.group.clone()), of_topic.partition_count)
    };
    let reader = 10 * u32::from(topic) + number;
    let consumer = Consumer { group, client_id: format!("consumer-{reader}") };
    let node = random.below(clients.cluster.nodes.len() as u64) as usize;
    let mut member = Member { clients, topic, reader, consumer, node, late: Vec::new() };
    let (mut partition, mut attempt_id) = (0, None);
    let mut tries = 0;
    while member.clients.phase.get() != Phase::Over {
        if is_push && attempt_id.is_none() {
            partition = (partition + 1) % partitions;
            attempt_id = Some(format!("attempt-{reader}-{}", member.clients.number()));
            tries = 0;
        }
        let assigned = is_push.then_some(partition);
        match member.receive(assigned, attempt_id.clone()).await {
            Ok(held) => {
                attempt_id = None;
                if !is_push {
                    member.node = member.clients.cluster.after(member.node);
                }
                let mut held = member.move_some(held).await;
                let late = member.late.extract_if(.., |(at, _)| *at <= Instant::now());
                held.extend(late.map(|(_, held)| held));
                member.acknowledge(held).await;
            }
            Err(_) => {
                tries += 1;
                // The partition has no leader for now. Try the others.
                if tries > 2 * member.clients.cluster.nodes.len() {
                    attempt_id = None;
                }
                member.node = member.clients.cluster.after(member.node);
                sleep(PAUSE).await;
            }
        }
    }
}

impl Member {
    /// Receives messages and returns those to acknowledge.
    async fn receive(&mut self, partition: Option<i32>, attempt_id: Option<String>) -> Result<Vec<Held>, Failure> {
        let Self { clients, topic, reader, late, .. } = self;
        let of_topic = clients.message_topic(*topic);
        let is_letters = of_topic.kind == Kind::Letters;
        let invisible_ms = ms(if is_letters { INVISIBLE_LETTER } else { INVISIBLE });
        let request = Receive {
            consumer: self.consumer.clone(),
            topic: TopicRef::Name(of_topic.name.clone()),
            partition,
            count_max: BATCH,
            filter: filter_of(of_topic.kind),
            invisible_ms,
            auto_renew: false,
            connection: None,
            attempt_id,
            attempts_max: if is_letters { LETTER_ATTEMPTS_MAX } else { ATTEMPTS_MAX },
            wait_max: Duration::from_millis(POLL_MS),
        };
        let (start_ms, call) = (clients.recorder.now_ms(), clients.number());
        let delivered =
            clients.cluster.attempt(self.node, |broker| async move { broker.pop().receive(request).await }).await?;
        let mut held = Vec::new();
        for DeliveredMessage { partition, record, attempt, receipt, .. } in delivered {
            let (spot, value) = (spot(*topic, partition.partition, record.offset.0), value_of(&record));
            clients.ledger.delivered();
            clients.record(MessageEvent::Delivered {
                start_ms,
                time_ms: clients.recorder.now_ms(),
                reader: *reader,
                call,
                spot,
                value,
                attempt: attempt as i32,
                receipt: digest(&receipt),
                invisible_ms: clients.at_least_ms(invisible_ms),
            });
            let is_doomed = is_letters && decisions::is_doomed(value);
            let is_withheld = clients.phase.get() == Phase::Load
                && attempt <= WITHHELD_ATTEMPTS_MAX
                && decisions::percent(value, &format!("withhold {attempt}")) < WITHHELD_PERCENT;
            let of_message = Held { spot, value, receipt };
            if is_doomed {
                continue;
            }
            if !is_withheld {
                held.push(of_message);
            } else if decisions::percent(value, "too late") < LATE_PERCENT {
                late.push((Instant::now() + INVISIBLE + LATE_BY, of_message));
            }
        }
        Ok(held)
    }

    /// Changes the invisible time of some messages. Returns those to acknowledge, with their current receipt handles.
    async fn move_some(&self, held: Vec<Held>) -> Vec<Held> {
        let mut left = Vec::new();
        for held in held {
            let number = self.clients.number();
            if self.clients.phase.get() != Phase::Load || number % 100 >= MOVED_PERCENT {
                left.push(held);
            } else if let Some(receipt) = self.change(&held, MOVED_TO[number as usize % MOVED_TO.len()]).await {
                // Every second message is not acknowledged, so that it is redelivered.
                left.extend(number.is_multiple_of(2).then_some(Held { receipt, ..held }));
            }
        }
        left
    }

    /// Returns the new receipt handle, or `None` if the valid handle is unknown.
    async fn change(&self, held: &Held, invisible: Duration) -> Option<ReceiptHandle> {
        let (consumer, recorder, receipt) = (self.consumer.clone(), self.clients.recorder.clone(), held.receipt);
        let start_ms = recorder.now_ms();
        let response = self.clients.cluster.attempt(self.node, move |broker| async move {
            broker.pop().change_invisible(consumer, receipt, ms(invisible)).await
        });
        let response = response.await;
        let outcome = match &response {
            Ok(_) => Outcome::Ok,
            Err(Failure::Final(error)) => Outcome::Rejected(error.to_string()),
            Err(failure) => Outcome::Open(format!("{failure:?}")),
        };
        let next = response.ok();
        self.clients.record(MessageEvent::Moved {
            start_ms,
            time_ms: recorder.now_ms(),
            spot: held.spot,
            receipt: digest(&receipt),
            invisible_ms: self.clients.at_least_ms(ms(invisible)),
            outcome,
            next: next.as_ref().map(digest),
        });
        next
    }

    async fn acknowledge(&mut self, mut held: Vec<Held>) {
        for attempt in 0..ACKS_MAX {
            if held.is_empty() {
                return;
            }
            let receipts: Vec<ReceiptHandle> = held.iter().map(|held| held.receipt).collect();
            let (consumer, recorder) = (self.consumer.clone(), self.clients.recorder.clone());
            let start_ms = recorder.now_ms();
            let response = self
                .clients
                .cluster
                .attempt(self.node, |broker| async move { Ok(broker.pop().acknowledge(consumer, receipts).await) });
            let response = response.await;
            let time_ms = recorder.now_ms();
            let mut open = Vec::new();
            for (at, held) in held.into_iter().enumerate() {
                let outcome = match &response {
                    Ok(results) => match &results[at] {
                        Ok(()) => Outcome::Ok,
                        // An earlier attempt may have consumed the receipt handle.
                        Err(duolog_broker::BrokerError::InvalidReceipt(text)) if attempt == 0 => {
                            Outcome::Rejected(text.clone())
                        }
                        Err(error) => Outcome::Open(error.to_string()),
                    },
                    Err(failure) => Outcome::Open(format!("{failure:?}")),
                };
                let is_known = !matches!(outcome, Outcome::Open(_));
                if outcome == Outcome::Ok {
                    self.clients.ledger.pay(Obligation::Message, held.value);
                }
                let (spot, receipt) = (held.spot, digest(&held.receipt));
                self.clients.record(MessageEvent::AckSent { start_ms, time_ms, spot, receipt, outcome });
                if !is_known {
                    open.push(held);
                }
            }
            held = open;
            if !held.is_empty() {
                self.node = self.clients.cluster.after(self.node);
                sleep(PAUSE).await;
            }
        }
        // The outcome is still unknown. If the acknowledgement failed, the message is redelivered.
        for held in held {
            self.clients.ledger.pay(Obligation::Message, held.value);
        }
    }
}

fn filter_of(kind: Kind) -> Filter {
    match kind {
        Kind::Filtered => Filter::Tags(vec![SUBSCRIBED_TAG.to_owned()]),
        _ => Filter::All,
    }
}

impl Clients {
    /// The minimum actual invisible time. Two nodes with different clock errors may start and end it.
    fn at_least_ms(&self, invisible_ms: u64) -> u64 {
        invisible_ms.saturating_sub(2 * ms(self.skew))
    }

    /// No redelivery follows this much idle time.
    pub(super) fn silence(&self) -> Duration {
        SILENCE + 2 * self.skew
    }
}
