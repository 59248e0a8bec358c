//! The choice of broker groups for partitions without a manual assignment.
//!
//! A topic spreads evenly over the data groups that have a quorum. The partitions that remain go to different leaders, and first
//! to groups that have few.

use std::collections::BTreeMap;

use duolog_state::reader;
use duolog_types::{BrokerGroupId, NodeId};
use parking_lot::Mutex;

use crate::controller::Controller;
use crate::error::ItemResult;
use crate::metadata::cache::MetadataCache;
use crate::metadata::routing::slot_of;

/// The number of partitions in each available data group.
type Counts = BTreeMap<BrokerGroupId, usize>;
/// The preferred leader of each group.
type Leaders = BTreeMap<BrokerGroupId, NodeId>;

/// Places the partitions of one request. It counts those that it has placed, because they are not in the catalog yet.
#[derive(Default)]
pub(super) struct Spread(Mutex<Option<Counts>>);

impl Spread {
    /// Adds partitions to a topic until it has `count`. Each takes its group from `former`, if that has an available one.
    pub(super) fn extend(
        &self,
        metadata: &MetadataCache,
        name: &str,
        partitions: &mut Vec<BrokerGroupId>,
        count: usize,
        former: &[BrokerGroupId],
    ) {
        let leaders = metadata.preferred_leaders();
        extend(self.0.lock().get_or_insert_with(|| counts(metadata)), &leaders, name, partitions, count, former);
    }
}

/// The groups of the partitions that were last deleted under this topic name. A recreated partition returns to its group:
/// in another one its leader epoch could be lower, and librdkafka would ignore its leader.
pub(super) fn former_groups(controller: &Controller, name: &str) -> ItemResult<Vec<BrokerGroupId>> {
    let deleted = reader::deleted_topic_by_name(&*controller.replicas.system().tables(), name)?;
    Ok(deleted.map(|deleted| deleted.partitions).unwrap_or_default())
}

/// Places a new topic with an equal share of `count` on each broker. The share of a broker without a quorum is omitted.
pub(super) fn on_all_brokers(controller: &Controller, name: &str, count: usize) -> ItemResult<Vec<BrokerGroupId>> {
    let mut by_broker = Counts::new();
    let mut chosen = Vec::new();
    let available = counts(&controller.metadata);
    let catalog = controller.metadata.catalog();
    for (group, partitions) in available {
        *by_broker.entry(catalog.splits.root(group)).or_default() += partitions;
    }
    let brokers = catalog.brokers().count();
    let share = count / brokers;
    let omitted = brokers.saturating_sub(by_broker.len());
    let former = former_groups(controller, name)?.into_iter().map(|group| catalog.splits.root(group)).collect();
    extend(&mut by_broker, &Leaders::new(), name, &mut chosen, count - share * omitted, &within_share(former, share));
    on_brokers(controller, name, &[], chosen)
}

/// Places the partitions that follow `existing`. Each gets one of the groups of its broker.
pub(super) fn on_brokers(
    controller: &Controller,
    name: &str,
    existing: &[BrokerGroupId],
    brokers: Vec<BrokerGroupId>,
) -> ItemResult<Vec<BrokerGroupId>> {
    let splits = controller.metadata.catalog().splits.clone();
    if splits.children.is_empty() {
        return Ok(brokers);
    }
    let available = counts(&controller.metadata);
    let former = former_groups(controller, name)?;
    let mut partitions = existing.to_vec();
    let leaders = controller.metadata.preferred_leaders();
    for run in brokers.chunk_by(|a, b| a == b) {
        let mut hosts = available.clone();
        let count = partitions.len() + run.len();
        hosts.retain(|group, _| splits.root(*group) == run[0]);
        if hosts.is_empty() {
            hosts.insert(run[0], 0);
        }
        extend(&mut hosts, &leaders, name, &mut partitions, count, &former);
    }
    Ok(partitions.split_off(existing.len()))
}

/// The longest prefix of a placement in which no group has more than `share` partitions.
fn within_share(partitions: Vec<BrokerGroupId>, share: usize) -> Vec<BrokerGroupId> {
    let mut counts = Counts::new();
    let fits = |group: &BrokerGroupId| *counts.entry(*group).and_modify(|count| *count += 1).or_insert(1) <= share;
    partitions.into_iter().take_while(fits).collect()
}

fn counts(metadata: &MetadataCache) -> Counts {
    let mut counts: Counts = metadata.available_groups().into_iter().map(|group| (group, 0)).collect();
    let catalog = metadata.catalog();
    // The offsets topic has many partitions and little traffic.
    let topics = catalog.topics().filter(|topic| !topic.is_offsets_topic());
    for (group, count) in topics.flat_map(|topic| topic.partition_counts()) {
        counts.entry(group).and_modify(|sum| *sum += count as usize);
    }
    counts
}

fn extend(
    counts: &mut Counts,
    leaders: &Leaders,
    name: &str,
    partitions: &mut Vec<BrokerGroupId>,
    count: usize,
    former: &[BrokerGroupId],
) {
    let order = alternate_leaders(by_preference(counts, name), leaders);
    let mut own = Counts::new();
    for group in &*partitions {
        *own.entry(*group).or_default() += 1;
    }
    while partitions.len() < count {
        let emptiest = || order.iter().min_by_key(|group| own.get(*group).copied());
        let former = former.get(partitions.len()).filter(|group| order.contains(group));
        let group = *former.or_else(emptiest).expect("a cluster has a data group");
        *own.entry(group).or_default() += 1;
        *counts.entry(group).or_default() += 1;
        partitions.push(group);
    }
}

/// The groups below three quarters of the mean, and then the others. Both lists start at a hash of the topic's name, so
/// that concurrent requests choose different groups.
fn by_preference(counts: &Counts, name: &str) -> Vec<BrokerGroupId> {
    let few = counts.values().sum::<usize>() / counts.len().max(1) * 3 / 4;
    let (sparse, others): (Vec<BrokerGroupId>, _) = counts.keys().copied().partition(|group| counts[group] < few);
    let rotated = |mut groups: Vec<BrokerGroupId>| {
        let first = slot_of(name, groups.len()).unwrap_or(0);
        groups.rotate_left(first);
        groups
    };
    [rotated(sparse), rotated(others)].concat()
}

/// Moves each node's second group behind the first groups of all nodes, and so on.
fn alternate_leaders(groups: Vec<BrokerGroupId>, leaders: &Leaders) -> Vec<BrokerGroupId> {
    let mut seen = BTreeMap::new();
    let round = |group| (*seen.entry(leaders.get(&group)).and_modify(|count| *count += 1).or_insert(0_usize), group);
    let mut rounds: Vec<_> = groups.into_iter().map(round).collect();
    rounds.sort_by_key(|(round, _)| *round);
    rounds.into_iter().map(|(_, group)| group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(counts: &[usize], name: &str, existing: &[u32], count: usize, former: &[u32]) -> Vec<u32> {
        let ids = |groups: &[u32]| groups.iter().copied().map(BrokerGroupId).collect::<Vec<_>>();
        let mut counts: Counts = (1..).map(BrokerGroupId).zip(counts.iter().copied()).collect();
        let mut partitions = ids(existing);
        extend(&mut counts, &Leaders::new(), name, &mut partitions, count, &ids(former));
        partitions.into_iter().map(|group| group.0).collect()
    }

    #[test]
    fn partitions_are_round_robin_over_even_groups() {
        assert_eq!(placed(&[0, 0, 0], "a", &[], 4, &[]), [2, 3, 1, 2]);
        assert_eq!(placed(&[9, 8, 10], "t", &[], 2, &[]), [3, 1]);
        assert_eq!(placed(&[1, 0, 1], "t", &[3, 1], 5, &[]), [3, 1, 2, 3, 1]);
    }

    #[test]
    fn added_group_comes_first() {
        assert_eq!(placed(&[9, 9, 9, 0], "a", &[], 5, &[]), [4, 2, 3, 1, 4]);
        assert_eq!(placed(&[2, 2, 0], "t", &[1, 2, 1, 2], 6, &[]), [1, 2, 1, 2, 3, 3]);
    }

    #[test]
    fn small_topic_reaches_every_leader() {
        // The groups 1 and 4 have split, and their children have the same leaders.
        let leaders: Leaders = (1..).map(BrokerGroupId).zip([0, 1, 3, 2, 4, 5, 2, 0].map(NodeId)).collect();
        let mut counts: Counts = (1..).map(BrokerGroupId).zip([4, 12, 12, 4, 12, 12, 4, 4]).collect();
        let mut partitions = Vec::new();
        extend(&mut counts, &leaders, "t", &mut partitions, 6, &[]);
        let mut nodes: Vec<_> = partitions.iter().map(|group| leaders[group].0).collect();
        nodes.sort_unstable();
        assert_eq!(nodes, [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn recreated_partitions_return_to_their_groups() {
        assert_eq!(placed(&[9, 9, 9, 0], "a", &[], 3, &[1, 1]), [1, 1, 4]);
        assert_eq!(placed(&[0, 0], "a", &[], 2, &[1, 3]), [1, 2], "group 3 has no quorum");
        assert_eq!(within_share([1, 2, 1, 3].map(BrokerGroupId).to_vec(), 1), [1, 2].map(BrokerGroupId));
    }

    #[test]
    fn one_request_does_not_overfill_an_added_group() {
        let mut counts: Counts = (1..).map(BrokerGroupId).zip([9, 9, 0]).collect();
        for topic in 0..282 {
            extend(&mut counts, &Leaders::new(), &format!("t{topic}"), &mut Vec::new(), 1, &[]);
        }
        assert!(counts.values().all(|count| (70..130).contains(count)), "{counts:?}");
    }
}
