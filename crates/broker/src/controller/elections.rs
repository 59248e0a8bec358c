//! Leader administration: ElectLeaders and the quorum of the system group.
//!
//! A broker group has one leader for all its partitions, so an election for one of them moves them all.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_cluster::admin::TransferToPreferred;
use duolog_types::{BrokerGroupId, LeaderEpoch, NodeId};
use tokio::time::Instant;

use crate::clock::deadline;
use crate::controller::Controller;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::describe::{QuorumReplica, QuorumView};
use crate::metadata::image::TopicRef;

/// The type of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica, which is the preferred leader.
    Preferred,
    /// Any replica, even one that may lack records.
    Unclean,
}

/// The outcome of a successful election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Elected {
    /// The requested leader was already the leader.
    NotNeeded,
    /// The requested leader was elected.
    Done,
}

impl Controller {
    /// Elects leaders of partitions. A broker group has one leader, so its other partitions move too. Results in order.
    ///
    /// # Errors
    /// `PreferredLeaderNotAvailable`, `EligibleLeadersNotAvailable`.
    pub async fn elect_leaders(
        &self,
        partitions: Vec<(TopicRef, i32)>,
        election: Election,
        timeout: Duration,
    ) -> Vec<ItemResult<Elected>> {
        let deadline = deadline(timeout);
        let mut by_group: BTreeMap<BrokerGroupId, ItemResult<Elected>> = BTreeMap::new();
        let mut results = Vec::with_capacity(partitions.len());
        for (topic, number) in partitions {
            let group = match self.metadata.locate(&topic, number) {
                Ok(location) => location.group,
                Err(error) => {
                    results.push(Err(error));
                    continue;
                }
            };
            // Elect once per broker group, or its second partition would report `NotNeeded`.
            let elected = match by_group.get(&group) {
                Some(elected) => elected.clone(),
                None => elect_group(self, group, election, deadline).await,
            };
            by_group.insert(group, elected.clone());
            results.push(elected);
        }
        results
    }

    /// The Raft group of the catalog.
    ///
    /// # Errors
    /// `LeaderNotAvailable`.
    pub async fn system_quorum(&self) -> ItemResult<QuorumView> {
        let status = self.replicas.cluster.group_status(BrokerGroupId::SYSTEM).await;
        let status = status.ok_or(BrokerError::LeaderNotAvailable)?;
        let leader = NodeId(status.leader.ok_or(BrokerError::LeaderNotAvailable)?);
        let of_leader = status.replicas.iter().find(|replica| replica.node_id == leader.0 && replica.reachable);
        let of_leader = of_leader.ok_or(BrokerError::LeaderNotAvailable)?;
        Ok(QuorumView {
            leader,
            leader_epoch: LeaderEpoch(i32::try_from(status.term).unwrap_or(i32::MAX)),
            committed_next: of_leader.applied_next,
            replicas: status
                .replicas
                .iter()
                .map(|replica| QuorumReplica {
                    node: NodeId(replica.node_id),
                    is_voter: replica.voter,
                    log_end_next: replica.reachable.then(|| replica.last_index.map_or(0, |last| last + 1)),
                })
                .collect(),
        })
    }
}

async fn elect_group(
    controller: &Controller,
    group: BrokerGroupId,
    election: Election,
    deadline: Instant,
) -> ItemResult<Elected> {
    let route = controller.replicas.cluster.route(group);
    let leader = route.leader;
    let preferred = route.replicas.first().copied();
    match (election, leader) {
        (Election::Unclean, Some(_)) => Ok(Elected::NotNeeded),
        // Raft elects a leader as soon as it can. A client must not force one that lacks committed entries.
        (Election::Unclean, None) => Err(BrokerError::EligibleLeadersNotAvailable),
        (Election::Preferred, leader) if leader.is_some() && leader == preferred => Ok(Elected::NotNeeded),
        (Election::Preferred, _) => transfer_leadership(controller, group, preferred, deadline).await,
    }
}

async fn transfer_leadership(
    controller: &Controller,
    group: BrokerGroupId,
    preferred: Option<NodeId>,
    deadline: Instant,
) -> ItemResult<Elected> {
    let preferred = preferred
        .ok_or_else(|| BrokerError::PreferredLeaderNotAvailable(format!("broker group {group} has no voters yet")))?;
    let cluster = &controller.replicas.cluster;
    let transfer = cluster.calls().call_leader_once(group, TransferToPreferred(group));
    if let Ok(Err(error)) = tokio::time::timeout_at(deadline, transfer).await {
        return Err(BrokerError::PreferredLeaderNotAvailable(error.to_string()));
    }
    let mut routes = cluster.watch_routes();
    let leads = async {
        while cluster.calls().leader(group) != Some(preferred) {
            routes.changed().await.ok()?;
        }
        Some(())
    };
    match tokio::time::timeout_at(deadline, leads).await {
        Ok(Some(())) => Ok(Elected::Done),
        Ok(None) | Err(_) => Err(BrokerError::PreferredLeaderNotAvailable(format!(
            "node {preferred} does not lead broker group {group} yet; the transfer may still complete"
        ))),
    }
}
