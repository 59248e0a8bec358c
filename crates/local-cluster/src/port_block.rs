//! The reservation of free ports.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail};

use crate::ports::{Ports, address};

/// Below the kernel's ephemeral ports, so that no client connection takes the port of a node that is down.
const FREE_PORTS: Range<u16> = 21_000..32_000;
/// A block consists of whole units. One unit holds the default number of broker groups.
const UNIT_PORTS: u16 = 25;
/// The distance of the remoting ports from a block's first port.
const REMOTING_DISTANCE: u16 = 10;
const PORTS_PER_BROKER_GROUP: u16 = 3;

/// Free ports for one node. Until it is dropped, no other block on this machine has them, even while the node is down.
pub struct PortBlock {
    first: u16,
    /// The UDP port with the number of each unit's first port. Binding it is atomic, and the kernel releases it with the process.
    locks: Vec<UdpSocket>,
}

impl PortBlock {
    /// Reserves the ports of a node with up to five broker groups.
    pub fn reserve() -> Result<Self> {
        Self::reserve_for(5)
    }

    /// `broker_groups` must include the groups that are added later.
    pub fn reserve_for(broker_groups: u8) -> Result<Self> {
        // The search rotates, so that the clients of a stopped cluster do not reach the next one.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let count =
            (REMOTING_DISTANCE + PORTS_PER_BROKER_GROUP * u16::from(broker_groups)).next_multiple_of(UNIT_PORTS);
        let positions = u32::from((FREE_PORTS.end - FREE_PORTS.start - count) / UNIT_PORTS) + 1;
        for _ in 0..positions {
            let index = std::process::id().wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % positions;
            let first = FREE_PORTS.start + index as u16 * UNIT_PORTS;
            let units = (first..first + count).step_by(UNIT_PORTS.into());
            if let Ok(locks) = units.map(|port| UdpSocket::bind(address(port))).collect::<Result<Vec<_>, _>>()
                && (first..first + count).all(|port| TcpListener::bind(address(port)).is_ok())
            {
                return Ok(Self { first, locks });
            }
        }
        bail!(
            "there are no {count} consecutive free ports between {} and {}: stop other local clusters",
            FREE_PORTS.start,
            FREE_PORTS.end
        )
    }

    pub fn ports(&self) -> Ports {
        Ports::consecutive(self.first, REMOTING_DISTANCE)
    }

    /// Every port of the block.
    pub fn range(&self) -> Range<u16> {
        self.first..self.first + self.locks.len() as u16 * UNIT_PORTS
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
        let reserved = PortBlock::reserve_for(13).unwrap();
        let taken = reserved.first..reserved.ports().remoting + 39;
        for _ in FREE_PORTS.step_by(UNIT_PORTS.into()) {
            assert!(!taken.contains(&PortBlock::reserve().unwrap().first));
        }
    }
}
