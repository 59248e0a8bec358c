//! The state of the nodes and the broker groups, gathered from all nodes.

use std::collections::BTreeMap;

use duolog_admin_api::{Disk, DiskState, HealthStatus};
use duolog_broker::{Call, CallResult};
use duolog_replication::Member;
use duolog_replication::admin::GroupStatus;
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::{NodeHandles, health};

/// Returns the state of a node and of the broker groups that it leads.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Report;

#[derive(Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub version: String,
    pub uptime_ms: u64,
    pub disk: Disk,
    pub member: Member,
    led: Vec<GroupStatus>,
    /// The highest broker group that it knows.
    last_group: Option<BrokerGroupId>,
}

impl Call for Report {
    const NAME: &'static str = "http.cluster_report";
    type Service = NodeHandles;
    type Response = NodeReport;

    async fn serve(self, node: &NodeHandles) -> CallResult<Self> {
        let replication = node.broker.replication();
        let space = replication.disk_space();
        let state = match space.state {
            duolog_replication::DiskState::Writable => DiskState::Writable,
            duolog_replication::DiskState::ReadOnly => DiskState::NearlyFull,
            duolog_replication::DiskState::Exhausted => DiskState::Full,
        };
        let led =
            replication.groups().filter(|group| group.leadership().borrow().is_self).map(|group| group.id()).collect();
        Ok(NodeReport {
            version: duolog_types::VERSION.to_owned(),
            uptime_ms: u64::try_from(node.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            disk: Disk { state, total_bytes: space.usage.total_bytes, free_bytes: space.usage.free_bytes },
            member: replication.own_member(),
            led: local_view(node, led).await,
            last_group: replication.group_ids().into_iter().max(),
        })
    }
}

/// Queries the replicas of some broker groups, as this node knows them. A group that it does not know has none.
pub(crate) async fn local_view(node: &NodeHandles, ids: Vec<BrokerGroupId>) -> Vec<GroupStatus> {
    let status = |id: BrokerGroupId| async move {
        let unknown = GroupStatus { id: id.0, term: 0, leader: None, replicas: Vec::new() };
        node.broker.replication().group_status(id).await.unwrap_or(unknown)
    };
    join_all(ids.into_iter().map(status)).await
}

/// The nodes that respond, and each broker group as its newest leader sees it. This node's view may be stale, so it stands in only
/// for a group without a leader.
pub(crate) async fn survey(node: &NodeHandles) -> (BTreeMap<NodeId, NodeReport>, Vec<GroupStatus>) {
    let mut reports = node.calls.call_all(Report).await.responses;
    let mut led: Vec<GroupStatus> = reports.values_mut().flat_map(|report| std::mem::take(&mut report.led)).collect();
    led.sort_by_key(|group| group.term);
    let mut groups: BTreeMap<u32, GroupStatus> = led.into_iter().map(|group| (group.id, group)).collect();
    // This node's topology may be old, or still empty. Every cluster has at least one data group.
    let known = reports.values().filter_map(|report| report.last_group).chain(node.broker.replication().group_ids());
    let last = known.map(|group| group.0).fold(1, u32::max);
    let missing = (0..=last).filter(|id| !groups.contains_key(id)).map(BrokerGroupId).collect();
    let others = local_view(node, missing).await;
    // A node that responded did not claim to lead these.
    let leaderless = |group: GroupStatus| {
        (group.id, GroupStatus { leader: group.leader.filter(|id| !reports.contains_key(&NodeId(*id))), ..group })
    };
    groups.extend(others.into_iter().map(leaderless));
    (reports, groups.into_values().collect())
}

/// Adds what the cluster lacks to an error.
pub(crate) async fn explain(node: &NodeHandles, mut error: ApiError) -> ApiError {
    let health = health::evaluate(&survey(node).await.1);
    let worst = health.problems.into_iter().filter(|problem| problem.status == health.status);
    for problem in worst.take(if health.status == HealthStatus::Unavailable { 3 } else { 1 }) {
        error.message = format!("{}; {}", error.message, problem.message);
    }
    error
}
