//! The choice of preferred leaders. `placement::leader_balancer` transfers leadership to them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use duolog_types::topology::Topology;
use duolog_types::{BrokerGroupId, NodeId};

use super::traffic::Rates;

/// A transfer must take this share of the writes off the busier node, and at least this rate.
const GAIN_PERCENT_MIN: u64 = 20;
const GAIN_BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// Reorders the replicas of the data groups, until no available node could take a group from one that leads two more.
pub(super) fn balance(topology: &mut Topology, available: &[NodeId]) {
    while let Some(chain) = available.iter().find_map(|node| find_chain(topology, available, *node)) {
        for (group, position) in chain {
            topology.groups.entry(group).and_modify(|placement| placement.replicas.rotate_left(position));
        }
    }
}

/// Gives one busy group to another node, which may return a quiet one. That must help in every window, and keep the numbers of
/// groups even. So neither a burst nor [`balance`] moves a leader back.
pub(super) fn balance_traffic(topology: &mut Topology, available: &[NodeId], windows: &[Rates]) {
    let leaders: BTreeMap<BrokerGroupId, NodeId> =
        topology.data_groups().filter_map(|group| Some((group, topology.groups[&group].preferred_leader()?))).collect();
    if windows.is_empty() || windows.iter().any(|rates| !rates.keys().eq(leaders.keys())) {
        return;
    }
    let mut exchanges = Vec::new();
    for (&busy, &from) in leaders.iter().filter(|(_, node)| available.contains(node)) {
        for &to in available.iter().filter(|to| **to != from && topology.replica_on(busy, **to).is_some()) {
            let returnable = topology
                .data_groups()
                .filter(|group| leaders[group] == to && topology.replica_on(*group, from).is_some());
            exchanges.extend(returnable.map(Some).chain([None]).map(|quiet| Exchange { busy, quiet, from, to }));
        }
    }
    let gain = |exchange: &Exchange| windows.iter().map(|rates| exchange.gain(&leaders, rates)).min().flatten();
    exchanges.retain(|exchange| gain(exchange).is_some());
    exchanges.sort_by_cached_key(|exchange| Reverse(gain(exchange)));
    for Exchange { busy, quiet, from, to } in exchanges {
        let mut next = topology.clone();
        for (group, node) in quiet.map(|quiet| (quiet, from)).into_iter().chain([(busy, to)]) {
            next.groups.entry(group).and_modify(|placement| placement.replicas.sort_by_key(|id| id.node() != node));
        }
        if available.iter().all(|node| find_chain(&next, available, *node).is_none()) {
            *topology = next;
            return;
        }
    }
}

/// Node `from` gives the group `busy` to node `to`, and takes `quiet` from it.
struct Exchange {
    busy: BrokerGroupId,
    quiet: Option<BrokerGroupId>,
    from: NodeId,
    to: NodeId,
}

impl Exchange {
    /// By how many bytes per second the busier of the two nodes is relieved; `None` if that is not worth a transfer.
    fn gain(&self, leaders: &BTreeMap<BrokerGroupId, NodeId>, rates: &Rates) -> Option<u64> {
        let shifted = rates[&self.busy].checked_sub(self.quiet.map_or(0, |quiet| rates[&quiet]))?;
        let [from, to] = [self.from, self.to].map(|node| {
            leaders.iter().filter(|(_, leader)| **leader == node).map(|(group, _)| rates[group]).sum::<u64>()
        });
        let gain = from.checked_sub(to + shifted)?.min(shifted);
        (gain >= GAIN_BYTES_PER_SECOND_MIN.max(from / 100 * GAIN_PERCENT_MIN)).then_some(gain)
    }
}

/// The shortest chain of transfers from `start` to a node that leads at least two groups less. The two may share no group, so each
/// node between them takes one group and gives another. A transfer is a group and the position of its new leader.
fn find_chain(topology: &Topology, available: &[NodeId], start: NodeId) -> Option<Vec<(BrokerGroupId, usize)>> {
    let led_by = |node: NodeId| {
        topology.data_groups().filter(move |group| topology.groups[group].preferred_leader() == Some(node))
    };
    let count_max = led_by(start).count().checked_sub(2)?;
    let mut visited = BTreeSet::from([start]);
    let mut queue = VecDeque::from([(start, Vec::new())]);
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
