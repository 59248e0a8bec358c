//! The addresses that a node advertises to clients.

use serde::{Deserialize, Serialize};

/// The name of the listeners in `[listen]`.
pub const DEFAULT_LISTENER: &str = "default";

/// The tag of a field of Kafka's Metadata. If a request has the field, the response has it too, with the HTTP addresses
/// of the nodes: `HOST:PORT` with commas between them, the responding node first.
pub const HTTP_ADDRESSES_TAG: i32 = 10_118;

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
    /// The remoting protocol of RocketMQ's classic clients. A listener also uses the port after its own for each further
    /// broker group: see [`Endpoint::of_broker_group`].
    Remoting,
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

impl Endpoint {
    /// Creates the endpoint of a listener in `[listen]`.
    #[must_use]
    pub fn of_default(protocol: Protocol, host: &str, port: u16) -> Self {
        Self { protocol, listener: DEFAULT_LISTENER.to_owned(), host: host.to_owned(), port }
    }

    /// Finds the endpoint of a listener.
    #[must_use]
    pub fn find<'a>(endpoints: &'a [Self], protocol: Protocol, listener: &str) -> Option<&'a Self> {
        endpoints.iter().find(|endpoint| endpoint.protocol == protocol && endpoint.listener == listener)
    }

    /// The address at which a remoting listener serves a broker group: its port plus the group's id.
    #[must_use]
    pub fn of_broker_group(&self, group: crate::BrokerGroupId) -> Self {
        Self { port: self.port.saturating_add(u16::try_from(group.0).unwrap_or(u16::MAX)), ..self.clone() }
    }

    /// `HOST:PORT`, with an IPv6 address in brackets.
    #[must_use]
    pub fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}
