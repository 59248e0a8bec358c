//! The connected clients of RocketMQ's protocols.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The software and the connections of a RocketMQ client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RocketmqClient {
    pub protocol: RocketmqProtocol,
    /// Such as `JAVA` or `GO`.
    pub language: String,
    /// Such as `4.9.8`.
    pub version: String,
    /// The nodes that it is connected to.
    pub nodes: Vec<u64>,
}

/// The protocol of a RocketMQ client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RocketmqProtocol {
    Grpc,
    Remoting,
}

/// What a RocketMQ consumer reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RocketmqMember {
    pub client: RocketmqClient,
    pub consumer_type: ConsumerType,
    /// Whether it gets every message and has its own offsets.
    pub broadcasting: bool,
    /// Filter expressions, by topic.
    pub subscriptions: BTreeMap<String, String>,
}

/// RocketMQ's types of consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerType {
    Push,
    Pull,
    Simple,
}

/// The connected RocketMQ producers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducerList {
    /// By producer group and client id.
    pub producers: Vec<Producer>,
    /// Why producers may be missing.
    pub warnings: Vec<String>,
}

/// A RocketMQ producer. A classic one appears with its first heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Producer {
    pub client_id: String,
    pub host: String,
    pub client: RocketmqClient,
    /// The producer group of a classic producer.
    pub group: Option<String>,
    /// The topics that a gRPC producer has announced.
    pub topics: Vec<String>,
}

/// Passes a message to one running push consumer of a group. Nothing is stored, and a failure is not retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Deliver {
    pub group: String,
    /// Default: any member that subscribes to the topic.
    pub client_id: Option<String>,
}

/// What the consumer did with the message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Delivered {
    pub client_id: String,
    /// What its listener reported. Null if it has consumed the message.
    pub failure: Option<String>,
}
