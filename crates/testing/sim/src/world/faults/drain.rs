//! Node drains. A drained node transfers its leaderships and leads nothing until the drain is lifted, even across
//! restarts.

use std::time::Duration;

use duolog_cluster::admin::Drain;
use tokio::time::{sleep, timeout};

use super::World;
use crate::node::{MembershipStatus, SimNode, node_id};

const DRAINED_MS: std::ops::Range<u64> = 1_000..8_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(300);
/// The time limit for lifting a drain after the faults have ended.
const LIMIT: Duration = Duration::from_secs(60);

impl World {
    /// Drains one node at a time, so that the other two can lead. No loss is allowed.
    pub(super) fn drain(&mut self, node: u32) {
        if !self.reach.is_up(node) || self.is_draining.get() {
            return;
        }
        self.log_fault(&format!("node {node} is drained"));
        self.count("fault: drained node");
        self.is_draining.set(true);
        let (is_draining, time) = (self.is_draining.clone(), self.random.ms(DRAINED_MS));
        let of = self.clients.cluster.nodes[node as usize].clone();
        self.sim.client(async move {
            // A failed or timed-out command may or may not have taken effect.
            set_drained(&of, true).await;
            sleep(time).await;
            while of.membership() != MembershipStatus::Gone && !set_drained(&of, false).await {
                sleep(RETRY_BACKOFF).await;
            }
            is_draining.set(false);
            Ok(())
        });
    }

    /// Waits, without faults, until no node is drained. The topology follows later, and until then the balancer seems to rest.
    pub fn finish_drain(&mut self) -> duolog_simulator::Result {
        let end = self.sim.elapsed() + LIMIT;
        self.steps(|world| world.has_drained_node() && world.sim.elapsed() < end)?;
        if self.has_drained_node() {
            self.broken.push(format!("a node is still drained {LIMIT:?} after the faults"));
        }
        Ok(())
    }

    fn has_drained_node(&self) -> bool {
        let is_drained = |id| self.observer.topology.nodes.get(&node_id(id)).is_some_and(|node| node.is_drained);
        self.is_draining.get() || self.staying().into_iter().any(is_drained)
    }
}

/// Returns whether the node confirmed the change.
async fn set_drained(node: &SimNode, on: bool) -> bool {
    let call = node.call(|broker| async move { broker.calls().call(broker.node_id(), Drain { on }).await });
    matches!(timeout(CALL_TIMEOUT, call).await, Ok(Some(Ok(_))))
}
