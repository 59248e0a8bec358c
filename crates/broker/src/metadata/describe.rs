//! Cluster and topic metadata for front ends.

use std::collections::BTreeMap;

use duolog_replication::GroupRoute;
use duolog_types::{BrokerGroupId, ClientQuotas, ConfigValue, PartitionAccess, TopicId};

use crate::api::messages::TopicHead;
use crate::api::{ClusterView, ItemResult, NodeView, PartitionView, TopicRef, TopicView};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::Topic;

impl MetadataCache {
    /// The cluster as this node sees it, including unreachable nodes.
    pub fn cluster(&self) -> ClusterView {
        let identity = self.replicas.cluster.identity().get();
        let members = self.replicas.cluster.members().into_iter();
        let nodes = members.map(|(id, member)| NodeView {
            id,
            host: member.host,
            endpoints: member.endpoints,
            rack: member.rack,
        });
        ClusterView {
            cluster_id: identity.cluster_id.unwrap_or_default(),
            nodes: nodes.collect(),
            controller: self.group_leader(BrokerGroupId::SYSTEM),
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
    let cluster = &metadata.replicas.cluster;
    let group = match cluster.system().injected_bugs().renamed_queues() {
        true => BrokerGroupId((cluster.group_ids().len() as u32).saturating_sub(group.0)),
        false => group,
    };
    let GroupRoute { term, leader, replicas, in_sync } = cluster.route(group);
    PartitionView {
        partition: 0,
        broker_group: group,
        leader,
        leader_epoch: term.leader_epoch(),
        unreachable_replicas: replicas.iter().copied().filter(|id| !metadata.is_alive(*id)).collect(),
        replicas,
        in_sync_replicas: in_sync,
        access: PartitionAccess::UNRESTRICTED,
    }
}
