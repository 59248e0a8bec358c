//! Producers of delayed messages. Some messages are recalled, most of them before they are due.

use std::sync::Arc;
use std::time::SystemTime;

use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, Kind, MessageEvent, Outcome};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::proto::RecallMessageRequest;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{Client, Failure, lacks_leader, outcome, perhaps_done};
use super::send::{Attempt, send};
use crate::codec;
use crate::context::{CALL_LIMIT, Context, PAUSE};
use crate::pace::Pace;

const PRODUCERS_PER_TOPIC: u32 = 7;
const PER_SECOND: u64 = 3;
/// The shortest delay, as a percentage of the invisible time. The longest has 100 more.
const DELAY_PERCENT_MIN: u64 = 20;
const RECALLED_PERCENT: u64 = 20;
/// The percentage of recalls that are sent when the message is due.
const LATE_PERCENT: u64 = 25;
/// The maximum attempts for a recall with an unknown outcome.
const RECALLS_MAX: u32 = 4;

/// A scheduled recall.
struct Recall {
    at: Instant,
    handle: String,
    value: Value,
}

pub fn spawn(context: &Arc<Context>, topic: u16, producers: &mut JoinSet<()>) {
    for i in 0..PRODUCERS_PER_TOPIC / context.setup.producers_divisor {
        let producer = 40_000 + u32::from(topic) * PRODUCERS_PER_TOPIC + i;
        // A recall takes as long as a send. On a slow cluster, one task could not keep up with several producers.
        let (recalls, requests) = mpsc::unbounded_channel();
        producers.spawn(produce(Arc::clone(context), topic, producer, recalls));
        producers.spawn(recall_all(Arc::clone(context), topic, producer, requests));
    }
}

async fn produce(context: Arc<Context>, topic: u16, producer: u32, recalls: mpsc::UnboundedSender<Recall>) {
    let mut client = Client::new(format!("producer-{producer}"), &context, producer as usize);
    let mut pace = Pace::new(&context, PER_SECOND);
    let mut sequence = 0;
    while pace.tick().await {
        let value = Value::Sent { producer, sequence };
        sequence += 1;
        let delay = context.setup.invisible * (DELAY_PERCENT_MIN + decisions::percent(value, "delay")) as u32 / 100;
        // Read the history's clock first, so that its due time is not later than the broker's.
        let (due_ms, now) = (context.now_ms() + delay.as_millis() as u64, Instant::now());
        // The clocks of a quorum may be ahead.
        let due_ms = due_ms.saturating_sub(context.setup.skew.as_millis() as u64);
        let mut message = codec::message(&context.topic(topic).name, value);
        let system = message.system_properties.get_or_insert_default();
        system.delivery_timestamp = Some(codec::timestamp(SystemTime::now() + delay));
        system.set_message_type(codec::kind_of(Kind::Delay));
        let sent = send(&context, &mut client, topic, value, Form::Delayed { due_ms }, message).await;
        if let Attempt::Acked(entry) = sent {
            context.ledger.owe(Obligation::Message, value);
            // A message that is already due has no recall handle.
            if decisions::percent(value, "recall") < RECALLED_PERCENT && !entry.recall_handle.is_empty() {
                let is_late = decisions::percent(value, "late") < LATE_PERCENT;
                let at = now + if is_late { delay } else { delay * decisions::percent(value, "when") as u32 / 100 };
                // The receiving task outlives this one.
                let _ = recalls.send(Recall { at, handle: entry.recall_handle, value });
            }
        }
    }
}

/// Runs until the producer has stopped and no recall is pending.
async fn recall_all(context: Arc<Context>, topic: u16, producer: u32, mut requests: mpsc::UnboundedReceiver<Recall>) {
    let mut client = Client::new(format!("recaller-{producer}"), &context, producer as usize + 1);
    let mut waiting: Vec<Recall> = Vec::new();
    loop {
        let next = waiting.iter().map(|recall| recall.at).min();
        let until = next.unwrap_or_else(|| Instant::now() + PAUSE);
        tokio::select! {
            more = requests.recv(), if !requests.is_closed() || !requests.is_empty() => waiting.extend(more),
            () = tokio::time::sleep_until(until) => {}
        }
        let now = Instant::now();
        for due in waiting.extract_if(.., |recall| recall.at <= now).collect::<Vec<_>>() {
            recall(&context, &mut client, topic, due).await;
        }
        if waiting.is_empty() && requests.is_closed() && requests.is_empty() {
            return;
        }
    }
}

async fn recall(context: &Context, client: &mut Client, topic: u16, Recall { handle, value, .. }: Recall) {
    let mut is_first = true;
    for _ in 0..RECALLS_MAX {
        let request = RecallMessageRequest {
            topic: Some(codec::resource(&context.topic(topic).name)),
            recall_handle: handle.clone(),
        };
        let start_ms = context.now_ms();
        let response =
            client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.recall_message(request).await });
        let attempt_outcome = match response.await {
            Ok(response) if lacks_leader(response.status.as_ref()) => {
                client.fail_over().await;
                continue;
            }
            Ok(response) => outcome(response.status.as_ref()),
            Err(Failure::Lost(error)) => Outcome::Open(error),
            Err(Failure::NotSent) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let is_known = !matches!(attempt_outcome, Outcome::Open(_));
        // A message can be recalled only once.
        let outcome = if is_first { attempt_outcome } else { perhaps_done(attempt_outcome) };
        if !matches!(outcome, Outcome::Rejected(_)) {
            context.ledger.pay(Obligation::Message, value);
        }
        context.record(MessageEvent::Recalled { start_ms, time_ms: context.now_ms(), topic, value, outcome });
        if is_known {
            return;
        }
        is_first = false;
        client.fail_over().await;
    }
}
