//! Metadata: nodes, topics, partitions, leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use duolog_types::{HTTP_ADDRESSES_TAG, TopicId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use kafka_protocol::messages::{BrokerId, MetadataRequest, TopicName};

use super::{Address, Api, Client, ClientError, api, check, once_known, partition_label, text};

const METADATA: Api = api("Metadata", 9, 12);

/// The metadata of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    /// Its id; empty if it reports none.
    pub id: String,
    /// Whether it runs Duolog.
    pub is_duolog: bool,
    /// The Kafka addresses, by node id.
    pub nodes: BTreeMap<i32, Address>,
    /// By name.
    pub topics: BTreeMap<String, Result<TopicInfo, ClientError>>,
}

/// The metadata of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Its name.
    pub name: String,
    /// `None` before Kafka 2.8.
    pub id: Option<TopicId>,
    /// Whether the brokers keep their own state in it.
    pub is_internal: bool,
    /// Its partitions, by number.
    pub partitions: Vec<PartitionInfo>,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionInfo {
    /// Its number.
    pub partition: i32,
    /// Its leader's node id, if there is one.
    pub leader: Option<i32>,
    /// The epoch of that leader; −1 if it is unknown.
    pub leader_epoch: i32,
    /// Nodes that hold it.
    pub replicas: Vec<i32>,
    /// The reachable replicas.
    pub in_sync_replicas: Vec<i32>,
}

/// An offset of a partition, for a request to its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The topic's name.
    pub topic: Arc<str>,
    /// A fetch uses it if all its positions have one, and the node supports that.
    pub topic_id: Option<TopicId>,
    /// The partition's number.
    pub partition: i32,
    /// A node with another current epoch rejects the request; −1 for no check.
    pub leader_epoch: i32,
    /// Only a fetch uses it.
    pub offset: i64,
}

impl Position {
    pub(super) fn label(&self) -> String {
        partition_label(&self.topic, self.partition)
    }

    pub(super) fn no_leader(&self) -> ClientError {
        ClientError::NoLeader { what: self.label() }
    }
}

impl TopicInfo {
    /// The node id of a partition's leader, and the position for a request to it.
    ///
    /// # Errors
    /// `NoLeader`, also for an unknown partition.
    pub fn locate(&self, partition: i32, offset: i64) -> Result<(i32, Position), ClientError> {
        let index = self.partitions.binary_search_by_key(&partition, |info| info.partition);
        let info = index.ok().map(|index| &self.partitions[index]);
        let leader_epoch = info.map_or(-1, |info| info.leader_epoch);
        let position =
            Position { topic: self.name.as_str().into(), topic_id: self.id, partition, leader_epoch, offset };
        let leader = info.and_then(|info| info.leader).ok_or_else(|| position.no_leader())?;
        Ok((leader, position))
    }
}

impl Client {
    /// The nodes, and these topics or all. It tries each node at most once, and creates no topic.
    ///
    /// # Errors
    /// No node is reachable.
    pub async fn cluster(&self, topics: Option<&[String]>) -> Result<ClusterInfo, ClientError> {
        let response = self.metadata(topics).await?;
        Ok(ClusterInfo {
            id: response.cluster_id.as_ref().map(|id| id.to_string()).unwrap_or_default(),
            is_duolog: response.unknown_tagged_fields.contains_key(&HTTP_ADDRESSES_TAG),
            nodes: nodes(&response),
            topics: response.topics.iter().map(|topic| (topic_name(topic), topic_info(topic))).collect(),
        })
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// For every request here: no node is reachable.
    pub async fn all_topics(&self) -> Result<Vec<TopicInfo>, ClientError> {
        let response = self.metadata(None).await?;
        let mut topics = response.topics.iter().map(topic_info).collect::<Result<Vec<_>, _>>()?;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Returns one topic, without auto-creating it.
    ///
    /// # Errors
    /// `Rejected` with UNKNOWN_TOPIC_OR_PARTITION if it does not exist.
    pub async fn topic(&self, name: &str) -> Result<TopicInfo, ClientError> {
        once_known(self.timeout(), || async {
            let response = self.metadata(Some(&[name.to_owned()])).await?;
            match response.topics.first() {
                Some(topic) => topic_info(topic),
                None => Err(ClientError::rejected(topic_label(name), ResponseError::UnknownTopicOrPartition, None)),
            }
        })
        .await
    }

    /// The Kafka addresses of the nodes, and their HTTP addresses with the responding node first. Kafka itself reports
    /// no HTTP addresses.
    pub async fn addresses(&self) -> Result<(Vec<Address>, Vec<Address>), ClientError> {
        let response = self.metadata(Some(&[])).await?;
        let field = response.unknown_tagged_fields.get(&HTTP_ADDRESSES_TAG).cloned().unwrap_or_default();
        let http = String::from_utf8_lossy(&field).split(',').filter_map(|address| address.parse().ok()).collect();
        Ok((self.nodes.lock().values().cloned().collect(), http))
    }

    async fn metadata(&self, names: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        let request = |_version| {
            let topic = |name: &String| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
            MetadataRequest::default()
                .with_topics(names.map(|names| names.iter().map(topic).collect()))
                .with_allow_auto_topic_creation(false)
                .with_unknown_tagged_field(HTTP_ADDRESSES_TAG, Bytes::new())
        };
        let response = self.call_any(METADATA, self.attempt(), request).await?;
        check(|| "metadata".to_owned(), response.error_code, None)?;
        let nodes = nodes(&response);
        // A node that is starting may list none.
        if !nodes.is_empty() {
            let is_known = |address: &Address| nodes.values().chain(&self.bootstrap).any(|known| known == address);
            self.connections.lock().retain(|(address, _), _| is_known(address));
            self.throttles.lock().retain(|node, _| nodes.contains_key(node));
            *self.nodes.lock() = nodes;
        }
        Ok(response)
    }
}

fn nodes(response: &MetadataResponse) -> BTreeMap<i32, Address> {
    let nodes = response.brokers.iter().filter_map(|broker| {
        Some((broker.node_id.0, Address { host: broker.host.to_string(), port: u16::try_from(broker.port).ok()? }))
    });
    nodes.collect()
}

fn topic_name(topic: &MetadataResponseTopic) -> String {
    topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default()
}

fn topic_label(name: &str) -> String {
    format!("topic {name:?}")
}

fn topic_info(topic: &MetadataResponseTopic) -> Result<TopicInfo, ClientError> {
    let name = topic_name(topic);
    check(|| topic_label(&name), topic.error_code, None)?;
    let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect();
    let mut partitions: Vec<PartitionInfo> = topic
        .partitions
        .iter()
        .map(|partition| PartitionInfo {
            partition: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: ids(&partition.replica_nodes),
            in_sync_replicas: ids(&partition.isr_nodes),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    let id = (!topic.topic_id.is_nil()).then_some(TopicId(topic.topic_id.into_bytes()));
    Ok(TopicInfo { name, id, is_internal: topic.is_internal, partitions })
}
