//! What the leader of a partition remembers between the pulls of a consumer group.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use duolog_leader::pop::Position;
use duolog_record::group::GroupId;
use duolog_types::{Offset, TimestampMs, TopicPartition};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::RwLock;

/// The most groups with carried offsets. The others rely on their periodic commits.
const GROUPS_MAX: usize = 100_000;

/// An offset that a pull has asked to commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Carried {
    pub(crate) offset: Offset,
    /// When the pull arrived.
    pub(crate) time: TimestampMs,
}

pub(crate) type CarriedOffsets = BTreeMap<TopicPartition, Carried>;

/// A series of pulls below the cursor of their group's pop queue.
#[derive(Clone)]
pub(crate) struct Handover {
    /// The offset of the pull that continues the series.
    pub(crate) next: Offset,
    /// What pop had settled when the series began; `None` if it began elsewhere than at pop's commit.
    pub(crate) popped: Option<Arc<Position>>,
}

#[derive(Default)]
pub(crate) struct Pulls {
    carried: Mutex<BTreeMap<GroupId, CarriedOffsets>>,
    /// Shared by the commits of carried offsets. A deletion takes it alone, so no commit of a deleted offset is in flight.
    commits: RwLock<()>,
    /// At most one per pop queue.
    pub(crate) handovers: Mutex<HashMap<(GroupId, TopicPartition), Handover>>,
}

impl Pulls {
    pub(crate) fn carry(&self, group: &GroupId, partition: TopicPartition, carried: Carried) {
        let mut groups = self.carried.lock();
        if let Some(offsets) = groups.get_mut(group) {
            offsets.insert(partition, carried);
        } else if groups.len() < GROUPS_MAX {
            groups.insert(group.clone(), [(partition, carried)].into());
        }
    }

    pub(crate) fn carried(&self, group: &GroupId, partition: TopicPartition) -> Option<Carried> {
        self.carried.lock().get(group)?.get(&partition).copied()
    }

    pub(crate) fn carrying_groups(&self) -> Vec<GroupId> {
        self.carried.lock().keys().cloned().collect()
    }

    /// Passes a group's offsets to `commit`. Then it removes those that no later pull has replaced.
    pub(crate) async fn commit_carried<F: Future>(&self, group: &GroupId, commit: impl FnOnce(CarriedOffsets) -> F) {
        let _in_flight = self.commits.read().await;
        let Some(offsets) = self.carried.lock().get(group).cloned() else { return };
        commit(offsets.clone()).await;
        self.remove_carried(group, |partition, carried| offsets.get(partition) == Some(carried));
    }

    /// Drops the offsets of deleted progress, and waits for their commit in flight.
    pub(super) async fn forget_carried(&self, group: &GroupId, partitions: &[TopicPartition]) {
        // An offset stays until its commit has ended.
        if self.carried.lock().contains_key(group) {
            let _alone = self.commits.write().await;
            let deleted: BTreeSet<&TopicPartition> = partitions.iter().collect();
            self.remove_carried(group, |partition, _| deleted.contains(partition));
        }
    }

    fn remove_carried(&self, group: &GroupId, is_removed: impl Fn(&TopicPartition, &Carried) -> bool) {
        let mut groups = self.carried.lock();
        let Some(offsets) = groups.get_mut(group) else { return };
        offsets.retain(|partition, carried| !is_removed(partition, carried));
        if offsets.is_empty() {
            groups.remove(group);
        }
    }
}
