//! The ports of a node: the default ones, those from a base port, or free ones.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// The distance between the fixed ports of consecutive nodes.
const NODE_DISTANCE: u16 = 100;
/// Below the kernel's ephemeral ports, so that no client connection takes the port of a node that is down.
const FREE_PORTS: Range<u16> = 21_000..32_000;
const BLOCK_PORTS: u16 = 20;

/// The ports of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    pub kafka: u16,
    pub rocketmq: u16,
    /// The name server's port. Each further broker group has the next one.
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

    /// The gap before the remoting ports is for further listeners.
    pub(crate) fn from_base(base: u16, node: u16) -> Self {
        Self::consecutive(base + NODE_DISTANCE * node, 60)
    }

    fn consecutive(first: u16, remoting_distance: u16) -> Self {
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

/// Free ports for one node. Until it is dropped, no other block on this machine has them, even while the node is down.
pub struct PortBlock {
    first: u16,
    /// The UDP port with the number of the first port. Binding it is atomic, and the kernel releases it with the process.
    _lock: UdpSocket,
}

impl PortBlock {
    /// The number of remoting ports in a block.
    pub const BROKER_GROUPS_MAX: u16 = 10;

    pub fn reserve() -> Result<Self> {
        // The search rotates, so that the clients of a stopped cluster do not reach the next one.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let block_count = FREE_PORTS.len() as u32 / u32::from(BLOCK_PORTS);
        for _ in 0..block_count {
            let index = std::process::id().wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % block_count;
            let first = FREE_PORTS.start + index as u16 * BLOCK_PORTS;
            if let Ok(lock) = UdpSocket::bind(address(first))
                && (first..first + BLOCK_PORTS).all(|port| TcpListener::bind(address(port)).is_ok())
            {
                return Ok(Self { first, _lock: lock });
            }
        }
        bail!("there are no {BLOCK_PORTS} consecutive free ports in {FREE_PORTS:?}: stop other local clusters")
    }

    pub fn ports(&self) -> Ports {
        Ports::consecutive(self.first, BLOCK_PORTS - Self::BROKER_GROUPS_MAX)
    }

    /// The other ports of the block, for relays and further listeners.
    pub fn spare(&self) -> [u16; 6] {
        [4, 5, 6, 7, 8, 9].map(|distance| self.first + distance)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_port_is_reported_with_a_remedy() {
        let block = PortBlock::reserve().unwrap();
        let ports = block.ports();
        ports.check_free().unwrap();
        let _listener = TcpListener::bind(address(ports.http)).unwrap();
        let error = ports.check_free().unwrap_err().to_string();
        assert!(error.contains(&format!("ss -ltnp 'sport = {}'", ports.http)), "{error}");
    }

    #[test]
    fn a_reserved_block_is_skipped_although_its_ports_are_unused() {
        let reserved = PortBlock::reserve().unwrap();
        for _ in FREE_PORTS.step_by(BLOCK_PORTS.into()) {
            assert_ne!(PortBlock::reserve().unwrap().ports(), reserved.ports());
        }
    }
}
