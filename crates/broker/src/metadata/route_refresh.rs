//! How long RocketMQ's clients may still send to a node that is drained or stopping.
//!
//! They refresh their routes at a fixed interval, and no error makes them do so earlier. A route names the leaders. During an
//! election it may name any node, so every election restarts the wait.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::{Call, CallResult, CallService};
use duolog_raft::group::Leadership;
use duolog_types::NodeId;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::BrokerError;
use crate::metadata::cache::MetadataCache;

/// A client counts for this long after its last route request or heartbeat (RocketMQ's `channelExpiredTimeout`).
const CLIENT_EXPIRATION: Duration = Duration::from_secs(120);

/// What a node has observed of its clients and their routes.
#[derive(Default)]
pub(super) struct RouteHistory {
    client_seen_at: Option<Instant>,
    /// Since when no new route names this node, and the leaderships since then.
    unlisted: Option<(Instant, Vec<Leadership>)>,
}

impl RouteHistory {
    fn observe(&mut self, avoids_leadership: bool, leaderships: Vec<Leadership>, now: Instant) -> RouteAges {
        if !avoids_leadership || leaderships.iter().any(|group| group.is_self || group.leader.is_none()) {
            self.unlisted = None;
        } else if self.unlisted.as_ref().is_none_or(|(_, known)| *known != leaderships) {
            self.unlisted = Some((now, leaderships));
        }
        RouteAges {
            since_client: self.client_seen_at.map(|at| now - at),
            since_listed: self.unlisted.as_ref().map_or(Duration::ZERO, |(at, _)| now - *at),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RouteAges {
    /// `None` if the node has had no RocketMQ client.
    since_client: Option<Duration>,
    since_listed: Duration,
}

impl MetadataCache {
    /// Records a route request or a heartbeat of a RocketMQ client.
    pub fn record_rocketmq_client(&self) {
        self.route_history.lock().client_seen_at = Some(Instant::now());
    }

    /// The time until all RocketMQ clients, which refresh their routes every `interval`, have routes without a node. It decreases
    /// only while that node is drained or stopping, and leads no data group. It is zero if no node has had such a client lately.
    pub fn route_refresh_wait(&self, node: NodeId, interval: Duration) -> BoxFuture<'_, Duration> {
        Box::pin(async move {
            let calls = self.replicas.cluster.calls();
            let mut nodes = calls.members();
            nodes.retain(|member| self.is_reachable(*member));
            remaining_wait(node, interval, &calls.call_each(nodes, GetRouteAges).await.responses)
        })
    }

    /// Updates the history with the current leaderships.
    pub(super) fn observe_routes(&self) -> RouteAges {
        let cluster = &self.replicas.cluster;
        let catalog = self.catalog();
        let mut history = self.route_history.lock();
        let leaders = catalog.data_groups.iter().map(|group| cluster.leader_of(*group));
        let leaderships = leaders
            .map(|(term, leader)| Leadership { term, leader, is_self: leader == Some(self.replicas.node_id) })
            .collect();
        history.observe(cluster.is_drained() || cluster.is_stopping(), leaderships, Instant::now())
    }
}

/// The clients of all nodes count, because a client can have a route to a node before it has a connection.
fn remaining_wait(node: NodeId, interval: Duration, ages: &BTreeMap<NodeId, RouteAges>) -> Duration {
    // The margin is for a late refresh, and for the sends that are in flight then.
    let lifetime = interval + interval / 6;
    if ages.values().filter_map(|ages| ages.since_client).all(|since| since > CLIENT_EXPIRATION.max(lifetime)) {
        return Duration::ZERO;
    }
    ages.get(&node).map_or(lifetime, |ages| lifetime.saturating_sub(ages.since_listed))
}

impl CallService for MetadataCache {
    type Error = BrokerError;

    fn is_transient(error: &BrokerError) -> bool {
        error.is_transient()
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetRouteAges;

impl Call for GetRouteAges {
    const NAME: &'static str = "metadata.get_route_ages";
    type Service = MetadataCache;
    type Response = RouteAges;

    async fn serve(self, service: &MetadataCache) -> CallResult<Self> {
        Ok(service.observe_routes())
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::Term;

    use super::*;

    #[test]
    fn node_is_unlisted_while_it_is_drained_and_another_keeps_leading() {
        let mut history = RouteHistory::default();
        let start = Instant::now();
        // Each state lasts ten seconds. This is node 0.
        let steps = [
            (false, 1, Some(1), [0, 0]),
            (true, 1, Some(1), [0, 5]),
            (true, 1, Some(1), [10, 15]),
            (true, 2, Some(1), [0, 5]),
            (true, 3, None, [0, 0]),
            (true, 3, Some(0), [0, 0]),
            (true, 4, Some(2), [0, 5]),
            (false, 4, Some(2), [0, 0]),
        ];
        for (step, (is_drained, term, leader, expected)) in (0_u64..).zip(steps) {
            let leadership = Leadership { term: Term(term), leader: leader.map(NodeId), is_self: leader == Some(0) };
            let unlisted = [0_u64, 5].map(|second| {
                let now = start + Duration::from_secs(10 * step + second);
                history.observe(is_drained, vec![leadership], now).since_listed.as_secs()
            });
            assert_eq!(unlisted, expected, "step {step}");
        }
    }

    #[test]
    fn wait_needs_a_recent_client_on_any_node() {
        let seconds = Duration::from_secs;
        for (since_client, since_listed, node, interval, expected) in [
            (None, 0, 0, 30, 0),
            (Some(121), 0, 0, 30, 0),
            (Some(121), 0, 0, 120, 140),
            (Some(29), 10, 0, 30, 25),
            (Some(29), 36, 0, 30, 0),
            // Node 2 has not responded.
            (Some(29), 36, 2, 30, 35),
        ] {
            let ages = BTreeMap::from([
                (NodeId(0), RouteAges { since_client: None, since_listed: seconds(since_listed) }),
                (NodeId(1), RouteAges { since_client: since_client.map(seconds), since_listed: Duration::ZERO }),
            ]);
            assert_eq!(remaining_wait(NodeId(node), seconds(interval), &ages), seconds(expected));
        }
    }
}
