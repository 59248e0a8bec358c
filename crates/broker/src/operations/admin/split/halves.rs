//! Which broker group splits, and which partitions its child takes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use duolog_types::{BrokerGroupId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

/// Smaller totals count as these, so that a few records do not decide.
const BYTES_MIN: u64 = 64 << 20;
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// The size and the traffic of some partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Load {
    /// Their number.
    pub partitions: u64,
    /// The size of their local records.
    pub bytes: u64,
    /// The rate at which they are written.
    pub bytes_per_second: u64,
}

pub(super) type Loads = BTreeMap<TopicPartition, Load>;

impl Load {
    pub(super) fn sum<'a>(loads: impl Iterator<Item = &'a Self>) -> Self {
        loads.fold(Self::default(), |sum, load| Self {
            partitions: sum.partitions + load.partitions,
            bytes: sum.bytes + load.bytes,
            bytes_per_second: sum.bytes_per_second + load.bytes_per_second,
        })
    }

    /// The sum of its three shares of a total.
    fn weight(self, total: Self) -> u128 {
        let share = |part: u64, whole: u64| (u128::from(part) << 32) / u128::from(whole);
        share(self.partitions, total.partitions.max(1))
            + share(self.bytes, total.bytes.max(BYTES_MIN))
            + share(self.bytes_per_second, total.bytes_per_second.max(BYTES_PER_SECOND_MIN))
    }
}

pub(super) fn heaviest(groups: BTreeMap<BrokerGroupId, Loads>) -> Option<(BrokerGroupId, Loads)> {
    let total = Load::sum(groups.values().flat_map(|loads| loads.values()));
    groups.into_iter().max_by_key(|(_, loads)| Load::sum(loads.values()).weight(total))
}

/// The partitions that stay, and those that move. Each goes to the lighter side, unless that has half of its topic.
pub(super) fn divide(loads: Loads) -> [Loads; 2] {
    let total = Load::sum(loads.values());
    let mut counts = BTreeMap::<TopicId, usize>::new();
    loads.keys().for_each(|partition| *counts.entry(partition.topic).or_default() += 1);
    let mut room: BTreeMap<_, _> = counts.into_iter().map(|(topic, count)| (topic, [count.div_ceil(2); 2])).collect();
    let mut sorted = Vec::from_iter(loads);
    sorted.sort_by_cached_key(|(_, load)| Reverse(load.weight(total)));
    let mut halves = [Loads::new(), Loads::new()];
    let mut weights = [0_u128; 2];
    for (partition, load) in sorted {
        let room = room.get_mut(&partition.topic).expect("each topic was counted");
        let lighter = usize::from(weights[1] < weights[0]);
        let side = if room[lighter] > 0 { lighter } else { 1 - lighter };
        room[side] -= 1;
        weights[side] += load.weight(total);
        halves[side].insert(partition, load);
    }
    halves
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition is a topic, its GiB and its MiB/s. They are numbered from 0.
    fn loads(partitions: &[(u8, u64, u64)]) -> Loads {
        let numbered = partitions.iter().zip(0..).map(|(&(topic, gib, mib), partition)| {
            let load = Load { partitions: 1, bytes: gib << 30, bytes_per_second: mib << 20 };
            (TopicPartition { topic: TopicId([topic; 16]), partition }, load)
        });
        numbered.collect()
    }

    #[test]
    fn halves_are_even_in_topics_bytes_and_traffic() {
        let moved = |partitions: &[(u8, u64, u64)]| {
            let [_, moved] = divide(loads(partitions));
            Vec::from_iter(moved.into_keys().map(|at| at.partition))
        };
        assert_eq!(moved(&[(1, 0, 0), (2, 0, 0)]), [1]);
        assert_eq!(moved(&[(1, 9, 0), (2, 1, 0), (3, 1, 0), (4, 1, 0)]), [1, 2, 3]);
        assert_eq!(moved(&[(1, 9, 0), (1, 1, 0), (1, 1, 0), (1, 1, 0)]), [1, 2]);
        assert_eq!(moved(&[(1, 1, 9), (1, 1, 0), (1, 1, 9), (1, 1, 0)]), [2, 3]);
    }

    #[test]
    fn the_larger_or_busier_group_splits() {
        for heavy in [(1, 2, 1), (1, 1, 2)] {
            let groups = (1..).map(BrokerGroupId).zip([(1, 1, 1), heavy, (1, 1, 1)].map(|each| loads(&[each; 2])));
            assert_eq!(heaviest(groups.collect()).unwrap().0, BrokerGroupId(2));
        }
    }
}
