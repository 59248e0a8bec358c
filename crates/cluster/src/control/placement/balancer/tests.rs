//! The balancer on a model cluster, whose moves complete when a test says so.

use duolog_types::split::{SplitPoint, SplitReason};
use duolog_types::topology::Placement;
use duolog_types::{BrokerGroupId, LogIndex, SplitMix64};

use super::splits::{JOIN_WAIT_MS, SplitNeed};
use super::status::shared_racks;
use super::*;

const GIB: u64 = 1 << 30;
const HOUR_MS: u64 = 3_600_000;

struct Model {
    topology: Topology,
    /// By group id. The default is 10.
    group_gib: BTreeMap<u32, u64>,
    /// By node id. The default is 1,000.
    disk_gib: BTreeMap<u64, u64>,
    silent_ms: BTreeMap<u64, u64>,
    /// The load, except for its nodes.
    observed: ClusterLoad,
}

/// A node in the rack with this letter, or in none for `-`.
fn member(id: u64, rack: char) -> (NodeId, Member) {
    (
        NodeId(id),
        Member { incarnation: format!("disk-{id}"), rack: (rack != '-').then(|| rack.into()), ..Member::default() },
    )
}

impl Model {
    fn new(racks: &str, data_groups: u32) -> Self {
        let topology =
            initial_topology((1..).zip(racks.chars()).map(|(id, rack)| member(id, rack)).collect(), data_groups + 1, 3);
        let mut model = Self {
            topology,
            group_gib: BTreeMap::new(),
            disk_gib: BTreeMap::new(),
            silent_ms: BTreeMap::new(),
            observed: ClusterLoad::default(),
        };
        model.settle();
        model
    }

    /// Three nodes with three data groups of 16 GiB that can split, and further nodes that have just joined.
    fn grown_by(count: usize) -> Self {
        let mut model = Self::new("---", 3);
        model.group_gib = (1..=3).map(|group| (group, 16)).collect();
        model.observed.splittable = model.topology.data_groups().collect();
        model.observed.same_nodes_ms = JOIN_WAIT_MS;
        model.join(&"-".repeat(count));
        model
    }

    fn splits(&self) -> splits::SplitStatus {
        splits::status(&self.topology, &self.load())
    }

    /// Halves the largest group while a split is due. Returns the number of data groups.
    fn split_as_needed(&mut self) -> usize {
        while self.splits().need == SplitNeed::Now {
            assert_eq!(self.settle(), 0, "a group was copied before a split");
            let (&parent, &gib) = self.group_gib.iter().max_by_key(|(_, gib)| **gib).unwrap();
            let nodes = nodes_of(&self.topology.groups[&BrokerGroupId(parent)].replicas);
            self.group_gib.extend([(parent, gib / 2), (self.topology.groups.len() as u32, gib / 2)]);
            self.topology.add_group(&nodes);
        }
        self.topology.data_groups().count()
    }

    fn join(&mut self, racks: &str) {
        for rack in racks.chars() {
            let (id, member) = member(self.topology.nodes.keys().last().unwrap().0 + 1, rack);
            self.topology.register(id, member);
        }
    }

    fn empty_disk(&mut self, id: u64) {
        let old = self.topology.nodes[&NodeId(id)].member.clone();
        self.topology.register(NodeId(id), Member { incarnation: format!("{}+", old.incarnation), ..old });
    }

    fn load(&self) -> ClusterLoad {
        let topology = &self.topology;
        let load = |node: &NodeId| {
            let has = |group: &BrokerGroupId| {
                topology.replica_on(*group, *node).is_some_and(|id| topology.groups[group].replicas.contains(&id))
            };
            let sizes = topology
                .data_groups()
                .filter(has)
                .map(|group| (group, self.group_gib.get(&group.0).unwrap_or(&10) * GIB));
            let replica_bytes: BTreeMap<_, _> = sizes.collect();
            let disk_total_bytes = self.disk_gib.get(&node.0).unwrap_or(&1_000) * GIB;
            let disk_free_bytes = disk_total_bytes.saturating_sub(replica_bytes.values().sum());
            (
                *node,
                NodeLoad {
                    silent_ms: self.silent_ms.get(&node.0).copied(),
                    disk_total_bytes,
                    disk_free_bytes,
                    replica_bytes,
                },
            )
        };
        ClusterLoad { nodes: topology.nodes.keys().map(load).collect(), ..self.observed.clone() }
    }

    fn report(&self) -> BalanceReport {
        report(&self.topology, self.load(), None)
    }

    fn alerts(&self) -> Vec<AlertKind> {
        self.report().alerts.iter().map(|alert| alert.kind).collect()
    }

    fn advance(&mut self) {
        let load = self.load();
        advance(&mut self.topology, &load);
    }

    fn change(&mut self, change: &TopologyChange) -> Result<(), String> {
        let mut next = self.topology.clone();
        change.apply(&mut next, &self.load()).map(|()| self.topology = next)
    }

    fn remove(&mut self, node: u64, force: bool) -> Result<(), String> {
        self.change(&TopologyChange::RemoveNode { node: NodeId(node), force })
    }

    /// Runs the balancer until it rests. Returns the number of data replicas that it has created.
    fn settle(&mut self) -> u32 {
        let first = self.topology.next_replica_number;
        for _ in 0..200 {
            let before = self.topology.clone();
            self.advance();
            self.topology.groups.values_mut().for_each(Placement::complete);
            if self.topology == before {
                return before.next_replica_number - first;
            }
        }
        panic!("the balancer does not come to rest: {:?}", self.report());
    }

    fn replicas(&self) -> Vec<usize> {
        self.load().nodes.values().map(|node| node.replica_bytes.len()).collect()
    }

    fn leaders(&self) -> Vec<usize> {
        let leaders = || self.topology.data_groups().map(|group| self.topology.groups[&group].replicas[0].node());
        self.topology.nodes.keys().map(|node| leaders().filter(|leader| leader == node).count()).collect()
    }

    fn shared_racks(&self) -> usize {
        self.topology
            .groups
            .values()
            .map(|placement| shared_racks(&self.topology, &nodes_of(&placement.replicas)))
            .sum()
    }
}

#[test]
fn doubling_the_nodes_moves_half_of_the_replicas() {
    for racks in ["---", "abc"] {
        let mut model = Model::new(racks, 12);
        model.join(racks);
        assert_eq!(model.report().planned.iter().map(|step| step.bytes).sum::<u64>(), 180 * GIB);
        assert_eq!(model.settle(), 18);
        assert_eq!((model.replicas(), model.leaders(), model.shared_racks()), (vec![6; 6], vec![2; 6], 0));
    }
}

#[test]
fn a_node_receives_four_replicas_at_a_time() {
    let mut model = Model::new("---", 12);
    model.join("-");
    model.advance();
    model.advance();
    assert_eq!((model.report().moves.len(), model.report().planned.len()), (4, 5));
}

#[test]
fn a_kept_node_keeps_the_replicas_that_were_moving_away() {
    let mut model = Model::new("----", 4);
    model.remove(4, false).unwrap();
    model.advance();
    assert!(!model.report().moves.is_empty());
    model.change(&TopologyChange::KeepNode(NodeId(4))).unwrap();
    assert_eq!((model.settle(), model.replicas()), (0, vec![3; 4]));
}

#[test]
fn a_single_node_grows_to_the_replication_factor() {
    let mut model = Model::new("-", 4);
    model.join("---");
    model.settle();
    assert_eq!((model.replicas(), model.leaders()), (vec![3; 4], vec![1; 4]));
    assert_eq!(model.topology.groups[&BrokerGroupId::SYSTEM].replicas.len(), 3);
}

#[test]
fn a_silent_node_is_replaced_unless_it_is_drained_or_one_of_many() {
    let mut model = Model::new("------", 12);
    model.silent_ms = [(1, 60_000)].into();
    assert_eq!(model.settle(), 0);
    model.silent_ms = [(1, HOUR_MS), (2, 5_000)].into();
    assert_eq!((model.settle(), model.alerts()), (0, vec![AlertKind::TooManySilent]));
    model.silent_ms.remove(&2);
    model.topology.nodes.get_mut(&NodeId(1)).unwrap().is_drained = true;
    assert_eq!((model.settle(), model.alerts()), (0, vec![]));
    model.topology.nodes.get_mut(&NodeId(1)).unwrap().is_drained = false;
    model.settle();
    assert_eq!(model.replicas()[0], 0);
    model.silent_ms.insert(2, HOUR_MS);
    model.settle();
    assert_eq!(model.replicas(), [0, 0, 9, 9, 9, 9]);
}

#[test]
fn an_emptied_node_is_refilled_even_in_a_pause() {
    let mut model = Model::new("---", 6);
    model.topology.balancer.is_paused = true;
    model.empty_disk(2);
    assert_eq!(model.replicas(), [6, 0, 6]);
    assert_eq!((model.settle(), model.replicas(), model.leaders()), (6, vec![6; 3], vec![2; 3]));
}

#[test]
fn a_replica_of_a_cancelled_move_is_removed_only_when_the_cancellation_is_complete() {
    let mut model = Model::new("---", 3);
    model.join("-");
    let before = model.topology.clone();
    model.advance();
    let group = model.report().moves[0].group;
    let replica = model.topology.replica_on(group, NodeId(4)).unwrap();
    model.silent_ms.insert(4, 60_000);
    model.advance();
    assert_eq!(model.report().moves[0].reason, MoveReason::Cancellation);
    assert!(!before.has_removed(group, replica) && !model.topology.has_removed(group, replica));
    model.settle();
    assert!(model.topology.has_removed(group, replica));
    assert_eq!(model.replicas(), [3, 3, 3, 0]);
}

#[test]
fn a_shared_rack_is_reported_until_a_move_can_end_it() {
    let mut model = Model::new("aab", 6);
    assert_eq!(model.alerts(), [AlertKind::SharedRack]);
    model.join("c");
    assert_eq!(
        (model.settle(), model.replicas(), model.shared_racks(), model.alerts()),
        (6, vec![3, 3, 6, 6], 0, vec![])
    );
}

#[test]
fn five_replicas_in_three_racks_have_no_majority_in_one() {
    let mut model = Model::new("aaabc", 2);
    model.change(&TopologyChange::SetReplicationFactor(5)).unwrap();
    model.settle();
    assert_eq!(model.alerts(), [AlertKind::SharedRack]);
    model.join("b");
    model.settle();
    assert_eq!((&model.replicas()[3..], model.alerts()), (&[2, 2, 2][..], vec![]));
}

#[test]
fn replicas_leave_a_full_disk_and_do_not_fill_a_small_one() {
    let mut model = Model::new("----", 12);
    model.disk_gib = [(1, 100), (5, 30)].into();
    assert_eq!((model.settle(), model.replicas()[0]), (1, 8));
    model.join("-");
    model.settle();
    assert_eq!(model.replicas()[4], 2);
}

#[test]
fn a_removal_is_rejected_with_its_reason() {
    let check =
        |result: Result<(), String>, reason: &str| assert!(result.as_ref().unwrap_err().contains(reason), "{result:?}");
    let mut model = Model::new("abca", 12);
    check(model.remove(9, false), "not a member");
    check(model.remove(2, false), "share a rack");
    model.disk_gib.insert(1, 100);
    check(model.remove(4, true), "has room");
    model.disk_gib.clear();
    model.remove(4, false).unwrap();
    check(model.remove(3, false), "2 replicas instead of 3");
    model.settle();
    assert_eq!((model.replicas(), model.topology.departed["disk-4"]), (vec![12; 3], Departure::Removed));
    model.silent_ms.insert(2, 5_000);
    check(model.remove(3, true), "no quorum");
    model.remove(2, true).unwrap();
    model.remove(3, true).unwrap();
    check(model.remove(1, true), "last node");
    model.settle();
    assert_eq!(model.replicas(), [12]);
}

#[test]
fn a_group_without_a_quorum_is_neither_moved_nor_evacuated() {
    let mut model = Model::new("------", 1);
    let group = BrokerGroupId(1);
    let nodes = nodes_of(&model.topology.groups[&group].replicas);
    model.silent_ms = [(nodes[1].0, 5_000), (nodes[2].0, 5_000)].into();
    let others = model.topology.nodes.keys().copied().filter(|node| !nodes.contains(node)).collect();
    let removals = nodes.iter().map(|&node| TopologyChange::RemoveNode { node, force: true });
    for change in removals.chain([TopologyChange::Move { group, nodes: others }]) {
        let reason = model.change(&change).unwrap_err();
        assert!(reason.contains("has no quorum") && reason.contains("duolog cluster recover"), "{reason}");
    }
}

#[test]
fn any_cluster_comes_to_rest_with_distinct_nodes_per_group() {
    for seed in 0..200 {
        let mut random = SplitMix64(seed);
        let mut below = |limit: u64| random.next_u64() % limit;
        let mut model = Model::new(["---", "abc", "aabb"][below(3) as usize], 1 + below(8) as u32);
        model.group_gib = (1..9).map(|group| (group, below(40))).collect();
        model.disk_gib = (1..20).map(|node| (node, 50 + below(250))).collect();
        for _ in 0..12 {
            let node = model.topology.nodes.keys().nth(below(model.topology.nodes.len() as u64) as usize).unwrap().0;
            match below(7) {
                0 | 1 => model.join(["-", "a", "b", "c"][below(4) as usize]),
                2 => model.empty_disk(node),
                3 => model.silent_ms = [(node, below(HOUR_MS))].into(),
                4 => drop(model.remove(node, false)),
                _ => drop(model.settle()),
            }
            model.advance();
        }
        model.settle();
        assert_eq!(model.report().planned, [], "seed {seed}");
        for placement in model.topology.groups.values() {
            assert_eq!(BTreeSet::from_iter(nodes_of(&placement.replicas)).len(), 3, "seed {seed}");
        }
    }
}

#[test]
fn groups_split_until_each_node_leads_one_and_stores_three() {
    for nodes in [6, 12] {
        let mut model = Model::grown_by(nodes - 3);
        assert_eq!(model.split_as_needed(), nodes);
        model.settle();
        assert_eq!((model.replicas(), model.leaders()), (vec![3; nodes], vec![1; nodes]));
    }
}

#[test]
fn a_cluster_that_has_grown_without_partitions_splits_later() {
    let mut model = Model::grown_by(3);
    let splittable = std::mem::take(&mut model.observed.splittable);
    model.settle();
    (model.observed.splittable, model.observed.surplus_nodes) = (splittable, 3);
    assert_eq!(model.split_as_needed(), 6);
    model.settle();
    assert_eq!((model.replicas(), model.leaders()), (vec![3; 6], vec![1; 6]));
}

#[test]
fn a_new_leader_completes_a_growth_whose_nodes_have_replicas() {
    let mut model = Model::grown_by(2);
    model.topology.add_group(&[1, 2, 3].map(NodeId));
    model.topology.groups.values_mut().for_each(|placement| placement.founders.clear());
    let point = SplitPoint { parent: BrokerGroupId(1), index: LogIndex(1) };
    model.topology.splits.children.insert(BrokerGroupId(4), point);
    let splittable = std::mem::take(&mut model.observed.splittable);
    assert!(model.settle() > 0);
    model.observed.splittable = splittable;
    assert_eq!(model.splits().need, SplitNeed::Now);
    model.join("-");
    assert!(matches!(model.splits().need, SplitNeed::Deferred(_)), "a single node may be a replacement");
}

#[test]
fn a_single_new_node_causes_a_split_only_if_it_replaces_none() {
    for (nodes, is_replacement) in [(3, true), (3, false), (6, true), (6, false)] {
        let mut model = Model::grown_by(nodes - 3);
        model.split_as_needed();
        model.settle();
        model.join("-");
        model.observed.same_nodes_ms = 0;
        assert_eq!(model.settle(), 0, "further nodes may follow");
        model.observed.same_nodes_ms = HOUR_MS;
        assert!(model.settle() > 0);
        assert_eq!(model.split_as_needed(), nodes);
        if is_replacement {
            model.remove(1, false).unwrap();
        }
        model.observed.rest_ms = HOUR_MS;
        assert_eq!(model.split_as_needed(), nodes + usize::from(!is_replacement));
    }
}

#[test]
fn a_split_may_be_due_before_the_first_reports_of_new_nodes() {
    for (silent_ms, expected) in [(0, SplitNeed::Soon), (JOIN_WAIT_MS, SplitNeed::None)] {
        let mut model = Model::grown_by(2);
        model.disk_gib = [(4, 0), (5, 0)].into();
        model.silent_ms = [(4, silent_ms), (5, silent_ms)].into();
        assert_eq!(model.splits().need, expected);
    }
}

#[test]
fn nodes_that_replace_silent_drained_or_leaving_ones_cause_no_split() {
    let retirements: [fn(&mut Model, u64); 3] = [
        |model, node| model.silent_ms.extend([(node, HOUR_MS)]),
        |model, node| model.topology.nodes.get_mut(&NodeId(node)).unwrap().is_drained = true,
        |model, node| model.remove(node, false).unwrap(),
    ];
    for (case, retire) in retirements.into_iter().enumerate() {
        let mut model = Model::grown_by(3);
        model.split_as_needed();
        model.settle();
        (1..=3).for_each(|node| retire(&mut model, node));
        model.join("---");
        assert_eq!(model.splits().need, SplitNeed::None, "case {case}");
        model.settle();
        model.observed.rest_ms = HOUR_MS;
        assert_eq!(model.splits().need, SplitNeed::None, "case {case}");
    }
}

#[test]
fn replicas_move_if_no_group_can_split() {
    let obstacles: [fn(&mut Model); 3] = [
        |model| model.change(&TopologyChange::SetAutoSplit(false)).unwrap(),
        |model| model.observed.splittable.clear(),
        |model| model.observed.disk_free_bytes_min = 1_000 * GIB,
    ];
    for obstacle in obstacles {
        let mut model = Model::grown_by(3);
        obstacle(&mut model);
        assert!(matches!(model.splits().need, SplitNeed::Deferred(_)), "the status has the cause");
        assert_eq!((model.split_as_needed(), model.settle()), (3, 3));
    }
}

#[test]
fn a_split_that_cannot_happen_names_the_group_and_the_cause() {
    let mut model = Model::grown_by(1);
    model.observed.splittable.clear();
    model.observed.split_obstacles.insert(BrokerGroupId(2), "light queues");
    assert!(matches!(model.splits().need, SplitNeed::Deferred(text) if text.ends_with("group 2: light queues")));
    model.topology.add_group(&[1, 2, 3].map(NodeId));
    assert_eq!(model.splits().need, SplitNeed::None);
    model.disk_gib = (1..=4).map(|node| (node, 4_000)).collect();
    model.group_gib.insert(2, 1_025);
    let expected = "broker group 2 is too large, but cannot split: light queues";
    assert_eq!(model.splits().need, SplitNeed::Deferred(expected.to_owned()));
}

#[test]
fn a_large_group_splits_only_on_more_than_three_nodes() {
    for (added, expected) in [(0, vec![]), (1, vec![BrokerGroupId(2)])] {
        let mut model = Model::grown_by(added);
        model.disk_gib = (1..=4).map(|node| (node, 4_000)).collect();
        model.group_gib.insert(2, 1_025);
        assert_eq!(model.splits().oversized, expected);
    }
}

#[test]
fn a_split_is_rejected_with_its_reason() {
    let check = |obstacle: fn(&mut Model), expected: &str| {
        let mut model = Model::grown_by(0);
        obstacle(&mut model);
        let reason = splits::check(&model.topology, &model.load(), BrokerGroupId(1)).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    };
    check(|model| model.disk_gib = [(2, 50)].into(), "node 2 has 2048 MiB free, and needs 4096 MiB");
    check(|model| model.change(&TopologyChange::SetBrokerGroups(64)).unwrap(), "the limit");
    check(|model| model.empty_disk(2), "moving");
    check(|model| model.silent_ms = [(1, 5_000), (2, 5_000)].into(), "no quorum");
}

#[test]
fn a_splitting_group_stays_on_its_nodes() {
    let mut model = Model::grown_by(1);
    let group = BrokerGroupId(1);
    model.topology.splits.intent = Some(splits::intent(&model.topology, group, Vec::new(), SplitReason::Manual));
    let nodes = [2, 3, 4].map(NodeId).to_vec();
    for change in [TopologyChange::Move { group, nodes }, TopologyChange::SetBrokerGroups(5)] {
        assert!(model.change(&change).unwrap_err().contains("the split of broker group 1 is in progress"));
    }
    model.remove(1, false).unwrap();
    assert_eq!((model.settle(), model.replicas()), (2, vec![1, 3, 3, 2]));
    model.topology.splits.intent = None;
    assert_eq!((model.settle(), model.replicas()), (1, vec![3; 3]));
}

#[test]
fn only_a_lasting_and_large_imbalance_of_writes_moves_leaders() {
    // The KiB/s of the two groups of node 1, in two windows. Each other group has 1,000.
    for (busy, moved_count) in [([9_000_u64, 9_000], 2), ([9_000, 1_000], 0), ([1_500, 1_500], 0)] {
        let mut model = Model::new("---", 6);
        let before = model.topology.clone();
        let leader = |topology: &Topology, group: BrokerGroupId| topology.groups[&group].replicas[0].node();
        for kib in busy {
            let rate = |group| if leader(&before, group) == NodeId(1) { kib << 10 } else { 1_000_u64 << 10 };
            model.observed.traffic.push(before.data_groups().map(|group| (group, rate(group))).collect());
        }
        assert_eq!((model.settle(), model.leaders()), (0, vec![2; 3]));
        let moved = before.data_groups().filter(|group| leader(&before, *group) != leader(&model.topology, *group));
        assert_eq!(moved.count(), moved_count, "{busy:?}");
    }
}
