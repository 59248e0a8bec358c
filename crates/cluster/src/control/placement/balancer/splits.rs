//! When broker groups split, and what forbids it. The broker chooses the group and its halves.
//!
//! Groups never merge. So a single spare node waits, because it may replace another node.

use duolog_types::split::{SplitIntent, SplitReason};
use duolog_types::topology::{BROKER_GROUPS_MAX, Topology};
use duolog_types::{BrokerGroupId, NodeId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::status::{ClusterLoad, nodes_of};

/// A smaller cluster splits only on request, because each of its nodes stores every group.
pub const SPLIT_NODES_MIN: usize = 4;
/// A larger group splits. The default throttle needs three hours for this size.
pub const GROUP_BYTES_MAX: u64 = 1 << 40;
/// Nodes that join within this time of each other join together.
pub(super) const JOIN_WAIT_MS: u64 = 5_000;
/// The time to remove a node after its replacement has received replicas.
const SPARE_WAIT_MS: u64 = 3_600_000;

/// Whether a group must split, so that every node can lead one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SplitNeed {
    /// The groups suffice.
    #[default]
    None,
    /// Not in the near future. The text has the cause.
    Deferred(String),
    /// Further nodes may be joining, or a move or a split must end first.
    Soon,
    /// Nothing is in the way.
    Now,
}

/// The balancer's view of splits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SplitStatus {
    /// Whether groups split only on request.
    pub is_manual: bool,
    /// See [`Topology::running_split`].
    pub running: Option<(BrokerGroupId, BrokerGroupId)>,
    /// The next split for new nodes. Without one, it is `Deferred` if a group that is too large cannot split.
    pub need: SplitNeed,
    /// The groups that may split now, and whose files exceed [`GROUP_BYTES_MAX`]. The files may include dead records.
    pub oversized: Vec<BrokerGroupId>,
}

impl SplitStatus {
    /// Whether a split for new nodes may be about to begin.
    #[must_use]
    pub fn is_due(&self) -> bool {
        matches!(self.need, SplitNeed::Soon | SplitNeed::Now)
    }

    /// Whether no split runs or is due. Until then, balancing waits, so that it copies only halves.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.running.is_none() && !self.is_due()
    }
}

pub(crate) fn status(topology: &Topology, load: &ClusterLoad) -> SplitStatus {
    let is_manual = topology.splits.is_manual;
    let running = topology.running_split();
    let status = SplitStatus { is_manual, running, ..SplitStatus::default() };
    if let Some(cause) = suspension(topology) {
        let nodes = load.available(topology).len();
        let is_needed = nodes > topology.data_groups().count() || large_groups(topology, load).next().is_some();
        if nodes >= SPLIT_NODES_MIN && is_needed {
            return SplitStatus {
                need: SplitNeed::Deferred(format!("no broker group splits while {cause}")),
                ..status
            };
        }
        return status;
    }
    if awaits_first_report(topology, load) {
        return SplitStatus { need: SplitNeed::Soon, ..status };
    }
    if load.available(topology).len() < SPLIT_NODES_MIN {
        return status;
    }
    let is_oversized =
        |group: &BrokerGroupId| load.group_bytes(*group) > GROUP_BYTES_MAX && check(topology, load, *group).is_ok();
    let oversized = load.splittable.iter().copied().filter(is_oversized).collect();
    SplitStatus { need: need(topology, load), oversized, ..status }
}

/// Why no group splits by itself.
fn suspension(topology: &Topology) -> Option<&'static str> {
    if topology.splits.is_manual {
        Some("automatic splits are off")
    } else if topology.balancer.is_paused {
        Some("the balancer is paused")
    } else {
        topology.nodes.values().any(|node| node.is_leaving).then_some("a node is leaving")
    }
}

fn large_groups(topology: &Topology, load: &ClusterLoad) -> impl Iterator<Item = BrokerGroupId> {
    topology.data_groups().filter(move |group| load.group_bytes(*group) > GROUP_BYTES_MAX)
}

/// Why a group cannot split, unless a move or an election is the cause.
fn obstacle(topology: &Topology, load: &ClusterLoad, group: BrokerGroupId) -> Option<String> {
    match load.split_obstacles.get(&group) {
        Some(reason) => Some((*reason).to_owned()),
        None if !load.splittable.contains(&group) => {
            Some("it has a single partition, or none. Add partitions".to_owned())
        }
        None => check_capacity(topology, load, group).err(),
    }
}

/// Whether nodes that have just joined may need a split. They count as silent until their first report.
fn awaits_first_report(topology: &Topology, load: &ClusterLoad) -> bool {
    let unreported = load.nodes.values().filter(|node| node.disk_total_bytes == 0);
    let joining = unreported.filter(|node| node.silent_ms.is_some_and(|ms| ms < JOIN_WAIT_MS)).count();
    let nodes = load.available(topology).len() + joining;
    joining > 0 && nodes >= SPLIT_NODES_MIN && nodes > topology.data_groups().count() && !load.splittable.is_empty()
}

fn need(topology: &Topology, load: &ClusterLoad) -> SplitNeed {
    let available = load.available(topology);
    if available.len() <= topology.data_groups().count() {
        let blocked = large_groups(topology, load).find_map(|group| Some((group, obstacle(topology, load, group)?)));
        return blocked.map_or(SplitNeed::None, |(group, reason)| {
            SplitNeed::Deferred(format!("broker group {group} is too large, but cannot split: {reason}"))
        });
    }
    if load.splittable.is_empty() {
        let reason = match load.split_obstacles.first_key_value() {
            Some((group, reason)) => format!("For example, broker group {group}: {reason}"),
            None => "None has two partitions".to_owned(),
        };
        return SplitNeed::Deferred(format!("a node leads no broker group, but no group can split. {reason}"));
    }
    // One unfit group defers all splits. Otherwise the small groups would split in its place.
    for group in topology.data_groups().filter(|group| load.splittable.contains(group)) {
        if let Some(node) = nodes_of(&topology.groups[&group].replicas).into_iter().find(|node| !load.responds(*node)) {
            return SplitNeed::Deferred(format!("no broker group splits while node {node} is silent"));
        }
        if let Err(reason) = check_capacity(topology, load, group) {
            return SplitNeed::Deferred(format!("broker group {group} cannot split for the new nodes: {reason}"));
        }
    }
    if load.same_nodes_ms < JOIN_WAIT_MS {
        return SplitNeed::Soon;
    }
    // The empty nodes show a growth to a leader that has not seen its beginning.
    let is_empty = |node: NodeId| topology.data_groups().all(|group| topology.replica_on(group, node).is_none());
    let empty_count = available.iter().filter(|node| is_empty(**node)).count();
    // After the first split they may have replicas. Nodes have joined together if no replica was created in between.
    let last_join = topology.nodes.values().map(|node| node.first_replica_number).max();
    let newest = available.iter().filter(|node| Some(topology.nodes[*node].first_replica_number) == last_join);
    let joined_count = if topology.splits.children.is_empty() { 0 } else { newest.count() };
    let is_growth = load.surplus_nodes.max(empty_count).max(joined_count) > 1 && available.len() > SPLIT_NODES_MIN;
    if !is_growth && load.rest_ms < SPARE_WAIT_MS {
        let minutes = (SPARE_WAIT_MS - load.rest_ms).div_ceil(60_000);
        return SplitNeed::Deferred(format!(
            "a node leads no broker group. Unless a node is removed, a group splits after {minutes} min without moves. \
             `duolog cluster split` does not wait"
        ));
    }
    let is_moving = topology.groups.values().any(|placement| placement.moving.is_some());
    if is_moving || topology.running_split().is_some() { SplitNeed::Soon } else { SplitNeed::Now }
}

/// Checks that a group can split now. The error has the cause and the remedy.
pub(crate) fn check(topology: &Topology, load: &ClusterLoad, group: BrokerGroupId) -> Result<(), String> {
    let reject = |reason: String| Err(format!("cannot split broker group {group}: {reason}"));
    let Some(placement) = topology.groups.get(&group).filter(|_| !group.is_system()) else {
        return reject(format!("expected a data group from 1 to {}", topology.data_groups().count()));
    };
    check_none_runs(topology).and_then(|()| check_capacity(topology, load, group)).or_else(reject)?;
    if placement.moving.is_some()
        || !placement.founders.is_empty()
        || placement.all().any(|replica| topology.is_lost(group, replica))
    {
        return reject("its replicas are moving or forming. Retry after `duolog cluster balancer wait`".to_owned());
    }
    if !topology.has_quorum(group, |node| load.responds(node)) {
        return reject("it has no quorum. Check `duolog cluster health`".to_owned());
    }
    Ok(())
}

pub(super) fn check_none_runs(topology: &Topology) -> Result<(), String> {
    topology.running_split().map_or(Ok(()), |(parent, _)| {
        Err(format!("the split of broker group {parent} is in progress. Retry after `duolog cluster balancer wait`"))
    })
}

/// Whether a group is the parent or the child of the split in progress.
pub(super) fn is_splitting(topology: &Topology, group: BrokerGroupId) -> bool {
    topology.running_split().is_some_and(|(parent, child)| group == parent || group == child)
}

fn check_capacity(topology: &Topology, load: &ClusterLoad, group: BrokerGroupId) -> Result<(), String> {
    if topology.groups.len() >= BROKER_GROUPS_MAX as usize {
        return Err(format!("the cluster has {BROKER_GROUPS_MAX} broker groups, which is the limit"));
    }
    for node in nodes_of(&topology.groups[&group].replicas).into_iter().filter(|node| load.responds(*node)) {
        // A shared file is freed only when both cleaners have copied their half, and one may be ahead.
        let needed_bytes = load.replica_bytes(group, node) / 4 + load.disk_free_bytes_min;
        let free_bytes = load.nodes[&node].disk_free_bytes;
        if free_bytes < needed_bytes {
            let free = free_bytes >> 20;
            let needed = needed_bytes.div_ceil(1 << 20);
            return Err(format!("the disk of node {node} has {free} MiB free, and needs {needed} MiB. Add disk space"));
        }
    }
    Ok(())
}

/// The split of a group that has passed [`check`].
pub(crate) fn intent(
    topology: &Topology,
    parent: BrokerGroupId,
    mut partitions: Vec<TopicPartition>,
    reason: SplitReason,
) -> SplitIntent {
    partitions.sort_unstable();
    let mut next = topology.clone();
    next.add_group(&nodes_of(&topology.groups[&parent].replicas));
    let (child, placement) = next.groups.pop_last().expect("a group was added");
    SplitIntent { parent, child, placement, partitions, reason }
}
