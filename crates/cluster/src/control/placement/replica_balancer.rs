//! The balancer's task on the leader of the system group. It observes the nodes, and commits what `balancer` decides.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, NodeId, list};
use tokio::time::{Instant, sleep};

use crate::control::Shared;
use crate::control::peers::leader_table::LEADER_MISSED_MAX;
use crate::control::placement::balancer::splits::{self, SplitStatus};
use crate::control::placement::balancer::traffic::{Counters, TrafficHistory};
use crate::control::placement::balancer::{self, AlertKind, BalanceReport, ClusterLoad, MoveStatus, NodeLoad};
use crate::control::topology::TopologyError;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// A node is silent if its last report is older than this many timeouts of a probe.
const SILENT_AFTER_PROBES: u32 = 6;
/// A shorter time without a lease does not restart the silence of the nodes. Otherwise a busy cluster would never replace one.
const LEASE_GAP_MAX: Duration = Duration::from_secs(10);
/// Replicas grow by whole requests, so fewer bytes say nothing about the rate.
const RATE_BYTES_MIN: u64 = 16 << 20;
/// The copy rate is an average over this time.
const RATE_WINDOW: Duration = Duration::from_secs(20);

/// What the balancer has seen since this node became the leader.
#[derive(Default)]
pub(crate) struct Observations {
    /// Since when it has watched each node. An earlier silence may have been this node's own isolation.
    watched_since: BTreeMap<NodeId, Instant>,
    /// When it last had a valid lease.
    leased_at: Option<Instant>,
    /// The progress of each move in the previous round.
    copied_bytes: BTreeMap<BrokerGroupId, u64>,
    /// The bytes that were copied before each recent round.
    rounds: VecDeque<(Instant, u64)>,
    alerts: Vec<AlertKind>,
    /// See [`ClusterLoad::splittable`]. The broker sets it.
    pub(crate) splittable: BTreeSet<BrokerGroupId>,
    /// See [`ClusterLoad::split_obstacles`].
    pub(crate) split_obstacles: BTreeMap<BrokerGroupId, &'static str>,
    /// The available nodes, and since when they are.
    available: Option<(Vec<NodeId>, Instant)>,
    /// See [`ClusterLoad::surplus_nodes`].
    surplus_nodes: usize,
    /// The members to which that surplus belongs.
    members: Vec<NodeId>,
    /// The last round with a move in progress.
    moved_at: Option<Instant>,
    traffic: TrafficHistory,
}

impl Observations {
    fn note_lease(&mut self, is_valid: bool, now: Instant) {
        if self.leased_at.is_none_or(|at| now - at > LEASE_GAP_MAX) {
            self.watched_since.clear();
            self.available = None;
            self.traffic = TrafficHistory::default();
        }
        if is_valid {
            self.leased_at = Some(now);
        }
    }

    fn note_available(&mut self, nodes: Vec<NodeId>, topology: &Topology, now: Instant) {
        if !topology.nodes.keys().eq(&self.members) {
            (self.members, self.surplus_nodes) = (topology.nodes.keys().copied().collect(), 0);
        }
        self.surplus_nodes = self.surplus_nodes.max(nodes.len().saturating_sub(topology.data_groups().count()));
        if self.available.as_ref().is_none_or(|(known, _)| *known != nodes) {
            self.available = Some((nodes, now));
        }
    }

    fn record(&mut self, moves: &[MoveStatus], now: Instant) {
        if !moves.is_empty() {
            self.moved_at = Some(now);
        }
        let before = |status: &MoveStatus| self.copied_bytes.get(&status.group).copied().unwrap_or(status.copied_bytes);
        let bytes = moves.iter().map(|status| status.copied_bytes.saturating_sub(before(status))).sum();
        self.copied_bytes = moves.iter().map(|status| (status.group, status.copied_bytes)).collect();
        self.rounds.retain(|(time, _)| !moves.is_empty() && now - *time < RATE_WINDOW);
        self.rounds.push_back((now, bytes));
    }

    fn bytes_per_second(&self) -> Option<u64> {
        let elapsed = self.rounds.back()?.0 - self.rounds.front()?.0;
        let bytes: u64 = self.rounds.iter().skip(1).map(|(_, bytes)| bytes).sum();
        (elapsed >= 2 * ROUND_INTERVAL && bytes >= RATE_BYTES_MIN)
            .then(|| (bytes as f64 / elapsed.as_secs_f64()) as u64)
    }
}

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut leadership = shared.system().leadership();
    let mut topology = shared.watch_topology();
    loop {
        let current = *leadership.borrow_and_update();
        shared.balancer.lock().note_lease(shared.system().lease_is_valid(current.term), Instant::now());
        if current.is_self
            && let Err(error) = round(&shared).await
        {
            tracing::debug!(%error, "the balancer retries");
        }
        let changed = tokio::select! {
            biased;
            changed = leadership.changed() => changed,
            changed = topology.changed(), if current.is_self => changed,
            () = sleep(ROUND_INTERVAL), if current.is_self => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn round(shared: &Shared) -> Result<(), TopologyError> {
    let current = shared.current_topology().await?;
    if current.version == 0 {
        let members = shared.system().members().into_iter().map(|view| (view.node_id, view.member)).collect();
        let groups = shared.options.founding_groups(std::thread::available_parallelism().map_or(1, usize::from));
        let first = balancer::initial_topology(members, groups, shared.options.replication_factor);
        return shared.put_topology(Topology { feature_level: shared.identity.level(), ..first }).await.map(drop);
    }
    let mut next = Topology { feature_level: current.feature_level.continued(), ..Topology::clone(&current) };
    let mut counters = Counters::new();
    for (id, (report, _)) in shared.reports() {
        let appended = report.appended_bytes.iter().map(|(group, bytes)| ((*group, id), *bytes));
        counters
            .extend(appended.filter(|((group, _), _)| !group.is_system() && shared.leader_of(*group).1 == Some(id)));
        if let Some(node) = next.nodes.get_mut(&id).filter(|node| node.member.incarnation == report.incarnation) {
            node.is_drained = report.is_drained;
        }
    }
    shared.balancer.lock().traffic.record(counters, Instant::now());
    let load = shared.cluster_load(&next);
    let alerts = balancer::advance(&mut next, &load);
    if shared.system().injected_bugs().restless_balancer() {
        duolog_node::start_needless_move(&mut next);
    }
    {
        let mut seen = shared.balancer.lock();
        seen.note_available(load.available(&next), &next, Instant::now());
        seen.record(&balancer::moves(&next, &load), Instant::now());
        for alert in alerts.iter().filter(|alert| !seen.alerts.contains(&alert.kind)) {
            tracing::warn!(alert = alert.kind.name(), reason = alert.message, "the balancer needs attention");
        }
        seen.alerts = alerts.iter().map(|alert| alert.kind).collect();
    }
    if next != *current && shared.put_topology(Topology { version: current.version + 1, ..next.clone() }).await? {
        log_changes(&current, &next, &load);
    }
    Ok(())
}

fn log_changes(before: &Topology, after: &Topology, load: &ClusterLoad) {
    for MoveStatus { group, from, to, reason, bytes, .. } in balancer::moves(after, load) {
        if after.groups[&group].epoch != before.groups[&group].epoch {
            let from = list(from);
            let to = list(to);
            let reason = reason.name();
            tracing::info!(broker_group = %group, from, to, reason, bytes, "started a move of replicas");
        }
    }
    for node in before.nodes.keys().filter(|node| !after.nodes.contains_key(node)) {
        tracing::info!(%node, "removed a node from the cluster");
    }
}

impl Shared {
    /// The nodes and groups of `topology`, as this node sees them now.
    pub(crate) fn cluster_load(&self, topology: &Topology) -> ClusterLoad {
        // A follower without a quorum still names its last leader.
        let is_leaderless = |group: &BrokerGroupId| {
            self.leader_of(*group).1.is_none() || self.routes.missed_rounds(*group) >= LEADER_MISSED_MAX
        };
        let leaderless = topology.groups.keys().copied().filter(is_leaderless).collect();
        let mut reports = self.reports();
        let now = Instant::now();
        let mut seen = self.balancer.lock();
        seen.watched_since.retain(|id, _| topology.nodes.contains_key(id));
        let nodes = topology.nodes.iter().map(|(id, node)| {
            let watched = now.saturating_duration_since(*seen.watched_since.entry(*id).or_insert(now));
            let load = match reports.remove(id).filter(|(report, _)| report.incarnation == node.member.incarnation) {
                None => NodeLoad { silent_ms: Some(watched.as_millis() as u64), ..NodeLoad::default() },
                Some((report, received_at)) => {
                    let age = now.saturating_duration_since(received_at);
                    NodeLoad {
                        silent_ms: (age > SILENT_AFTER_PROBES * self.options.times.query_timeout()
                            || report.is_stopping)
                            .then(|| age.min(watched).as_millis() as u64),
                        disk_total_bytes: report.disk_total_bytes,
                        disk_free_bytes: report.disk_free_bytes,
                        replica_bytes: report.replica_bytes,
                    }
                }
            };
            (*id, load)
        });
        let mut load = ClusterLoad { nodes: nodes.collect(), leaderless, ..ClusterLoad::default() };
        load.splittable.clone_from(&seen.splittable);
        load.split_obstacles.clone_from(&seen.split_obstacles);
        load.traffic = seen.traffic.windows();
        load.disk_free_bytes_min = self.options.disk_free_bytes_min;
        if let Some((available, since)) = &seen.available
            && *available == load.available(topology)
        {
            let age_ms = |time: Instant| now.saturating_duration_since(time).as_millis() as u64;
            (load.same_nodes_ms, load.surplus_nodes) = (age_ms(*since), seen.surplus_nodes);
            load.rest_ms = seen.moved_at.map_or(u64::MAX, age_ms).min(load.same_nodes_ms);
        }
        load
    }

    /// The splits that `topology` has and needs.
    pub(crate) fn splits_of(&self, topology: &Topology) -> SplitStatus {
        splits::status(topology, &self.cluster_load(topology))
    }

    /// The moves that `topology` has and needs.
    pub(crate) fn balance_of(&self, topology: &Topology) -> BalanceReport {
        let load = self.cluster_load(topology);
        let bytes_per_second = self.balancer.lock().bytes_per_second();
        balancer::report(topology, load, bytes_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_time_without_a_lease_restarts_the_silence() {
        let mut seen = Observations::default();
        let start = Instant::now();
        seen.note_lease(true, start);
        seen.watched_since.insert(NodeId(1), start);
        for (second, is_valid, watched) in [(1, false, 1), (9, true, 1), (15, false, 1), (20, true, 0)] {
            seen.note_lease(is_valid, start + Duration::from_secs(second));
            assert_eq!(seen.watched_since.len(), watched, "after {second} s");
        }
    }
}
