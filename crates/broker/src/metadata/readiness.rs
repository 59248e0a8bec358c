//! Readiness.
//!
//! A starting node needs a leader of every broker group, and its own replicas caught up and in sync. Once it has been ready, only
//! the catalog and the replicas that have been in sync count. So a node stays ready while a replica arrives or leaves, and while
//! a group on other nodes has no leader.

use std::collections::BTreeMap;

use duolog_cluster::LEADER_MISSED_MAX;
use duolog_types::BrokerGroupId;
use duolog_types::topology::ReplicaId;

use crate::metadata::cache::MetadataCache;

/// What the node has reached since its start.
#[derive(Default)]
pub(super) struct Readiness {
    has_been_ready: bool,
    /// The local voters that have been caught up and in sync.
    established: BTreeMap<BrokerGroupId, ReplicaId>,
}

impl MetadataCache {
    /// The reasons why this node is not ready; empty if it is.
    pub(crate) fn unready(&self) -> Vec<String> {
        let cluster = &self.replicas.cluster;
        let own = self.replicas.node_id;
        if cluster.is_stopping() {
            return vec!["this node is stopping".to_owned()];
        }
        // This comes first: until the catalog has caught up, the topology may be an old one.
        let of_catalog = self.leader_problem(BrokerGroupId::SYSTEM).or_else(|| self.lag_problem(BrokerGroupId::SYSTEM));
        let topology = cluster.topology();
        if !self.catalog().initialized || !topology.is_member(own, &cluster.identity().get().incarnation.0) {
            return vec!["this node is waiting to form or join a cluster".to_owned()];
        }
        let mut reasons = Vec::from_iter(of_catalog);
        let mut state = self.readiness.lock();
        for (&group, placement) in &topology.groups {
            let stays =
                |replica: &ReplicaId| placement.replicas.contains(replica) && placement.target().contains(replica);
            let voter = topology.replica_on(group, own).filter(stays);
            let problem = self.leader_problem(group).or_else(|| self.voter_problem(group, voter?));
            // A short move can remove the replica before this node's catalog has its start.
            let voter = voter.filter(|_| problem.is_none() || !self.is_voted_out(group));
            match (voter, &problem) {
                (None, _) => _ = state.established.remove(&group),
                (Some(replica), None) => _ = state.established.insert(group, replica),
                (Some(_), Some(_)) => {}
            }
            if !state.has_been_ready || voter.is_some_and(|replica| state.established.get(&group) == Some(&replica)) {
                reasons.extend(problem);
            }
        }
        reasons.dedup();
        let refills = cluster.refilling().into_iter();
        reasons.extend(refills.map(|group| format!("this node is refilling its lost replica of broker group {group}")));
        state.has_been_ready |= reasons.is_empty();
        reasons
    }

    /// Why this node reaches no leader of a broker group that a quorum confirms.
    pub(crate) fn leader_problem(&self, group: BrokerGroupId) -> Option<String> {
        match self.group_leader(group) {
            None => Some(format!("broker group {group} has no known leader")),
            Some(leader) if self.replicas.cluster.leader_missed(group) >= LEADER_MISSED_MAX => Some(format!(
                "broker group {group} has no reachable leader with a quorum: the last leader was node {leader}"
            )),
            Some(_) => None,
        }
    }

    /// Whether the newest voters that the local replica knows exclude it.
    fn is_voted_out(&self, group: BrokerGroupId) -> bool {
        let Some(local) = self.replicas.cluster.group(group) else { return false };
        local.voting_replicas().pop().is_some_and(|voters| !voters.contains(&local.replica_id()))
    }

    fn lag_problem(&self, group: BrokerGroupId) -> Option<String> {
        let has_caught_up = self.replicas.local(group).is_some_and(|replica| replica.group().has_caught_up());
        (!has_caught_up).then(|| format!("this node has not caught up in broker group {group}"))
    }

    fn voter_problem(&self, group: BrokerGroupId, voter: ReplicaId) -> Option<String> {
        let local = self.replicas.cluster.group(group).filter(|local| local.replica_id() == voter);
        let is_in_sync = local.is_some_and(|local| local.is_in_sync() || local.current_leadership().is_self);
        self.lag_problem(group)
            .or_else(|| (!is_in_sync).then(|| format!("this node is not in sync in broker group {group}")))
    }
}
