//! Kafka's partition reassignments (KIP-455), as moves of broker groups.
//!
//! The partitions of a broker group move together. A request must therefore name all of them, so that it moves no data that the
//! client has not named.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_cluster::admin::{AdminError, ChangeTopology, TopologyChange};
use duolog_types::topology::Placement;
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::clock::deadline;
use crate::controller::Controller;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::{MetadataImage, TopicRef};

/// A broker group, and the [`Reassignment::replicas`] that are requested for some of its partitions.
type Target = (BrokerGroupId, Option<Vec<i32>>);

/// A request to move a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// Node ids, the preferred leader first. `None` cancels the move in progress.
    pub replicas: Option<Vec<i32>>,
}

/// The outcome of a valid [`Reassignment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reassigned {
    /// The partition has these replicas, or moves to them.
    Accepted,
    /// There is no move to cancel.
    NotMoving,
}

/// The move of a broker group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveView {
    /// The target, and then `removing`.
    pub replicas: Vec<NodeId>,
    /// The nodes that get a new replica. A node that is refilled is among them.
    pub adding: Vec<NodeId>,
    /// The nodes that have no replica afterwards.
    pub removing: Vec<NodeId>,
}

impl Controller {
    /// The moves in progress.
    #[must_use]
    pub fn moves(&self) -> BTreeMap<BrokerGroupId, MoveView> {
        let topology = self.replicas.cluster.topology();
        let moving = topology.groups.iter().filter(|(_, placement)| placement.moving.is_some());
        moving.map(|(group, placement)| (*group, move_view(placement))).collect()
    }

    /// Starts or cancels moves, and does not wait for their end. Results in order.
    ///
    /// # Errors
    /// `InvalidReplicaAssignment` or `InvalidReplicationFactor` with the reason; `RequestTimedOut`.
    pub async fn reassign(&self, requests: Vec<Reassignment>, timeout: Duration) -> Vec<ItemResult<Reassigned>> {
        let deadline = deadline(timeout);
        if let Err(error) = self.metadata.catch_up_catalog(deadline).await {
            return vec![Err(error); requests.len()];
        }
        let catalog = self.metadata.catalog();
        let mut named = BTreeMap::<Target, BTreeSet<TopicPartition>>::new();
        let targets = requests.into_iter().map(|request| {
            let location = catalog.partition(&request.topic, request.partition)?;
            let target = (location.group, request.replicas);
            named.entry(target.clone()).or_default().insert(location.partition);
            Ok(target)
        });
        let targets: Vec<ItemResult<Target>> = targets.collect();
        let mut results = BTreeMap::new();
        for (target, partitions) in named {
            let result = self.reassign_group(&catalog, &target, &partitions, deadline).await;
            results.insert(target, result);
        }
        targets.into_iter().map(|target| results[&target?].clone()).collect()
    }

    async fn reassign_group(
        &self,
        catalog: &MetadataImage,
        (group, replicas): &Target,
        named: &BTreeSet<TopicPartition>,
        deadline: Instant,
    ) -> ItemResult<Reassigned> {
        let group = *group;
        let topology = self.replicas.cluster.topology();
        let placement = topology.groups.get(&group).ok_or(BrokerError::LeaderNotAvailable)?;
        let change = match replicas {
            None if placement.moving.is_none() => return Ok(Reassigned::NotMoving),
            None => TopologyChange::CancelMoves(Some(group)),
            Some(replicas) => {
                let nodes = valid_nodes(replicas, |node| topology.nodes.contains_key(node))?;
                if nodes == target_nodes(placement) {
                    return Ok(Reassigned::Accepted);
                }
                if nodes.len() != topology.replica_count() {
                    return Err(BrokerError::InvalidReplicationFactor(format!(
                        "expected {} replicas, found {}: every topic has the cluster's replication factor, even if it was created with a \
                         lower one; declare that factor in the client, or change it with `duolog cluster alter`",
                        topology.replica_count(),
                        nodes.len()
                    )));
                }
                TopologyChange::Move { group, nodes }
            }
        };
        check_whole_group(catalog, group, named)?;
        let call = ChangeTopology { change, dry_run: false };
        match timeout_at(deadline, self.replicas.cluster.calls().call_leader(BrokerGroupId::SYSTEM, call)).await {
            Ok(Ok(_)) => {}
            Ok(Err(AdminError::Rejected(reason))) => return Err(BrokerError::InvalidReplicaAssignment(reason)),
            Ok(Err(error)) => return Err(BrokerError::RequestTimedOut(error.to_string())),
            Err(_) => return Err(BrokerError::RequestTimedOut("the catalog's leader did not respond".to_owned())),
        }
        // The client lists the moves next.
        self.metadata.catch_up_catalog(deadline).await?;
        Ok(Reassigned::Accepted)
    }
}

fn target_nodes(placement: &Placement) -> Vec<NodeId> {
    placement.target().iter().map(|replica| replica.node()).collect()
}

fn move_view(placement: &Placement) -> MoveView {
    let mut replicas = target_nodes(placement);
    let removing: BTreeSet<NodeId> =
        placement.removing().map(|replica| replica.node()).filter(|node| !replicas.contains(node)).collect();
    replicas.extend(&removing);
    let adding = placement.adding().map(|replica| replica.node()).collect();
    MoveView { replicas, adding, removing: removing.into_iter().collect() }
}

fn valid_nodes(replicas: &[i32], is_member: impl Fn(&NodeId) -> bool) -> ItemResult<Vec<NodeId>> {
    let rejected = |reason| Err(BrokerError::InvalidReplicaAssignment(reason));
    let mut nodes = Vec::new();
    for id in replicas {
        match u64::try_from(*id).ok().map(NodeId).filter(&is_member) {
            None => return rejected(format!("node {id} is not a member of the cluster")),
            Some(node) if nodes.contains(&node) => return rejected(format!("the replicas name node {id} twice")),
            Some(node) => nodes.push(node),
        }
    }
    if nodes.is_empty() { rejected("the list of replicas is empty".to_owned()) } else { Ok(nodes) }
}

fn check_whole_group(
    catalog: &MetadataImage,
    group: BrokerGroupId,
    named: &BTreeSet<TopicPartition>,
) -> ItemResult<()> {
    for topic in catalog.topics() {
        let mut hosted = topic.hosted_by(group).unwrap_or_default().iter().copied();
        if let Some(other) = hosted.find(|&partition| !named.contains(&TopicPartition { topic: topic.id, partition })) {
            return Err(BrokerError::InvalidReplicaAssignment(format!(
                "the partitions of broker group {group} move together, but the request lacks the same change for {}-{other}: name \
                 all of them, or use `duolog cluster balancer move` or `cancel` with `--broker-group {group}`",
                topic.row.name
            )));
        }
    }
    Ok(())
}
