//! The reservation of free ports.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail};

use crate::ports::{Ports, address};

/// Below the kernel's ephemeral ports, so that no client connection takes the port of a node that is down.
const FREE_PORTS: Range<u16> = 21_000..32_000;
const BLOCK_PORTS: u16 = 20;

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
        bail!(
            "there are no {BLOCK_PORTS} consecutive free ports between {} and {}: stop other local clusters",
            FREE_PORTS.start,
            FREE_PORTS.end
        )
    }

    pub fn ports(&self) -> Ports {
        Ports::consecutive(self.first, BLOCK_PORTS - Self::BROKER_GROUPS_MAX)
    }

    /// The other ports of the block, for relays and further listeners.
    pub fn spare(&self) -> [u16; 6] {
        [4, 5, 6, 7, 8, 9].map(|distance| self.first + distance)
    }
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
