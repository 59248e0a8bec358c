//! The detection of a partial cut: two running nodes cannot connect, in one direction or in both.
//!
//! Raft may keep both as leaders, but transactions and forwarded requests between them fail. So the end with more broken links is
//! unfit, or both ends if they have equally many. Leadership then moves to nodes that all others reach.

use std::collections::{BTreeMap, BTreeSet};

use duolog_node::fitness::{Fitness, UnfitReason};
use duolog_types::{NodeId, list};

/// The consecutive rounds of probes that set or clear the reason. Nodes notice a start or a crash up to two rounds apart.
const ROUNDS_MIN: u32 = 4;

/// The result of one node's last round of probes.
#[derive(Debug, Clone, Default)]
pub(super) struct Reach {
    pub(super) reached: BTreeSet<NodeId>,
    pub(super) unreached: BTreeSet<NodeId>,
}

/// Sets and clears [`UnfitReason::Network`].
#[derive(Default)]
pub(super) struct CutMonitor {
    /// The consecutive rounds that contradict the current fitness.
    rounds: u32,
}

impl CutMonitor {
    /// Takes the [`cut_peers`] of a round.
    pub(super) fn update(&mut self, fitness: &Fitness, peers: Vec<NodeId>) {
        self.rounds = if peers.is_empty() == fitness.has(UnfitReason::Network) { self.rounds + 1 } else { 0 };
        if self.rounds < ROUNDS_MIN {
            return;
        }
        self.rounds = 0;
        if peers.is_empty() {
            return fitness.clear(UnfitReason::Network);
        }
        let description = format!(
            "connections fail between it and these running nodes: {}; check the routes, firewalls and DNS",
            list(peers)
        );
        fitness.set(UnfitReason::Network, description);
    }
}

/// The peers whose broken link counts against node `own`. `reaches` has this node and those that responded. `heard` has the
/// leaders whose heartbeats arrive.
pub(super) fn cut_peers(own: NodeId, reaches: &BTreeMap<NodeId, Reach>, heard: BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut running = heard;
    running.extend(reaches.keys().chain(reaches.values().flat_map(|reach| &reach.reached)));
    let mut broken = BTreeMap::<NodeId, BTreeSet<NodeId>>::new();
    for (&from, reach) in reaches {
        for &to in reach.unreached.intersection(&running) {
            broken.entry(from).or_default().insert(to);
            broken.entry(to).or_default().insert(from);
        }
    }
    let peers = broken.remove(&own).unwrap_or_default();
    peers.iter().copied().filter(|peer| broken.get(peer).is_some_and(|links| links.len() <= peers.len())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unfit ones of `count` nodes, if these connections fail. The last node leads.
    fn unfit(count: u64, cuts: &[(u64, u64)]) -> Vec<u64> {
        let connects = |from, to| !cuts.contains(&(from, to));
        let reach = |from| {
            let others = (0..count).filter(|to| *to != from).map(NodeId);
            let (reached, unreached) = others.partition(|to| connects(from, to.0));
            (NodeId(from), Reach { reached, unreached })
        };
        let is_unfit = |&own: &u64| {
            let reaches = (0..count).filter(|node| connects(own, *node)).map(reach).collect();
            let heard = BTreeSet::from_iter(connects(count - 1, own).then_some(NodeId(count - 1)));
            !cut_peers(NodeId(own), &reaches, heard).is_empty()
        };
        (0..count).filter(is_unfit).collect()
    }

    #[test]
    fn end_with_more_broken_links_is_unfit() {
        for (count, cuts, expected) in [
            (3, &[][..], &[][..]),
            (3, &[(0, 1), (1, 0), (0, 2), (2, 0)], &[]),
            (3, &[(0, 1), (1, 0)], &[0, 1]),
            (3, &[(0, 1)], &[0, 1]),
            (3, &[(0, 1), (0, 2)], &[0]),
            (3, &[(1, 0), (2, 0)], &[0]),
            (5, &[(0, 1), (1, 0), (0, 2), (2, 0)], &[0]),
        ] {
            assert_eq!(unfit(count, cuts), expected, "{cuts:?}");
        }
    }

    #[test]
    fn only_consecutive_rounds_change_the_fitness() {
        let fitness = Fitness::default();
        let mut monitor = CutMonitor::default();
        let states = "xxx.xxxx...x....".chars().map(|round| {
            monitor.update(&fitness, Vec::from_iter((round == 'x').then_some(NodeId(1))));
            if fitness.is_fit() { '.' } else { 'x' }
        });
        assert_eq!(states.collect::<String>(), ".......xxxxxxxx.");
    }
}
