//! A single send attempt.

use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, MessageEvent, Outcome};
use duolog_rocketmq::proto::{Code, Message, SendMessageRequest, SendResultEntry};

use super::client::{Client, Failure, lacks_leader, outcome};
use crate::context::{CALL_LIMIT, Context, PAUSE};

/// The result of a send attempt.
pub enum Attempt {
    Acked(SendResultEntry),
    Rejected,
    /// The message was not stored for now, or the outcome is unknown. The backoff has already elapsed.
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
    let is_spoiled = message.system_properties.as_ref().is_some_and(|system| system.body_digest.is_some());
    let mut is_transient = false;
    let request = SendMessageRequest { messages: vec![message] };
    let response =
        client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.send_message(request).await });
    let (outcome, entry) = match response.await {
        Ok(response) => {
            let entry = response.entries.into_iter().next().unwrap_or_default();
            let status = entry.status.as_ref().or(response.status.as_ref());
            // A node that has just started may not know the topic yet.
            is_transient = lacks_leader(status) || status.is_some_and(|status| status.code() == Code::TopicNotFound);
            match outcome(status) {
                Outcome::Open(text) if is_transient => (Outcome::Rejected(text), entry),
                outcome => (outcome, entry),
            }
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
        Outcome::Rejected(text) if !is_transient => {
            if !is_spoiled {
                context.report(topic, format!("the valid message {value} was rejected: {text}"));
            }
            Attempt::Rejected
        }
        Outcome::Rejected(_) | Outcome::Open(_) => {
            client.fail_over().await;
            Attempt::Open
        }
    }
}
