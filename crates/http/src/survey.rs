//! The state of the nodes and the broker groups, gathered from all nodes.

use std::collections::BTreeMap;

use duolog_admin_api::{Disk, DiskState, HealthStatus};
use duolog_broker::{Call, CallResult};
use duolog_replication::admin::GroupStatus;
use duolog_replication::{Member, RaftGroup};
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
        Ok(NodeReport {
            version: duolog_types::VERSION.to_owned(),
            uptime_ms: u64::try_from(node.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            disk: Disk { state, total_bytes: space.usage.total_bytes, free_bytes: space.usage.free_bytes },
            member: replication.own_member(),
            led: local_view(node, |group| group.leadership().borrow().is_self).await,
        })
    }
}

/// Queries the replicas of some broker groups, as this node knows them.
pub(crate) async fn local_view(node: &NodeHandles, is_selected: impl Fn(&RaftGroup) -> bool) -> Vec<GroupStatus> {
    let replication = node.broker.replication();
    let ids: Vec<BrokerGroupId> =
        replication.groups().filter(|group| is_selected(group)).map(|group| group.id()).collect();
    join_all(ids.into_iter().map(|id| replication.group_status(id))).await.into_iter().flatten().collect()
}

/// The nodes that respond, and each broker group as its newest leader sees it. This node's view may be stale, so it stands in only
/// for a group without a leader.
pub(crate) async fn survey(node: &NodeHandles) -> (BTreeMap<NodeId, NodeReport>, Vec<GroupStatus>) {
    let mut reports = node.calls.call_all(Report).await.responses;
    let mut led: Vec<GroupStatus> = reports.values_mut().flat_map(|report| std::mem::take(&mut report.led)).collect();
    led.sort_by_key(|group| group.term);
    let mut groups: BTreeMap<u32, GroupStatus> = led.into_iter().map(|group| (group.id, group)).collect();
    let others = local_view(node, |group| !groups.contains_key(&group.id().0)).await;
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
