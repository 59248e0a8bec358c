//! The simulated network, by node id.

use std::time::Duration;

/// The nodes that may be started.
pub const NODES: [u64; 4] = [1, 2, 3, 4];

#[derive(Clone)]
pub struct Links(pub duolog_simulator::Links);

impl Links {
    /// Fails the requests from `from` to `to`, also those in flight.
    pub fn cut(&self, from: u64, to: u64) {
        self.0.cut(from as u32, to as u32);
    }

    pub fn repair_link(&self, from: u64, to: u64) {
        self.0.repair(from as u32, to as u32);
    }

    /// Silently drops all data from `from` to `to`.
    pub fn silence(&self, from: u64, to: u64) {
        self.0.set_dropping(from as u32, to as u32, true);
    }

    /// Sets the one-way latency of all links.
    pub fn delay(&self, latency: Duration) {
        self.0.set_latency(latency, latency);
    }

    /// Cuts all links of a node, in both directions.
    pub fn isolate(&self, node: u64) {
        self.each_link_of(node, Self::cut);
    }

    pub fn rejoin(&self, node: u64) {
        self.each_link_of(node, Self::repair_link);
    }

    fn each_link_of(&self, node: u64, change: fn(&Self, u64, u64)) {
        for other in NODES.into_iter().filter(|other| *other != node) {
            change(self, node, other);
            change(self, other, node);
        }
    }

    /// Attempts of `from` to connect to `to` while the link was cut.
    pub fn rejected_count(&self, from: u64, to: u64) -> u64 {
        self.0.refused_count(from as u32, to as u32)
    }
}
