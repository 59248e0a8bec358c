//! The addresses that a node advertises to clients.

use serde::{Deserialize, Serialize};

use crate::BrokerGroupId;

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
    /// The remoting protocol of RocketMQ's classic clients. A listener has [`BrokerPorts`] for each broker group.
    Remoting,
}

/// The ports at which a remoting listener serves one broker group.
///
/// ```text
/// group 0             │ group 1             │ …
/// 9876  9877    9878  │ 9879  9880    9881  │
/// VIP   unused  main  │ VIP   unused  main  │
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerPorts {
    /// The port of the VIP channel. Clients derive it by subtracting 2 from the main port.
    pub vip: u16,
    /// The port in routes and offset ids.
    pub main: u16,
}

impl BrokerPorts {
    /// The distance between the ports of consecutive broker groups.
    pub const STRIDE: u32 = 3;

    /// The ports of a group at a listener whose first port is `first`. They saturate, and a node then does not open them.
    #[must_use]
    pub fn of(first: u16, group: BrokerGroupId) -> Self {
        let vip = first.saturating_add(u16::try_from(group.0.saturating_mul(Self::STRIDE)).unwrap_or(u16::MAX));
        Self { vip, main: vip.saturating_add(2) }
    }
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

    /// The main address at which a remoting listener serves a broker group.
    #[must_use]
    pub fn of_broker_group(&self, group: BrokerGroupId) -> Self {
        Self { port: BrokerPorts::of(self.port, group).main, ..self.clone() }
    }

    /// `HOST:PORT`, with an IPv6 address in brackets.
    #[must_use]
    pub fn address(&self) -> String {
        format_address(&self.host, self.port)
    }
}

/// `HOST:PORT`, with an IPv6 address in brackets.
#[must_use]
pub fn format_address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether a host is `localhost` or a loopback address. An IPv6 address may be in brackets.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}
