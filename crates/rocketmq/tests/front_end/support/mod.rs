//! Test support: [`server`] has the front ends and clients, and [`data`] prepares and inspects their brokers.

mod classic;
mod data;
mod server;

use std::time::Duration;

use duolog_rocketmq::proto::receive_message_response::Content;
use duolog_rocketmq::proto::{Code, Message, ReceiveMessageRequest, Resource, Status};

pub use classic::Classic;
pub use data::{checks, committed, configure_group, create_topic, delete_topic, orphan, step_down};
pub use server::{
    Client, Credentials, Node, channel, config, message, plain, signed_listener, signing, start, start_isolated,
    start_on, start_two_leaders, start_with, tls,
};

/// The wait of a poll that expects a message. It is shorter than the invisible duration of an auto-renewed message.
pub const WAIT_MS: u64 = 30_000;

pub fn resource(name: &str) -> Option<Resource> {
    Some(Resource { resource_namespace: String::new(), name: name.to_owned() })
}

pub fn millis(ms: u64) -> Option<prost_types::Duration> {
    Duration::from_millis(ms).try_into().ok()
}

pub fn code(status: &Option<Status>) -> Code {
    status.as_ref().expect("a status").code()
}

/// The delivery attempt of each message.
pub fn attempts(messages: &[Message]) -> Vec<i32> {
    messages.iter().map(|message| message.system_properties.as_ref().unwrap().delivery_attempt()).collect()
}

/// Reads the whole response stream of a receive request.
pub async fn receive_all(client: &mut Client, request: ReceiveMessageRequest) -> (Status, Vec<Message>) {
    let mut items = client.receive_message(request).await.unwrap().into_inner();
    let (mut status, mut messages) = (Status::default(), Vec::new());
    while let Some(item) = items.message().await.unwrap() {
        match item.content.unwrap() {
            Content::Status(found) => status = found,
            Content::Message(message) => messages.push(message),
            Content::DeliveryTimestamp(_) => {}
        }
    }
    (status, messages)
}
