//! One attempt to send one message.

use std::time::Duration;

use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{Delivery, SendMessage, Sent, TAG_HEADER};
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Form, MessageEvent, Outcome, tag};
use duolog_record::{BatchBuilder, RecordHeader};
use tokio::time::sleep;

use super::super::{Clients, wall_now};
use crate::cluster::{Failure, PAUSE};

/// The result of a send attempt.
pub enum Attempt {
    Acked(Sent),
    /// The message was not stored. `is_elsewhere`: another node may accept it.
    Rejected {
        is_elsewhere: bool,
    },
    /// The outcome is unknown.
    Open,
}

/// A message to send.
#[derive(Debug, Clone)]
pub struct Letter {
    pub topic: u16,
    pub partition: i32,
    pub value: Value,
    pub form: Form,
    pub delivery: Delivery,
}

/// Sends to `node`, and advances `node` after a failure.
pub async fn send(clients: &Clients, node: &mut usize, letter: &Letter) -> Attempt {
    let Letter { topic, partition, value, form, delivery } = letter.clone();
    let key = match form {
        Form::Ordered { order } => Some(format!("order-{order}")),
        _ => None,
    };
    let mut builder = BatchBuilder::new();
    let key = key.as_deref().map(str::as_bytes);
    let tag = RecordHeader::text(TAG_HEADER, tag(value));
    builder.push_with_headers(wall_now(), key, Some(&value.payload()), &[tag]).expect("a small record");
    let batch = builder.build().expect("a small batch").into_bytes();
    let name = TopicRef::Name(clients.message_topic(topic).name.clone());
    let message = SendMessage { topic: name, partition, batch, delivery, has_light_queues: false };
    let start_ms = clients.recorder.now_ms();
    let response = clients
        .cluster
        .attempt(*node, |broker| async move {
            broker.deferred().send_messages(vec![message], Duration::from_secs(2)).await.swap_remove(0)
        })
        .await;
    let (outcome, offset) = match &response {
        Ok(sent) => (Outcome::Ok, sent.offset.map(|offset| offset.0)),
        Err(Failure::Rejected) => (Outcome::Rejected("not here".to_owned()), None),
        Err(Failure::Final(error)) => (Outcome::Rejected(error.to_string()), None),
        Err(Failure::Unknown(error)) => (Outcome::Open(error.clone()), None),
    };
    let time_ms = clients.recorder.now_ms();
    // Half and delayed messages have no offset yet. Ignore the offset of one that was already due.
    let offset = offset.filter(|_| !matches!(form, Form::Delayed { .. } | Form::Half { .. }));
    clients.record(MessageEvent::Sent { start_ms, time_ms, topic, value, form, outcome, offset });
    match response {
        Ok(sent) => Attempt::Acked(sent),
        // Every message sent here is valid.
        Err(Failure::Final(error)) => panic!("a message was rejected: {error}"),
        Err(failure) => {
            *node = clients.cluster.after(*node);
            sleep(PAUSE).await;
            match failure {
                Failure::Rejected => Attempt::Rejected { is_elsewhere: true },
                _ => Attempt::Open,
            }
        }
    }
}
