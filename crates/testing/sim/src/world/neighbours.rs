//! The schedule of the neighbours. They run through the faults, and stop after the check of the well-behaved client.

use std::time::Duration;

use duolog_broker::resources::PoolKind;
use duolog_simulator::{CLIENT_HOST, Random};
use tokio_util::sync::CancellationToken;

use super::{CLIENT_WINDOW_BYTES, Plan, World};
use crate::injected_bug::InjectedBug;
use crate::theme::Theme;
use crate::workload::neighbours::{self, Target};

const NEIGHBOUR_HOST: u32 = CLIENT_HOST - 1;
const LATENCY: Duration = Duration::from_millis(2);

/// The random numbers of the neighbours, in a third of the seeds. No other workload depends on them.
pub(super) fn choose(plan: Plan) -> Option<Random> {
    let mut random = Random::new(plan.seed ^ u64::from_be_bytes(*b"neighbor"));
    let is_chosen = random.one_in(3) || plan.bug == Some(InjectedBug::SharedOwner);
    (is_chosen && !matches!(plan.theme, Theme::Large | Theme::LostQuorum)).then_some(random)
}

impl World {
    /// Returns the token that stops them.
    pub(super) fn start_neighbours(&self, mut random: Random) -> CancellationToken {
        for node in 0..self.theme.nodes_max() {
            self.links.set_latency_between(node, NEIGHBOUR_HOST, Some(LATENCY));
            self.links.set_window_bytes_between(node, NEIGHBOUR_HOST, CLIENT_WINDOW_BYTES);
        }
        self.log_fault("slow, stalled and greedy neighbours start");
        let (cluster, network) = (self.clients.cluster.clone(), self.links.network(NEIGHBOUR_HOST));
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        self.sim.client(async move {
            neighbours::prepare(&cluster).await;
            Target::find(cluster, network).await.spawn_neighbours(&mut random);
            stopped.cancelled().await;
            Ok(())
        });
        stop
    }

    /// Checks the well-behaved client, and then stops the neighbours. The other faults must have ended.
    pub(super) fn finish_neighbours(&mut self, stop: &CancellationToken) -> duolog_simulator::Result {
        let cluster = self.clients.cluster.clone();
        let shares_owner = cluster.nodes[0].setup.bug == Some(InjectedBug::SharedOwner);
        let network = self.links.network(if shares_owner { NEIGHBOUR_HOST } else { CLIENT_HOST });
        let checked = stop.clone();
        self.sim.client(async move {
            Target::find(cluster, network).await.check_progress().await?;
            checked.cancel();
            Ok(())
        });
        self.steps(|_| !stop.is_cancelled())?;
        self.faults.insert("neighbours: seeds", 1);
        for (name, pool) in [
            ("neighbours: shortages of requests", PoolKind::Requests),
            ("neighbours: shortages of slow requests", PoolKind::SlowRequests),
            ("neighbours: shortages of responses", PoolKind::Responses),
        ] {
            let nodes = self.clients.cluster.nodes.iter();
            let shortages = nodes.filter_map(|node| node.inspect(|broker| broker.resources().usage(pool).shortages));
            self.faults.insert(name, shortages.sum());
        }
        Ok(())
    }
}
