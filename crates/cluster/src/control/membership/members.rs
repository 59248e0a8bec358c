//! The nodes of the cluster, as this node knows them.
//!
//! There are two sources. The topology has a new data directory before the system group's membership does. After a restart,
//! the membership is current while the topology is still being replayed.

use std::collections::{BTreeMap, BTreeSet};

use duolog_raft::types::type_config::{Member, RaftMembership};
use duolog_types::topology::{Departure, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, NodeId};

use crate::control::Shared;

impl Shared {
    /// Every node, with its current data directory.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, Member> {
        let topology = self.topology();
        let stored = self.system().membership();
        let ids = stored.nodes().map(|(id, _)| ReplicaId(*id).node()).chain(topology.nodes.keys().copied());
        let ids: BTreeSet<NodeId> = ids.collect();
        ids.into_iter().filter_map(|id| Some((id, current(&topology, stored.membership(), id)?))).collect()
    }

    /// One of [`Shared::members`].
    pub(crate) fn known_member(&self, node: NodeId) -> Option<Member> {
        let stored = self.system().membership();
        current(&self.topology(), stored.membership(), node)
    }

    /// Whether an operator has declared a data directory lost. A node that joined later knows that only from the topology.
    pub(crate) fn is_fenced(&self, incarnation: &str) -> bool {
        self.identity.is_fenced(incarnation) || self.topology().departed.get(incarnation) == Some(&Departure::Lost)
    }

    /// The groups that still count on a replica in an earlier data directory of this node.
    pub(crate) fn refilling(&self) -> Vec<BrokerGroupId> {
        let topology = self.topology();
        let node = self.node_id();
        let is_registered = topology.system_replica(node) == Some(self.system().replica_id());
        let refilling = topology.groups.iter().filter(|(group, placement)| {
            placement.all().any(|id| id.node() == node && (!is_registered || topology.is_lost(**group, id)))
        });
        refilling.map(|(group, _)| *group).collect()
    }
}

/// An incarnation that the topology knows neither as current nor as departed is newer than the topology. A learner is newer
/// than a voter of the same node.
fn current(topology: &Topology, membership: &RaftMembership, node: NodeId) -> Option<Member> {
    let newest = membership
        .nodes()
        .filter(|(id, member)| ReplicaId(**id).node() == node && !topology.departed.contains_key(&member.incarnation))
        .max_by_key(|(id, member)| {
            let is_old_voter = membership.get_joint_config().first().is_some_and(|voters| voters.contains(*id));
            (!topology.is_member(node, &member.incarnation), !is_old_voter)
        });
    newest.map(|(_, member)| &**member).or_else(|| Some(&topology.nodes.get(&node)?.member)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_directory_is_current_whichever_source_has_it() {
        let node = NodeId(1);
        let member = |name: &str| Member { incarnation: name.to_owned(), ..Member::default() };
        for order in [["a", "b"], ["b", "a"]] {
            for (registered, replicas) in [(0, 2), (1, 2), (2, 2), (2, 1)] {
                let mut topology = Topology::default();
                order[..registered].iter().for_each(|name| topology.register(node, member(name)));
                let nodes: BTreeMap<_, _> = order[..replicas]
                    .iter()
                    .map(|name| (ReplicaId::system(node, name).0, member(name).into()))
                    .collect();
                let voters = BTreeSet::from([ReplicaId::system(node, order[0]).0]);
                let membership = RaftMembership::new(vec![voters], nodes).unwrap();
                assert_eq!(current(&topology, &membership, node), Some(member(order[1])), "{registered} {replicas}");
            }
        }
    }
}
