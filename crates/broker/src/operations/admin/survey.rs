//! The state of the nodes and the broker groups, gathered from all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::admin::GroupStatus;
use duolog_cluster::{Call, CallResult};
use duolog_node::disk_space::DiskState;
use duolog_raft::types::type_config::Member;
use duolog_state::reader;
use duolog_types::loss::LossStatus;
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};

use super::Admin;
use super::health::{self, Health, HealthStatus, Problem};
use crate::operations::Operations;

/// The warning in the cluster's health.
const EXPIRY_PAUSED: &str = "expiry is paused, so the disks fill up: check `duolog cluster expiry status`, and then \
                                 run `duolog cluster expiry resume`";
const RECOVERY_HOLD: &str = "expiry is paused since a recovery, and so are size limits and garbage collection, so the disks \
                             fill up: check `duolog cluster expiry status`, and then run `duolog cluster expiry resume`";
const RECOVERY_INCOMPLETE: &str = "a recovery is incomplete: repeat `duolog cluster recover`";

/// Returns the state of a node and of the broker groups that it leads.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Report;

/// What a node says about itself.
#[derive(Serialize, Deserialize)]
pub struct NodeReport {
    /// Its release.
    pub version: String,
    /// The time since its recovery.
    pub uptime: Duration,
    /// Whether its disk accepts writes.
    pub disk: DiskState,
    /// The size of that disk.
    pub total_bytes: u64,
    /// The free space on it.
    pub free_bytes: u64,
    /// Its addresses.
    pub member: Member,
    led: Vec<GroupStatus>,
    /// The highest broker group that it knows.
    last_group: Option<BrokerGroupId>,
    problems: Vec<Problem>,
}

impl Call for Report {
    const NAME: &'static str = "admin.cluster_report";
    type Service = Admin;
    type Response = NodeReport;

    async fn serve(self, Admin(operations): &Admin) -> CallResult<Self> {
        let replication = operations.replication();
        let space = replication.disk_space();
        let led =
            replication.groups().filter(|group| group.leadership().borrow().is_self).map(|group| group.id()).collect();
        Ok(NodeReport {
            version: duolog_types::VERSION.to_owned(),
            uptime: operations.0.started_at.elapsed(),
            disk: space.state,
            total_bytes: space.usage.total_bytes,
            free_bytes: space.usage.free_bytes,
            member: replication.own_member(),
            led: local_view(operations, led).await,
            last_group: replication.group_ids().into_iter().max(),
            problems: own_problems(operations),
        })
    }
}

/// Queries the replicas of some broker groups, as this node knows them. A group that it does not know has none.
pub async fn local_view(operations: &Operations, ids: Vec<BrokerGroupId>) -> Vec<GroupStatus> {
    let status = |id: BrokerGroupId| async move {
        let unknown = GroupStatus { id: id.0, term: 0, leader: None, replicas: Vec::new() };
        operations.replication().group_status(id).await.unwrap_or(unknown)
    };
    join_all(ids.into_iter().map(status)).await
}

/// The nodes that respond, and each broker group as its newest leader sees it. This node's view may be stale, so it stands in only
/// for a group without a leader.
pub async fn survey(operations: &Operations) -> (BTreeMap<NodeId, NodeReport>, Vec<GroupStatus>) {
    let mut reports = operations.calls().call_all(Report).await.responses;
    let mut led: Vec<GroupStatus> = reports.values_mut().flat_map(|report| std::mem::take(&mut report.led)).collect();
    led.sort_by_key(|group| group.term);
    let mut groups: BTreeMap<u32, GroupStatus> = led.into_iter().map(|group| (group.id, group)).collect();
    // This node's topology may be old, or still empty. Every cluster has at least one data group.
    let known = reports.values().filter_map(|report| report.last_group).chain(operations.replication().group_ids());
    let last = known.map(|group| group.0).fold(1, u32::max);
    let missing = (0..=last).filter(|id| !groups.contains_key(id)).map(BrokerGroupId).collect();
    let others = local_view(operations, missing).await;
    // A node that responded did not claim to lead these.
    let leaderless = |group: GroupStatus| {
        (group.id, GroupStatus { leader: group.leader.filter(|id| !reports.contains_key(&NodeId(*id))), ..group })
    };
    groups.extend(others.into_iter().map(leaderless));
    (reports, groups.into_values().collect())
}

/// The result of [`cluster_health`].
pub struct ClusterHealth {
    /// The nodes that respond.
    pub reports: BTreeMap<NodeId, NodeReport>,
    /// The broker groups.
    pub groups: Vec<GroupStatus>,
    /// The verdict on them and on the bucket.
    pub health: Health,
}

/// Queries the nodes and evaluates the health of the cluster. It needs no quorum.
pub async fn cluster_health(operations: &Operations) -> ClusterHealth {
    let ((reports, groups), bucket) = join(survey(operations), operations.bucket().status()).await;
    let mut health = health::evaluate(&groups);
    let (outages, warnings) = bucket.map(|status| (status.outages, status.problems)).unwrap_or_default();
    for message in outages {
        health.status = health.status.max(HealthStatus::Degraded);
        health.problems.push(Problem { status: HealthStatus::Degraded, message });
    }
    for problem in reports.values().flat_map(|report| &report.problems).chain(&expiry_problem(operations)) {
        health.status = health.status.max(problem.status);
        health.problems.push(problem.clone());
    }
    // These affect no client, so they must not block a rolling restart that waits for `healthy`.
    health.problems.extend(warnings.into_iter().map(|message| Problem { status: HealthStatus::Healthy, message }));
    let topology = operations.replication().topology();
    let count = topology.replica_count();
    let factor = topology.replication_factor as usize;
    // Other small clusters are small on purpose.
    if count < factor && topology.has_lost_nodes() {
        let message = format!(
            "nodes were lost, so each broker group has only {count} of {factor} replicas: add nodes, or lower the replication factor"
        );
        health.problems.push(Problem { status: HealthStatus::Healthy, message });
    }
    ClusterHealth { reports, groups, health }
}

fn expiry_problem(operations: &Operations) -> Option<Problem> {
    let (status, message) = match reader::recovery(&*operations.replicas.system().tables()) {
        Ok(Some(recovery)) if recovery.is_incomplete() => (HealthStatus::Degraded, RECOVERY_INCOMPLETE),
        Ok(Some(_)) => (HealthStatus::Healthy, RECOVERY_HOLD),
        Ok(None) | Err(_) => operations.is_expiry_paused().then_some((HealthStatus::Healthy, EXPIRY_PAUSED))?,
    };
    Some(Problem { status, message: message.to_owned() })
}

/// The problems of this node that its broker groups do not show.
fn own_problems(operations: &Operations) -> Vec<Problem> {
    let node = operations.node_id();
    let mut problems = operations.0.dependency_problems.lock().clone();
    problems.extend(dns_problem(node, &operations.replication().dns_failures()));
    // A past loss impairs no replica, so it is only a warning.
    for term in operations.replicas.terms() {
        let group = term.replica.id();
        let Some((status, time)) = crate::operations::loss::open_losses(&term).into_iter().max() else { continue };
        let loss = match status {
            _ if group.is_system() => "reports that promoted mirrors may lack acknowledged records",
            LossStatus::Discarded => "has lost records",
            _ => "may have lost acknowledged records",
        };
        // Without its date, it would look like a result of a failure that is still going on.
        let time = jiff::Timestamp::from_second(time.0 / 1_000).unwrap_or_default();
        let message = format!("broker group {group} {loss}: see `duolog loss list` for the failure of {time}");
        problems.push(Problem { status: HealthStatus::Healthy, message });
    }
    // A restart is the remedy, so this must not block one.
    problems.extend(operations.replication().tasks().stopped().into_iter().map(|reason| Problem {
        status: HealthStatus::Healthy,
        message: format!(
            "background work has stopped on node {node}, because {reason}. Restart the node, and report this bug"
        ),
    }));
    problems
}

fn dns_problem(node: NodeId, failures: &BTreeMap<NodeId, String>) -> Option<Problem> {
    let cause = failures.values().next()?;
    let peers = health::named("node", &Vec::from_iter(failures.keys()));
    let message = format!(
        "DNS on node {node} does not resolve {peers} ({cause}): it keeps the addresses that it knows, but only until it restarts"
    );
    Some(Problem { status: HealthStatus::Healthy, message })
}
