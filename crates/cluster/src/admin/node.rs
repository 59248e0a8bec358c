//! The admin calls about one node: draining, leadership, log cleaning and recovery after a power loss.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::Backoff;
use duolog_node::disk_space::DiskState;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::cleaning::CleanerStatus;
use duolog_types::BrokerGroupId;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::{AdminError, AdminService};
use crate::control::Shared;
use crate::control::calls::{Call, CallResult};
use crate::control::placement::leader_balancer;

/// How long a drain waits for the election after a transfer, and for the members to learn its result.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(3);

/// Starts or stops draining. A drained node leads a broker group only if no other node can.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Drain {
    /// Whether the node is drained from now on.
    pub on: bool,
}

impl Call for Drain {
    const NAME: &'static str = "admin.drain";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        shared
            .drain
            .set(self.on)
            .map_err(|error| AdminError::Rejected(format!("failed to update drain.json: {error}")))?;
        if self.on {
            leader_balancer::transfer_all_leaderships(shared).await;
            join_all(shared.groups().as_slice().iter().map(|group| wait_for_successor(shared, group))).await;
        }
        let led: Vec<String> = shared
            .groups()
            .filter(|group| group.leadership().borrow().is_self)
            .map(|group| group.id().to_string())
            .collect();
        let node = shared.node_id();
        let line = match (self.on, led.is_empty()) {
            (true, true) => format!("node {node} is drained: it leads no broker groups"),
            (true, false) => {
                let led = led.join(", ");
                return Err(AdminError::Rejected(format!(
                    "node {node} still leads broker groups {led}: no other node is ready. It will transfer leadership as soon as one is"
                )));
            }
            (false, _) => format!("node {node} is no longer drained: it resumes leadership once it has caught up"),
        };
        Ok(vec![line])
    }
}

/// Waits until the responding members follow another leader. A member with a slow disk names this node after the end of a transfer,
/// until it has stored the new term.
async fn wait_for_successor(shared: &Shared, group: &RaftGroup) {
    let mut backoff = Backoff::until(Instant::now() + SUCCESSOR_WAIT);
    while !group.current_leadership().is_self {
        let members = group.members();
        let queries = members.iter().map(|view| shared.query_status(group.id(), view.node_id, &view.member));
        let votes = Vec::from_iter(join_all(queries).await.into_iter().filter_map(|status| status?.vote));
        if votes.iter().all(|vote| vote.committed && vote.node_id != group.replica_id().0) || !backoff.wait().await {
            return;
        }
    }
}

/// Transfers the leadership of a broker group that the node leads to its preferred leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransferToPreferred(pub BrokerGroupId);

impl Call for TransferToPreferred {
    const NAME: &'static str = "admin.transfer_to_preferred";
    type Service = AdminService;
    type Response = ();

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let group = service.group(self.0)?;
        leader_balancer::transfer_to_preferred(&service.0, &group).await.map_err(AdminError::Rejected)
    }
}

/// Returns the status of the node's log cleaners.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeCleaners;

impl Call for DescribeCleaners {
    const NAME: &'static str = "admin.describe_cleaners";
    type Service = AdminService;
    type Response = Vec<(BrokerGroupId, CleanerStatus)>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        Ok(cleaners(shared))
    }
}

/// Starts a full cleaning of the node's logs. It has ended in a broker group when [`CleanerStatus::completed`] reaches the
/// response's [`CleanerStatus::requested`]. A restart cancels it and resets both numbers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Clean;

impl Call for Clean {
    const NAME: &'static str = "admin.clean";
    type Service = AdminService;
    type Response = Vec<(BrokerGroupId, CleanerStatus)>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        // A replica that has just started may have no leader and unapplied segments, so its cleaning would be incomplete. A node
        // that is short of space may be unable to catch up.
        if shared.disk_space().state == DiskState::Writable
            && let Some(group) = shared.groups().find(|group| !group.has_caught_up())
        {
            let reason = format!("broker group {} has not caught up since the node started", group.id());
            return Err(AdminError::Unavailable(reason));
        }
        for group in shared.groups() {
            group.maintenance.request_cleaning();
        }
        Ok(cleaners(shared))
    }
}

fn cleaners(shared: &Shared) -> Vec<(BrokerGroupId, CleanerStatus)> {
    shared.groups().map(|group| (group.id(), group.maintenance.cleaner_status().borrow().clone())).collect()
}

/// Lists the data at risk if the node votes again. The list is empty unless the node is guarded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Recover {
    /// Whether to also release the power-loss guard.
    pub accept_loss: bool,
}

impl Call for Recover {
    const NAME: &'static str = "admin.recover";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        let lines = describe_loss(shared).await;
        if self.accept_loss {
            shared.guard.release_all().map_err(|error| AdminError::Rejected(error.to_string()))?;
        }
        Ok(lines)
    }
}

/// Describes, per guarded group, the local log, the other members' logs and the possible loss.
async fn describe_loss(shared: &Arc<Shared>) -> Vec<String> {
    let mut lines = Vec::new();
    for group in shared.guard.guarded().into_iter().filter_map(|id| shared.group(id)) {
        let own = group.log().last().map_or(0, |(_, index)| index.0 + 1);
        let mut unreachable = BTreeSet::new();
        let mut best = own;
        for view in group.members().into_iter().filter(|view| view.voter && view.node_id != shared.node_id()) {
            match shared.query_status(group.id(), view.node_id, &view.member).await {
                Some(status) => best = best.max(status.last.map_or(0, |id| id.index + 1)),
                None => {
                    unreachable.insert(view.node_id.0);
                }
            }
        }
        let unreachable = duolog_types::list(unreachable);
        lines.push(format!(
            "broker group {}: this node lost power and has {own} entries; reachable members have up to {best}. Unreachable \
             members: {unreachable}. Accepting the loss discards each record of a flush=async topic that was \
             acknowledged in the last flush interval before the power loss and that no reachable member holds. With \
             replication=async it also discards records that only an unreachable member holds",
            group.id()
        ));
    }
    lines
}
