//! Routing: the leader of a partition, and the coordinator of a consumer group or a transactional id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use duolog_leader::groups::GroupError;
use duolog_record::group::GroupId;
use duolog_types::{BrokerGroupId, Endpoint, NodeId, Protocol, TopicId, TopicPartition, TransactionalId, fnv1a};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::cache::MetadataCache;
use crate::metadata::consumers;
use crate::metadata::describe::NodeView;
use crate::metadata::image::MetadataImage;
use crate::replica::Replica;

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
            |group: &&BrokerGroupId| self.replicas.local(**group).is_some_and(|replica| replica.accepts_requests());
        let led: Vec<BrokerGroupId> = catalog.data_groups.iter().filter(is_led).copied().collect();
        let own = || hosts.iter().zip(0_u32..).filter(|(group, _)| led.contains(group)).map(|(_, partition)| partition);
        let count = own().count();
        (count > 0).then(|| own().nth(turn as usize % count))?
    }

    /// The node that leads a broker group, as far as this node knows.
    pub fn group_leader(&self, group: BrokerGroupId) -> Option<NodeId> {
        self.replicas.cluster.calls().leader(group)
    }

    /// The nodes in a rack to which the Kafka consumers of a listener may be directed. Empty if this node is in that rack.
    pub fn nodes_in_rack(&self, rack: &str, listener: &str) -> Vec<NodeId> {
        if rack.is_empty() {
            return Vec::new();
        }
        let topology = self.replicas.cluster.topology();
        let in_rack = || topology.nodes.iter().filter(|(_, node)| node.member.rack.as_deref() == Some(rack));
        if in_rack().any(|(id, _)| *id == self.replicas.node_id) {
            return Vec::new();
        }
        let listening =
            in_rack().filter(|(_, node)| Endpoint::find(&node.member.endpoints, Protocol::Kafka, listener).is_some());
        let is_healthy = |id: &NodeId| self.peers.read().get(id).is_some_and(|peer| peer.is_healthy);
        listening.map(|(id, _)| *id).filter(|id| is_healthy(id) && !self.avoids_leadership(*id)).collect()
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

    /// The data groups that get new partitions: those with a quorum, or all if there is none.
    pub(crate) fn available_groups(&self) -> Vec<BrokerGroupId> {
        let groups = self.catalog().data_groups.clone();
        let (lost, available): (Vec<_>, _) =
            groups.into_iter().partition(|group| self.replicas.cluster.has_lost_quorum(*group));
        if available.is_empty() { lost } else { available }
    }

    /// The preferred leader of each broker group.
    pub(crate) fn preferred_leaders(&self) -> BTreeMap<BrokerGroupId, NodeId> {
        let topology = self.replicas.cluster.topology();
        topology.groups.iter().filter_map(|(id, placement)| Some((*id, placement.preferred_leader()?))).collect()
    }

    /// The broker groups with coordinator slots. Groups that were added later have none.
    pub(crate) fn coordinating_groups(&self) -> BTreeSet<BrokerGroupId> {
        self.catalog().coordinator_slots.iter().copied().collect()
    }

    /// The replicas whose consumer groups and transactional ids this node may have to list.
    ///
    /// # Errors
    /// `CoordinatorLoading` if no node is known to list those of another broker group.
    pub(crate) fn coordinating_replicas(&self) -> ItemResult<Vec<Arc<Replica>>> {
        let groups = self.coordinating_groups();
        let mut replicas = Vec::new();
        for &group in &groups {
            match self.replicas.voter(group) {
                Some(replica) => replicas.push(replica),
                None if self.group_leader(group).is_some_and(|leader| leader != self.replicas.node_id) => {}
                None => return Err(BrokerError::CoordinatorLoading),
            }
        }
        if groups.is_empty() { Err(BrokerError::CoordinatorLoading) } else { Ok(replicas) }
    }

    /// The leader of a coordinator's broker group.
    fn coordinator_node(&self, group: BrokerGroupId) -> ItemResult<NodeView> {
        let leader = self.group_leader(group).ok_or(BrokerError::CoordinatorNotAvailable)?;
        let nodes = self.cluster().nodes;
        nodes.into_iter().find(|node| node.id == leader).ok_or(BrokerError::CoordinatorNotAvailable)
    }

    /// The broker group that coordinates a consumer group, once the catalog is initialized.
    pub fn coordinating_group(&self, group_id: &str) -> ItemResult<BrokerGroupId> {
        if group_id.len() > GROUP_ID_BYTES_MAX {
            return Err(GroupError::InvalidGroupId.into());
        }
        let catalog = &self.catalog();
        coordinator_of(catalog, group_slot(catalog, group_id))
    }
}

/// The coordinator slot of a consumer group, once the catalog is initialized.
pub(crate) fn group_slot(catalog: &MetadataImage, group_id: &str) -> Option<usize> {
    let broadcasting = consumers::broadcasting(catalog, &GroupId(group_id.to_owned()));
    slot_of(broadcasting.as_ref().map_or(group_id, |group| &group.0), catalog.coordinator_slots.len())
}

/// The broker group that coordinates a transactional id, once the catalog is initialized.
pub(crate) fn transaction_coordinator(catalog: &MetadataImage, id: &TransactionalId) -> ItemResult<BrokerGroupId> {
    if id.0.len() > GROUP_ID_BYTES_MAX {
        return Err(BrokerError::InvalidRequest(format!("a transactional id has at most {GROUP_ID_BYTES_MAX} bytes")));
    }
    coordinator_of(catalog, slot_of(&id.0, catalog.coordinator_slots.len()))
}

fn coordinator_of(catalog: &MetadataImage, slot: Option<usize>) -> ItemResult<BrokerGroupId> {
    let group = slot.and_then(|slot| catalog.coordinator_slots.get(slot));
    group.copied().ok_or(BrokerError::CoordinatorNotAvailable)
}

/// The slot that a consumer group's id or a topic's name hashes to (FNV-1a); `None` when there are no slots yet.
pub(crate) fn slot_of(name: &str, slots: usize) -> Option<usize> {
    let hash = fnv1a(name.as_bytes());
    let slots = u64::try_from(slots).ok().filter(|slots| *slots > 0)?;
    usize::try_from(hash % slots).ok()
}
