//! Routing: the leader of a partition, and the coordinator of a consumer group or a transactional id.

use duolog_coordinator::groups::GroupError;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, NodeId, TopicId, TopicPartition, TransactionalId, fnv1a};

use crate::api::{ItemResult, NodeView};
use crate::error::BrokerError;
use crate::metadata::cache::MetadataCache;
use crate::metadata::consumers;
use crate::metadata::image::MetadataImage;

/// Longest id of a consumer group: what a Kafka string of any version can hold.
pub(crate) const GROUP_ID_BYTES_MAX: usize = 32_767;

impl MetadataCache {
    /// The node that leads a partition, as far as this node knows.
    ///
    /// # Errors
    /// `UnknownTopicId` or `UnknownPartition`.
    pub fn leader(&self, partition: TopicPartition) -> ItemResult<Option<NodeId>> {
        Ok(self.group_leader(self.locate_by_id(partition)?.group))
    }

    /// Picks, round-robin, a partition of the topic that this node leads; `None` if it leads none.
    pub fn own_partition(&self, topic: TopicId, turn: u32) -> Option<u32> {
        let catalog = self.catalog();
        let hosts = &catalog.by_id(topic)?.row.partitions;
        let is_led =
            |group: &&BrokerGroupId| self.replicas.get(**group).is_ok_and(|replica| replica.leadership().is_self);
        let led: Vec<BrokerGroupId> = catalog.data_groups.iter().filter(is_led).copied().collect();
        let own = || hosts.iter().zip(0_u32..).filter(|(group, _)| led.contains(group)).map(|(_, partition)| partition);
        let count = own().count();
        (count > 0).then(|| own().nth(turn as usize % count))?
    }

    /// The node that leads a broker group, as far as this node knows.
    pub fn group_leader(&self, group: BrokerGroupId) -> Option<NodeId> {
        self.replicas.cluster.calls().leader(group)
    }

    /// The node that coordinates a consumer group.
    pub fn find_group_coordinator(&self, group_id: &str) -> ItemResult<NodeView> {
        self.coordinator_node(self.coordinating_group(group_id)?)
    }

    /// The node that coordinates a transactional id.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable`; `InvalidRequest` if the id is too long.
    pub fn find_txn_coordinator(&self, id: &TransactionalId) -> ItemResult<NodeView> {
        self.coordinator_node(transaction_coordinator(&self.catalog(), id)?)
    }

    /// The leader of a coordinator's broker group.
    fn coordinator_node(&self, group: BrokerGroupId) -> ItemResult<NodeView> {
        let leader = self.group_leader(group).ok_or(BrokerError::CoordinatorNotAvailable)?;
        let nodes = self.cluster().nodes;
        nodes.into_iter().find(|node| node.id == leader).ok_or(BrokerError::CoordinatorNotAvailable)
    }

    /// The broker group that coordinates a consumer group, once the catalog is initialized.
    pub(crate) fn coordinating_group(&self, group_id: &str) -> ItemResult<BrokerGroupId> {
        if group_id.len() > GROUP_ID_BYTES_MAX {
            return Err(GroupError::InvalidGroupId.into());
        }
        let catalog = &self.catalog();
        let broadcasting = consumers::broadcasting(catalog, &GroupId(group_id.to_owned()));
        let name = broadcasting.as_ref().map_or(group_id, |group| &group.0);
        coordinator_of(catalog, name)
    }
}

/// The broker group that coordinates a transactional id, once the catalog is initialized.
pub(crate) fn transaction_coordinator(catalog: &MetadataImage, id: &TransactionalId) -> ItemResult<BrokerGroupId> {
    if id.0.len() > GROUP_ID_BYTES_MAX {
        return Err(BrokerError::InvalidRequest(format!("a transactional id has at most {GROUP_ID_BYTES_MAX} bytes")));
    }
    coordinator_of(catalog, &id.0)
}

fn coordinator_of(catalog: &MetadataImage, name: &str) -> ItemResult<BrokerGroupId> {
    let slot = slot_of(name, catalog.coordinator_slots.len());
    let group = slot.and_then(|slot| catalog.coordinator_slots.get(slot));
    group.copied().ok_or(BrokerError::CoordinatorNotAvailable)
}

/// The slot that a consumer group's id or a topic's name hashes to (FNV-1a); `None` when there are no slots yet.
pub(crate) fn slot_of(name: &str, slots: usize) -> Option<usize> {
    let hash = fnv1a(name.as_bytes());
    let slots = u64::try_from(slots).ok().filter(|slots| *slots > 0)?;
    usize::try_from(hash % slots).ok()
}
