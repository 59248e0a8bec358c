//! The choice of preferred leaders. `placement::leader_balancer` transfers leadership to them.

use std::collections::{BTreeSet, VecDeque};

use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, NodeId};

/// Reorders the replicas of the data groups, until no available node could take a group from one that leads two more.
pub(super) fn balance(topology: &mut Topology, available: &[NodeId]) {
    while let Some(chain) = available.iter().find_map(|node| find_chain(topology, available, *node)) {
        for (group, position) in chain {
            topology.groups.entry(group).and_modify(|placement| placement.replicas.rotate_left(position));
        }
    }
}

/// The shortest chain of transfers from `start` to a node that leads at least two groups less. The two may share no group, so each
/// node between them takes one group and gives another. A transfer is a group and the position of its new leader.
fn find_chain(topology: &Topology, available: &[NodeId], start: NodeId) -> Option<Vec<(BrokerGroupId, usize)>> {
    let led_by =
        |node: NodeId| topology.data_groups().filter(move |group| topology.groups[group].replicas[0].node() == node);
    let count_max = led_by(start).count().checked_sub(2)?;
    let (mut visited, mut queue) = (BTreeSet::from([start]), VecDeque::from([(start, Vec::new())]));
    while let Some((node, chain)) = queue.pop_front() {
        if led_by(node).count() <= count_max {
            return Some(chain);
        }
        for group in led_by(node) {
            for (position, replica) in topology.groups[&group].replicas.iter().enumerate() {
                if available.contains(&replica.node()) && visited.insert(replica.node()) {
                    queue.push_back((replica.node(), [&chain[..], &[(group, position)]].concat()));
                }
            }
        }
    }
    None
}
