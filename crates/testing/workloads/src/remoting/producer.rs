//! Synchronous sends to a chosen queue: ordered messages and half messages.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{End, Form, MessageEvent};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::testing::Frame;

use super::Queue;
use super::client::{Client, number, outcome};
use crate::codec;
use crate::context::Context;
use crate::pace::{EndRetries, Pace};

const END_TRANSACTION: i32 = 37;
/// The values of the field `commitOrRollback`.
const COMMIT: i32 = 8;
const ROLLBACK: i32 = 12;

const ORDERED_PER_SECOND: u64 = 4;
const HALVES_PER_SECOND: u64 = 1;

/// Each message is retried until it is acknowledged or the load ends, so the order is known.
pub async fn send_ordered(context: Arc<Context>, queue: Queue) {
    let mut client = Client::new(&context, &context.topic(queue.partition_key.topic).name, queue);
    let order = queue.partition_key.partition.cast_unsigned();
    let (mut pace, mut sequence) = (Pace::new(&context, ORDERED_PER_SECOND), 0);
    let (producer, may_lose) = (60_000 + queue.number, context.topic(queue.partition_key.topic).may_lose());
    while pace.tick().await {
        let value = Value::Sent { producer, sequence };
        if send(&context, &mut client, queue, value, Form::Ordered { order }).await.is_some() {
            if !may_lose {
                context.ledger.owe(Obligation::Message, value);
            }
            sequence += 1;
        }
    }
    // A message after the faults is not lost. The run waits for it, and thus for all that precede it in the queue.
    let (value, mut retries) = (Value::Sent { producer, sequence }, EndRetries::begin());
    while may_lose && retries.allow_attempt(&context) {
        if send(&context, &mut client, queue, value, Form::Ordered { order }).await.is_some() {
            context.ledger.owe(Obligation::Message, value);
            break;
        }
    }
}

/// Nobody responds to transaction checks, so a half message whose send failed must stay invisible.
pub async fn send_halves(context: Arc<Context>, queue: Queue) {
    let mut client = Client::new(&context, &context.topic(queue.partition_key.topic).name, queue);
    let (mut pace, mut sequence) = (Pace::new(&context, HALVES_PER_SECOND), 0);
    while pace.tick().await {
        let value = Value::Sent { producer: 61_000 + queue.number, sequence };
        sequence += 1;
        let (end, _) = decisions::decided(value);
        if let Some(response) = send(&context, &mut client, queue, value, Form::Half { end, checked: false }).await {
            context.ledger.owe(Obligation::End, value);
            finish(&context, &mut client, queue.partition_key.topic, value, end, &response).await;
        }
    }
}

/// One attempt. Returns the acknowledgement.
async fn send(context: &Context, client: &mut Client, queue: Queue, value: Value, form: Form) -> Option<Frame> {
    let (topic, is_half) = (queue.partition_key.topic, matches!(form, Form::Half { .. }));
    let properties = codec::properties(value) + if is_half { "TRAN_MSG\u{1}true\u{2}" } else { "" };
    let born_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let request = Frame { body: value.payload(), ..Frame::send(&context.topic(topic).name, "") };
    let request = request.with("a", format!("{}producers", context.setup.prefix));
    let request = request.with("e", queue.id).with("g", born_ms).with("i", properties);
    let start_ms = context.now_ms();
    let response = client.call(&request).await;
    let offset = response.as_ref().ok().filter(|_| !is_half).map(|response| number(response, "queueOffset"));
    let (time_ms, outcome) = (context.now_ms(), outcome(&response));
    context.record(MessageEvent::Sent { start_ms, time_ms, topic, value, form, outcome, offset });
    response.ok()
}

/// Ends a transaction. Unlike the Java client, it waits for the response and retries, so the outcome is known.
async fn finish(context: &Context, client: &mut Client, topic: u16, value: Value, end: End, sent: &Frame) {
    // The offset id ends with the commit-log offset.
    let id = &sent.fields["msgId"];
    let transaction = u64::from_str_radix(&id[id.len() - 16..], 16).expect("an offset id is hexadecimal");
    let request = Frame::new(END_TRANSACTION, &[])
        .with("commitLogOffset", transaction.cast_signed())
        .with("tranStateTableOffset", number(sent, "queueOffset"))
        .with("commitOrRollback", if end == End::Commit { COMMIT } else { ROLLBACK });
    let mut retries = EndRetries::begin();
    while retries.allow_attempt(context) {
        let start_ms = context.now_ms();
        let response = client.call(&request).await;
        let (time_ms, checked, outcome) = (context.now_ms(), false, outcome(&response));
        context.record(MessageEvent::Ended { start_ms, time_ms, topic, value, transaction, end, checked, outcome });
        if response.is_ok() {
            context.note_ended(value, end);
            return;
        }
    }
}
