//! Tracks which nodes can reach a quorum. A node that cannot replicate to a majority is cut off, whatever the fault.
//! Records that it acknowledged asynchronously during its last lease may be lost.

use std::collections::BTreeMap;
use std::convert::identity;

/// The running nodes and the cut links.
pub struct Reach {
    up: Vec<bool>,
    /// The node whose disk is too full to accept entries.
    full: Option<u32>,
    /// Several faults may cut the same direction.
    cuts: BTreeMap<(u32, u32), Cuts>,
    /// Each node's reachability at the last check.
    reached: Vec<Reached>,
    /// For each node, the voter sets of its replicas. A replica has two during a membership change.
    configurations: Vec<Vec<Vec<u32>>>,
}

#[derive(Default)]
struct Cuts {
    sure: u32,
    /// Cuts that have ended, but may have left a dead connection that has not timed out.
    doubtful: u32,
}

#[derive(Clone, Copy)]
struct Reached {
    /// A bit for each node whose link is not certainly cut.
    nodes: u32,
    /// Whether these nodes are a majority of any voter set.
    at_best: bool,
    /// Whether they are a majority of every voter set, even if every doubtful connection is dead.
    at_worst: bool,
}

/// A node lost or regained its quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Lost(u32),
    Regained(u32),
}

impl Reach {
    /// Starts with the first `voters` of `nodes` up.
    pub fn new(voters: u32, nodes: u32) -> Self {
        Self {
            up: (0..nodes).map(|node| node < voters).collect(),
            full: None,
            cuts: BTreeMap::new(),
            reached: vec![Reached { nodes: 0, at_best: true, at_worst: true }; nodes as usize],
            configurations: vec![vec![(0..voters).collect()]; nodes as usize],
        }
    }

    pub fn set_configurations(&mut self, node: u32, configurations: Vec<Vec<u32>>) {
        self.configurations[node as usize] = configurations;
    }

    pub fn set_up(&mut self, node: u32, is_up: bool) {
        self.up[node as usize] = is_up;
    }

    pub fn set_full(&mut self, node: Option<u32>) {
        self.full = node;
    }

    pub fn is_up(&self, node: u32) -> bool {
        self.up[node as usize]
    }

    pub fn cut(&mut self, from: u32, to: u32) {
        self.cuts.entry((from, to)).or_default().sure += 1;
    }

    pub fn repair_link(&mut self, from: u32, to: u32) {
        self.cuts.entry((from, to)).or_default().sure -= 1;
    }

    pub fn doubt(&mut self, from: u32, to: u32) {
        self.cuts.entry((from, to)).or_default().doubtful += 1;
    }

    pub fn trust(&mut self, from: u32, to: u32) {
        self.cuts.entry((from, to)).or_default().doubtful -= 1;
    }

    /// A bit for the node itself and for each node that accepts entries and is reachable in both directions.
    fn nodes_reached(&self, node: u32, is_cut: impl Fn(&Cuts) -> bool) -> u32 {
        let is_open = |from, to| !self.cuts.get(&(from, to)).is_some_and(&is_cut);
        (0..self.up.len() as u32)
            .filter(|other| self.is_up(*other) && self.full != Some(*other))
            .filter(|other| is_open(node, *other) && is_open(*other, node))
            .fold(1 << node, |nodes, other| nodes | 1 << other)
    }

    /// For each voter set of `node`, whether `nodes` are a majority of it.
    fn majorities(&self, node: u32, nodes: u32) -> impl Iterator<Item = bool> {
        let has_majority =
            move |voters: &Vec<u32>| voters.iter().filter(|voter| nodes & 1 << **voter != 0).count() > voters.len() / 2;
        self.configurations[node as usize].iter().map(has_majority)
    }

    /// Returns the changes of running nodes since the last call.
    pub fn changes(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        for node in 0..self.up.len() as u32 {
            let nodes = self.nodes_reached(node, |cuts| cuts.sure > 0);
            let at_best = self.majorities(node, nodes).any(identity);
            let at_worst =
                self.majorities(node, self.nodes_reached(node, |cuts| cuts.sure + cuts.doubtful > 0)).all(identity);
            let before = std::mem::replace(&mut self.reached[node as usize], Reached { nodes, at_best, at_worst });
            if !self.is_up(node) {
                continue;
            }
            // Of several doubtful links, the lost one may have been the only one that worked.
            let lost_a_way = before.at_best && (!at_best || before.nodes & !nodes != 0);
            if !at_worst && (before.at_worst || lost_a_way) {
                changes.push(Change::Lost(node));
            } else if !before.at_worst && at_worst {
                changes.push(Change::Regained(node));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_followers_is_isolated() {
        let mut reach = Reach::new(3, 3);
        reach.set_up(1, false);
        assert_eq!(reach.changes(), []);
        reach.cut(2, 0);
        assert_eq!(reach.changes(), [Change::Lost(0), Change::Lost(2)]);
        reach.cut(2, 0);
        reach.repair_link(2, 0);
        assert_eq!(reach.changes(), []);
        reach.repair_link(2, 0);
        assert_eq!(reach.changes(), [Change::Regained(0), Change::Regained(2)]);
    }

    #[test]
    fn one_link_of_three_may_fail() {
        let mut reach = Reach::new(3, 3);
        reach.cut(0, 1);
        reach.cut(1, 0);
        assert_eq!(reach.changes(), []);
        reach.cut(0, 2);
        assert_eq!(reach.changes(), [Change::Lost(0)]);
    }

    #[test]
    fn full_disk_isolates_only_leader_without_other_follower() {
        let mut reach = Reach::new(3, 3);
        reach.set_full(Some(2));
        assert_eq!(reach.changes(), []);
        reach.set_up(0, false);
        assert_eq!(reach.changes(), [Change::Lost(1)]);
        reach.set_full(None);
        assert_eq!(reach.changes(), [Change::Regained(1)]);
    }

    #[test]
    fn either_of_two_uncertain_links_may_be_the_last() {
        let mut reach = Reach::new(3, 3);
        reach.doubt(0, 1);
        reach.doubt(0, 2);
        assert_eq!(reach.changes(), [Change::Lost(0)]);
        reach.cut(2, 0);
        assert_eq!(reach.changes(), [Change::Lost(0)]);
        assert_eq!(reach.changes(), []);
        reach.repair_link(2, 0);
        assert_eq!(reach.changes(), []);
    }

    #[test]
    fn joint_membership_requires_both_majorities() {
        let mut reach = Reach::new(3, 4);
        (0..4).for_each(|node| reach.set_configurations(node, vec![vec![0, 1, 2], vec![0, 1, 2, 3]]));
        reach.set_up(2, false);
        assert_eq!(reach.changes(), [Change::Lost(0), Change::Lost(1)]);
        reach.set_up(3, true);
        // The new node has lost nothing, because it has never been leader.
        assert_eq!(reach.changes(), [Change::Regained(0), Change::Regained(1)]);
        (0..4).for_each(|node| reach.set_configurations(node, vec![vec![0, 1]]));
        assert_eq!(reach.changes(), []);
    }

    #[test]
    fn link_cut_counts_if_only_the_new_voters_had_a_quorum() {
        let mut reach = Reach::new(4, 4);
        (0..4).for_each(|node| reach.set_configurations(node, vec![vec![0, 1, 2], vec![1, 2, 3]]));
        reach.set_up(0, false);
        reach.set_up(2, false);
        let lost = [Change::Lost(1), Change::Lost(3)];
        assert_eq!(reach.changes(), lost);
        reach.cut(1, 3);
        assert_eq!(reach.changes(), lost);
    }

    #[test]
    fn link_cut_counts_even_if_earlier_cut_may_persist() {
        let mut reach = Reach::new(3, 3);
        let (cut, lost) = ([(0, 1), (0, 2)], [Change::Lost(0)]);
        cut.iter().for_each(|(from, to)| reach.cut(*from, *to));
        assert_eq!(reach.changes(), lost);
        for (from, to) in cut {
            reach.repair_link(from, to);
            reach.doubt(from, to);
        }
        assert_eq!(reach.changes(), []);
        cut.iter().for_each(|(from, to)| reach.cut(*from, *to));
        assert_eq!(reach.changes(), lost);
        for (from, to) in cut {
            reach.repair_link(from, to);
            reach.trust(from, to);
        }
        assert_eq!(reach.changes(), [Change::Regained(0)]);
    }
}
