//! Producers of delayed messages. Some messages are recalled, most of them before they are due.

use std::time::Duration;

use duolog_broker::api::messages::{DeferredHandle, Delivery};
use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, MessageEvent, Outcome};
use duolog_checker::ledger::Obligation;
use duolog_simulator::Random;
use duolog_types::TimestampMs;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::send::{Attempt, Letter, send};
use super::{PARTITIONS, pace};
use crate::cluster::{Failure, PAUSE};
use crate::workload::{Clients, Phase, wall_now};

const PRODUCERS_PER_TOPIC: u32 = 2;
const PER_SECOND: u64 = 5;
const DELAY_MS_MIN: u64 = 300;
const DELAY_MS_PER_PERCENT: u64 = 40;
const RECALLED_PERCENT: u64 = 25;
/// The percentage of recalls that are sent when the message is due.
const LATE_PERCENT: u64 = 25;
/// The maximum attempts for a recall with an unknown outcome.
const RECALLS_MAX: u32 = 8;
/// The maximum attempts for a send.
const SENDS_MAX: u32 = 3;

pub fn spawn(clients: &Clients, topic: u16, random: &mut Random) -> Vec<JoinHandle<()>> {
    let produce = |number| produce(clients.clone(), topic, 40_000 + u32::from(topic) * 10 + number, random.fork());
    (0..PRODUCERS_PER_TOPIC).map(produce).map(|work| clients.spawn_producer(work)).collect()
}

async fn produce(clients: Clients, topic: u16, producer: u32, mut random: Random) {
    let (mut node, mut sequence) = (0, 0);
    while clients.phase.get() == Phase::Load {
        pace(&clients, &mut random, PER_SECOND).await;
        let value = Value::Sent { producer, sequence };
        sequence += 1;
        let delay = Duration::from_millis(DELAY_MS_MIN + DELAY_MS_PER_PERCENT * decisions::percent(value, "delay"));
        let due_ms = clients.due_ms(delay);
        let at = TimestampMs(wall_now().0 + i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
        let form = Form::Delayed { due_ms };
        let partition = random.below(PARTITIONS as u64) as i32;
        let letter = Letter { topic, partition, value, form, delivery: Delivery::At(at) };
        for _ in 0..SENDS_MAX {
            match send(&clients, &mut node, &letter).await {
                Attempt::Acked(sent) => {
                    clients.owe(Obligation::Message, value);
                    // A message that is already due has no recall handle.
                    if let Some(handle) = sent.handle.filter(|_| decisions::percent(value, "recall") < RECALLED_PERCENT)
                    {
                        let is_late = decisions::percent(value, "late") < LATE_PERCENT;
                        let part = if is_late { 100 } else { decisions::percent(value, "when") as u32 };
                        let work = recall(clients.clone(), topic, value, handle, delay * part / 100, node);
                        drop(clients.spawn_producer(work));
                    }
                    break;
                }
                Attempt::Rejected { is_elsewhere: true } => {}
                Attempt::Rejected { .. } | Attempt::Open => break,
            }
        }
    }
}

async fn recall(clients: Clients, topic: u16, value: Value, handle: DeferredHandle, after: Duration, mut node: usize) {
    sleep(after).await;
    let mut is_first = true;
    for _ in 0..RECALLS_MAX {
        let start_ms = clients.recorder.now_ms();
        let response =
            clients.cluster.attempt(node, move |broker| async move { broker.deferred().recall(handle).await }).await;
        let outcome = match response {
            Ok(()) => Outcome::Ok,
            // A message can be recalled only once, and an earlier attempt may have succeeded.
            Err(Failure::Final(error)) if is_first => Outcome::Rejected(error.to_string()),
            Err(Failure::Final(error)) => Outcome::Open(error.to_string()),
            Err(Failure::Rejected) => {
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
                continue;
            }
            Err(Failure::Unknown(error)) => {
                is_first = false;
                let outcome = Outcome::Open(error);
                // The message may have been recalled, so do not wait for it.
                clients.ledger.pay(Obligation::Message, value);
                let time_ms = clients.recorder.now_ms();
                clients.record(MessageEvent::Recalled { start_ms, time_ms, topic, value, outcome });
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
                continue;
            }
        };
        if !matches!(outcome, Outcome::Rejected(_)) {
            clients.ledger.pay(Obligation::Message, value);
        }
        let time_ms = clients.recorder.now_ms();
        clients.record(MessageEvent::Recalled { start_ms, time_ms, topic, value, outcome });
        return;
    }
}

impl Clients {
    /// The earliest allowed delivery time on the history's clock. It allows for skew, because the clocks of a quorum
    /// may be wrong.
    fn due_ms(&self, delay: Duration) -> u64 {
        (self.recorder.now_ms() + super::ms(delay)).saturating_sub(super::ms(self.skew))
    }
}
