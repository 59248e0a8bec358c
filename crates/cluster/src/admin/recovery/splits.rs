//! The steps of a rebuild that repeat what the catalog or a parent has lost of a split.

use std::collections::BTreeMap;
use std::iter::successors;

use duolog_node::Backoff;
use duolog_raft::storage::snapshot::SnapshotSource;
use duolog_state::command::{CatalogCommand, Command, Response, SplitCommand};
use duolog_state::reader;
use duolog_types::split::{SplitIntent, SplitReason};
use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId, TopicPartition};
use tokio::time::Instant;

use super::survey::Survey;
use super::survivor::Inspect;
use super::{Rebuilder, STEP_LIMIT, SYSTEM};
use crate::admin::AdminError;
use crate::control::calls::Calls;

/// Checks that a rebuilt catalog has lost no broker group of which a node has data. A new group would get its id, and the
/// node would delete that data.
pub(in crate::admin) async fn check_free_ids(calls: &Calls, topology: &Topology) -> Result<(), AdminError> {
    // No group is added during a split.
    if topology.running_split().is_some() || !topology.has_lost_nodes() {
        return Ok(());
    }
    let nodes: Vec<NodeId> = topology.nodes.iter().filter(|(_, node)| !node.is_leaving).map(|(id, _)| *id).collect();
    let gathered = calls.call_each(nodes, Inspect { fence: Vec::new() }).await;
    for (node, found) in &gathered.responses {
        let mut groups = found.replicas.keys().copied().chain(found.forks.iter().map(|fork| fork.intent.child));
        if let Some(group) = groups.find(|group| !topology.groups.contains_key(group)) {
            return Err(AdminError::Rejected(format!(
                "node {node} has data of broker group {group}, which the catalog has lost. A new group would replace it. \
                 Save the node's data directory, and then remove the node"
            )));
        }
    }
    gathered.warnings.first().map_or(Ok(()), |warning| {
        Err(AdminError::Rejected(format!(
            "a rebuilt cluster adds a broker group only while all nodes respond: {warning}"
        )))
    })
}

impl Rebuilder<'_> {
    /// Adds the children to the catalog that it lacks, and of which a survivor has a fork.
    pub(super) async fn record_forks(&self) -> Result<(), AdminError> {
        let survey = self.survey(Vec::new()).await?;
        let forks: BTreeMap<_, _> =
            survey.0.into_values().flat_map(|node| node.forks).map(|fork| (fork.intent.child, fork)).collect();
        for (child, fork) in forks {
            if !self.shared.topology().groups.contains_key(&child) {
                let restore = SplitCommand::Restore { intent: Box::new(fork.intent), index: fork.index };
                self.commit(SYSTEM, child, Command::Catalog(CatalogCommand::Split(restore))).await?;
            }
        }
        Ok(())
    }

    /// The group after `previous`. A decided split and the forks of the earlier groups reach the topology before it is `None`.
    pub(super) async fn next_group(&self, previous: BrokerGroupId) -> Result<Option<BrokerGroupId>, AdminError> {
        let next = BrokerGroupId(previous.0 + 1);
        let attempt = || async {
            let topology = self.shared.current_topology().await?;
            if topology.groups.contains_key(&next) {
                return Ok(Some(next));
            }
            if let Some(SplitIntent { parent, .. }) = topology.splits.intent {
                return Err(AdminError::Unavailable(format!("broker group {parent} has not completed its split yet")));
            }
            self.record_forks().await?;
            Ok(self.shared.current_topology().await?.groups.contains_key(&next).then_some(next))
        };
        Backoff::until(Instant::now() + STEP_LIMIT).retry(attempt, |_| true).await
    }

    /// Waits until the leader of a group has applied its log, which may hold a split.
    pub(super) async fn await_applied(&self, group: BrokerGroupId) -> Result<(), AdminError> {
        let attempt = || async {
            let busy = || AdminError::Unavailable(format!("broker group {group} has not applied its log yet"));
            let node = self.shared.leader_of(group).1.ok_or_else(busy)?;
            let member = self.shared.known_member(node).ok_or_else(busy)?;
            let status = self.shared.query_status(group, node, &member).await.ok_or_else(busy)?;
            let is_applied = status.applied.map(|applied| applied.term) == status.vote.map(|vote| vote.term);
            if status.is_leader && is_applied { Ok(()) } else { Err(busy()) }
        };
        Backoff::until(Instant::now() + STEP_LIMIT).retry(attempt, |_| true).await
    }

    /// Gives a child without a log a replica where its last copy is: in a fork, or else in its parent. The child may have moved
    /// away from there.
    fn place_on_last_copy(&self, topology: &mut Topology, child: BrokerGroupId, survey: &Survey) {
        let forked = survey.0.iter().find_map(|(node, found)| {
            let fork = found.forks.iter().find(|fork| fork.intent.child == child)?;
            fork.intent.placement.all().find(|replica| replica.node() == *node)
        });
        let parent = survey.survivors(topology.splits.children[&child].parent).into_iter().next();
        let replica = forked.or_else(|| topology.replicas_for(child, &[parent?.replica.node()]).pop());
        let replicas = &mut topology.groups.get_mut(&child).expect("a child is a group").replicas;
        replicas.extend(replica.filter(|replica| !replicas.contains(replica)));
    }

    /// Proposes a child's split again. It changes only a parent that has lost it, which then forks unless the child has a log.
    pub(super) async fn repeat_split(&self, child: BrokerGroupId) -> Result<(), AdminError> {
        let survey = self.survey(Vec::new()).await?;
        if !survey.has_log(child) {
            let place = |topology: &mut Topology| {
                self.place_on_last_copy(topology, child, &survey);
                Ok(())
            };
            self.shared.update_topology(place).await?;
        }
        let topology = self.shared.current_topology().await?;
        let children = &topology.splits.children;
        let mut placement = topology.groups[&child].clone();
        placement.founders.clear();
        if !survey.has_log(child) {
            // The lost founders stay members, so that the child has no leader before its own rebuild.
            let member = |node| self.plan.lost.get(&node).unwrap_or(&topology.nodes[&node].member).clone();
            placement.founders = placement.replicas.iter().map(|id| (*id, member(id.node()))).collect();
        }
        let topics = reader::topics(self.shared.system().cell.files().tables());
        let mut partitions = Vec::new();
        for (topic, row) in topics.map_err(|error| AdminError::Unavailable(error.to_string()))? {
            for (partition, host) in (0..).zip(row.partitions) {
                if successors(Some(host), |id| children.get(id).map(|point| point.parent)).any(|id| id == child) {
                    partitions.push(TopicPartition { topic, partition });
                }
            }
        }
        partitions.sort_unstable();
        let parent = children[&child].parent;
        let intent = SplitIntent { parent, child, placement, partitions, reason: SplitReason::Manual };
        self.commit(parent, child, Command::Split(Box::new(intent))).await
    }

    async fn commit(&self, group: BrokerGroupId, child: BrokerGroupId, command: Command) -> Result<(), AdminError> {
        let command = command.encode(self.shared.system().feature_level());
        let deadline = (Instant::now() + STEP_LIMIT).into_std();
        let reason = match self.shared.propose(group, command, FlushPolicy::Now, deadline).await {
            Ok((_, response)) if matches!(response.0, Response::Ok | Response::Unchanged | Response::Split { .. }) => {
                return Ok(());
            }
            Ok((_, response)) => response.to_string(),
            Err(error) => error.to_string(),
        };
        Err(AdminError::Unavailable(format!("failed to repeat the split that created broker group {child}: {reason}")))
    }
}
