//! Cluster and topic metadata for front ends.

use std::collections::BTreeMap;

use duolog_types::{BrokerGroupId, ClientQuotas, ConfigValue, LeaderEpoch, NodeId, PartitionAccess, TopicId};

use crate::api::messages::TopicHead;
use crate::api::{ClusterView, ItemResult, NodeView, PartitionView, TopicRef, TopicView};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::Topic;

impl MetadataCache {
    /// The cluster as this node sees it, including unreachable nodes.
    pub fn cluster(&self) -> ClusterView {
        let identity = self.replicas.cluster.identity().get();
        let system = self.replicas.system();
        let members = system.group().members();
        let mut nodes: Vec<NodeView> = members
            .into_iter()
            .map(|view| NodeView { id: view.node_id, host: view.member.host, endpoints: view.member.endpoints })
            .collect();
        nodes.sort_by_key(|node| node.id);
        ClusterView {
            cluster_id: identity.cluster_id.unwrap_or_default(),
            nodes,
            controller: system.leadership().leader,
        }
    }

    /// All topics, by name. After a restart, waits briefly for the catalog to load.
    pub async fn topics(&self) -> Vec<TopicView> {
        let catalog = self.loaded_catalog().await;
        catalog.topics().map(|topic| topic_view(self, topic)).collect()
    }

    /// One topic.
    ///
    /// # Errors
    /// `UnknownTopic` or `UnknownTopicId`.
    pub fn topic(&self, topic: &TopicRef) -> ItemResult<TopicView> {
        let catalog = self.catalog();
        Ok(topic_view(self, self.retriable_if_loading(&catalog, catalog.find(topic))?))
    }

    /// The name of a topic. Unlike [`Self::topic`], its cost need not grow with the partitions.
    ///
    /// # Errors
    /// `UnknownTopicId`; `LeaderNotAvailable` while the catalog is loading.
    pub fn topic_name(&self, id: TopicId) -> ItemResult<String> {
        let catalog = self.catalog();
        Ok(self.retriable_if_loading(&catalog, catalog.find(&TopicRef::Id(id)))?.row.name.clone())
    }

    /// Topic metadata without partition state. Unlike [`Self::topic`], its cost is independent of the partition
    /// count.
    ///
    /// # Errors
    /// `UnknownTopic` or `UnknownTopicId`.
    pub fn topic_head(&self, topic: &TopicRef) -> ItemResult<TopicHead> {
        let catalog = self.catalog();
        Ok(self.retriable_if_loading(&catalog, catalog.find(topic))?.head())
    }

    /// The names of all topics, ascending.
    pub fn topic_names(&self) -> Vec<String> {
        let catalog = self.catalog();
        catalog.topics().map(|topic| topic.row.name.clone()).collect()
    }

    /// Every topic config that can have a cluster default, with its current default.
    pub fn topic_defaults(&self) -> Vec<ConfigValue> {
        self.catalog().topic_defaults.config.describe_as_defaults(self.replicas.topic_environment())
    }

    /// All quotas. After a restart, waits briefly for the catalog to load.
    pub async fn client_quotas(&self) -> ClientQuotas {
        ClientQuotas::clone(&self.loaded_catalog().await.quotas)
    }
}

/// A topic with its partitions' leaders.
pub(crate) fn topic_view(metadata: &MetadataCache, topic: &Topic) -> TopicView {
    // Compute each broker group's view once: there may be a thousand partitions.
    let mut hosts: BTreeMap<BrokerGroupId, PartitionView> = BTreeMap::new();
    let partitions = topic.row.partitions.iter().zip(0_u32..).map(|(group, partition)| {
        let host = hosts.entry(*group).or_insert_with(|| hosted_by(metadata, *group));
        PartitionView { partition, access: topic.access(partition), ..host.clone() }
    });
    let partitions = partitions.collect();
    TopicView { name: topic.row.name.clone(), id: topic.id, partitions, config: topic.row.config.clone() }
}

/// A template for the partitions of a broker group, with number 0.
fn hosted_by(metadata: &MetadataCache, group: BrokerGroupId) -> PartitionView {
    let unknown = PartitionView {
        partition: 0,
        broker_group: group,
        leader: None,
        leader_epoch: LeaderEpoch(-1),
        replicas: Vec::new(),
        in_sync_replicas: Vec::new(),
        unreachable_replicas: Vec::new(),
        access: PartitionAccess::UNRESTRICTED,
    };
    let Ok(replica) = metadata.replicas.get(group) else { return unknown };
    let leadership = replica.leadership();
    // Clients treat the first replica as the preferred leader.
    let voters: Vec<NodeId> = replica.group().voters_by_preference();
    PartitionView {
        leader: leadership.leader,
        leader_epoch: leadership.term.leader_epoch(),
        in_sync_replicas: replica.group().in_sync_replicas(),
        unreachable_replicas: voters.iter().copied().filter(|id| !metadata.is_alive(*id)).collect(),
        replicas: voters,
        ..unknown
    }
}
