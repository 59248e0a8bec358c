//! A single send attempt.

use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, MessageEvent, Outcome};
use duolog_rocketmq::proto::{Message, SendMessageRequest, SendResultEntry};

use super::client::{Client, Failure, outcome};
use crate::context::{CALL_LIMIT, Context, PAUSE};

/// The result of a send attempt.
pub enum Attempt {
    Acked(SendResultEntry),
    Rejected,
    /// The message was not sent, or the outcome is unknown. The backoff has already elapsed.
    Open,
}

pub async fn send(
    context: &Context,
    client: &mut Client,
    topic: u16,
    value: Value,
    form: Form,
    message: Message,
) -> Attempt {
    let start_ms = context.now_ms();
    let request = SendMessageRequest { messages: vec![message] };
    let response =
        client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.send_message(request).await });
    let (outcome, entry) = match response.await {
        Ok(response) => {
            let entry = response.entries.into_iter().next().unwrap_or_default();
            (outcome(entry.status.as_ref().or(response.status.as_ref())), entry)
        }
        Err(Failure::Lost(error)) => (Outcome::Open(error), SendResultEntry::default()),
        Err(Failure::NotSent) => {
            tokio::time::sleep(PAUSE).await;
            return Attempt::Open;
        }
    };
    let is_visible = matches!(form, Form::Plain | Form::Ordered { .. } | Form::Doomed);
    let offset = (is_visible && outcome == Outcome::Ok).then_some(entry.offset);
    let time_ms = context.now_ms();
    context.record(MessageEvent::Sent { start_ms, time_ms, topic, value, form, outcome: outcome.clone(), offset });
    match outcome {
        Outcome::Ok => Attempt::Acked(entry),
        Outcome::Rejected(_) => Attempt::Rejected,
        Outcome::Open(_) => {
            client.turn();
            tokio::time::sleep(PAUSE).await;
            Attempt::Open
        }
    }
}
