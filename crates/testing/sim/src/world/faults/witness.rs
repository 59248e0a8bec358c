//! A leader is killed while its only follower, the witness, loses power. The entries that both had received survive
//! only in the leader's page cache. The third node lacks them and must not be elected with the witness's vote.
//!
//! ```text
//!   leader    ──┬── receives, acknowledges ──╳ kill -9 ──────────── up, with all of it ──▶
//!   witness   ──┴── receives, flushes late ──╳ loss of power ─ up ─ must not vote yet ────▶
//!   other     ─╳ cannot receive ─────────────────────────── receives, campaigns ──────────▶
//! ```

use std::time::Duration;

use duolog_types::BrokerGroupId;

use super::{Ending, World};
use crate::node::Crash;

/// The time for which the third node receives nothing.
const DEAF_MS: std::ops::Range<u64> = 50..400;
/// The witness restarts early, the leader late.
const WITNESS_DOWN_MS: std::ops::Range<u64> = 20..200;
const LEADER_DOWN_MS: std::ops::Range<u64> = 1_000..3_000;
/// The witness's added flush latency, so that it has many unflushed entries.
const FLUSH_MS: std::ops::Range<u64> = 100..300;

impl World {
    /// Starts the scenario if the group has three replicas, all nodes are up and no link is cut.
    pub(super) fn lose_witness(&mut self) {
        // Skip the system group, which acknowledges nothing before the commit.
        let group = BrokerGroupId(1 + self.random.below(u64::from(self.group_count()) - 1) as u32);
        let nodes = &self.clients.cluster.nodes;
        let Some(leader) = nodes.iter().find(|node| node.leads(group)).map(|node| node.id) else { return };
        if self.is_cut() || !self.may_lose_power() {
            return;
        }
        let mut others = self.present();
        others.retain(|node| *node != leader && self.node(*node).replica(group).is_some());
        if others.len() != 2 {
            return;
        }
        let (witness, other) = if self.random.one_in(2) { (others[0], others[1]) } else { (others[1], others[0]) };
        let time = self.random.ms(DEAF_MS);
        self.make_deaf(other, time);
        let added = self.random.ms(FLUSH_MS);
        self.slow_for(witness, added, time + Duration::from_millis(1));
        self.end_after(time, Ending::Pair { witness, leader });
    }

    /// Takes both nodes down, unless another node has failed in the meantime.
    pub(super) fn lose_pair(&mut self, witness: u32, leader: u32) {
        if !self.may_lose_power() || !self.reach.is_up(leader) || !self.reach.is_up(witness) {
            return;
        }
        self.count("fault: leader and witness");
        let (witness_down, leader_down) = (self.random.ms(WITNESS_DOWN_MS), self.random.ms(LEADER_DOWN_MS));
        self.crash_for(witness, Crash::PowerLoss, witness_down);
        self.crash_for(leader, Crash::Kill, leader_down);
    }
}
