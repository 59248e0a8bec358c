//! The ports of a node: the default ones, those from a base port, or free ones.
//!
//! xtask includes this file, so it must use no other module of this crate.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// The distance between the fixed ports of consecutive nodes.
const NODE_DISTANCE: u16 = 100;

/// The ports of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    pub kafka: u16,
    pub rocketmq: u16,
    /// The name server's port. It is the first of three ports per broker group.
    pub remoting: u16,
    pub http: u16,
    /// The port between nodes.
    pub grpc: u16,
}

/// How a cluster chooses its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortChoice {
    Default,
    /// Node 0's Kafka port is this one.
    Base(u16),
    Free,
}

impl Ports {
    /// The ports that clients use by default, for node 0.
    pub fn default_of(node: u16) -> Self {
        let [kafka, rocketmq, remoting, http, grpc] =
            [9_092, 8_081, 9_876, 8_090, 7_070].map(|port| port + NODE_DISTANCE * node);
        Self { kafka, rocketmq, remoting, http, grpc }
    }

    /// The gap before the remoting ports is for further listeners. The 40 ports after it hold 13 broker groups.
    pub(crate) fn from_base(base: u16, node: u16) -> Self {
        Self::consecutive(base + NODE_DISTANCE * node, 60)
    }

    pub(crate) fn consecutive(first: u16, remoting_distance: u16) -> Self {
        Self {
            kafka: first,
            http: first + 1,
            grpc: first + 2,
            rocketmq: first + 3,
            remoting: first + remoting_distance,
        }
    }

    /// Fails if another process listens on one of the ports. The node itself reports the further remoting ports.
    pub fn check_free(self) -> Result<()> {
        for port in [self.kafka, self.rocketmq, self.remoting, self.http, self.grpc] {
            if let Err(error) = TcpListener::bind(address(port)) {
                bail!(
                    "cannot listen on port {port}: {error}. Stop the process that `ss -ltnp 'sport = {port}'` shows. \
                     For another local cluster, use `duolog dev stop` with its --data-dir"
                );
            }
        }
        Ok(())
    }
}

/// The loopback address of a port.
pub fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Loopback addresses for a client. Kafka's clients separate them by commas, and RocketMQ's by semicolons.
pub fn address_list(ports: impl IntoIterator<Item = u16>, separator: &str) -> String {
    ports.into_iter().map(|port| address(port).to_string()).collect::<Vec<_>>().join(separator)
}
