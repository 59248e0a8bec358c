//! The addresses that a node advertises to clients.

use serde::{Deserialize, Serialize};

/// The name of the listeners in `[listen]`.
pub const DEFAULT_LISTENER: &str = "default";

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Kafka's protocol.
    Kafka,
    /// RocketMQ 5's gRPC protocol.
    Rocketmq,
    /// The HTTP API.
    Http,
}

/// The advertised address of a listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener's protocol.
    pub protocol: Protocol,
    /// The listener's name, which is unique per protocol.
    pub listener: String,
    /// A host name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}
