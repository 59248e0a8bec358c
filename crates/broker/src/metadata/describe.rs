//! Cluster and topic metadata for front ends.

use std::collections::BTreeMap;

use duolog_cluster::GroupRoute;
use duolog_types::{
    BrokerGroupId, ClientQuotas, ConfigValue, Endpoint, LeaderEpoch, NodeId, PartitionAccess, Protocol, TopicConfig,
    TopicId,
};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::cache::MetadataCache;
use crate::metadata::image::{Topic, TopicHead, TopicRef};

/// A node that clients may connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// Its id.
    pub id: NodeId,
    /// Host name or address for other nodes.
    pub host: String,
    /// The addresses of its client listeners.
    pub endpoints: Vec<Endpoint>,
    /// Its rack, if it has one.
    pub rack: Option<String>,
}

impl NodeView {
    /// The address of a listener, if the node has it.
    #[must_use]
    pub fn endpoint(&self, protocol: Protocol, listener: &str) -> Option<&Endpoint> {
        Endpoint::find(&self.endpoints, protocol, listener)
    }
}

/// The cluster as this node sees it now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// Id of the cluster, once it was initialized.
    pub cluster_id: String,
    /// Members of the cluster, by id; some may be unreachable.
    pub nodes: Vec<NodeView>,
    /// The leader of the system group, if known: Kafka's controller.
    pub controller: Option<NodeId>,
}

/// A partition as metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionView {
    /// Its number within the topic.
    pub partition: u32,
    /// The broker group that holds it.
    pub broker_group: BrokerGroupId,
    /// Its broker for classic RocketMQ clients, which a split does not change.
    pub broker: BrokerGroupId,
    /// The leader, if known and reachable.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub leader_epoch: LeaderEpoch,
    /// Voters of the broker group.
    pub replicas: Vec<NodeId>,
    /// Voters that the leader finds in sync.
    pub in_sync_replicas: Vec<NodeId>,
    /// Voters that missed this node's last probe.
    pub unreachable_replicas: Vec<NodeId>,
    /// What the topic's permission and queue counts allow.
    pub access: PartitionAccess,
}

impl PartitionView {
    /// The voters that responded to this node's last probe.
    pub fn reachable_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|node| !self.unreachable_replicas.contains(node))
    }
}

/// A topic as metadata shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicView {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// Its partitions, by number.
    pub partitions: Vec<PartitionView>,
    /// Its explicit and inherited configs.
    pub config: TopicConfig,
}

impl TopicView {
    /// Keeps only the partitions that RocketMQ consumers may read. A position is then no partition number.
    ///
    /// # Errors
    /// `PolicyViolation` if there is none.
    pub fn into_readable(mut self) -> ItemResult<Self> {
        self.partitions.retain(|partition| partition.access.rocketmq.may_read);
        if self.partitions.is_empty() { Err(BrokerError::switched_off("reading", &self.name)) } else { Ok(self) }
    }
}

/// The Raft group of the catalog. Positions are exclusive log indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumView {
    /// Its leader.
    pub leader: NodeId,
    /// The leader's term.
    pub leader_epoch: LeaderEpoch,
    /// The end of the committed log, as known to the leader.
    pub committed_next: u64,
    /// Its members, by id.
    pub replicas: Vec<QuorumReplica>,
}

/// A member of [`QuorumView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node.
    pub node: NodeId,
    /// Whether it votes.
    pub is_voter: bool,
    /// The end of its log; `None` if it is unreachable.
    pub log_end_next: Option<u64>,
}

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

    /// The names of all topics except Kafka's `__consumer_offsets`, ascending.
    pub fn topic_names(&self) -> Vec<String> {
        let catalog = self.catalog();
        catalog.topics().filter(|topic| !topic.is_offsets_topic()).map(|topic| topic.row.name.clone()).collect()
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
        broker: metadata.broker_of(group),
        leader,
        leader_epoch: term.leader_epoch(),
        unreachable_replicas: replicas.iter().copied().filter(|id| !metadata.is_alive(*id)).collect(),
        replicas,
        in_sync_replicas: in_sync,
        access: PartitionAccess::UNRESTRICTED,
    }
}
