//! Metadata: nodes, topics, partitions, leaders.

use bytes::Bytes;
use duolog_types::HTTP_ADDRESSES_TAG;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use kafka_protocol::messages::{BrokerId, MetadataRequest, TopicName};

use super::{Address, Api, Client, ClientError, api, check, once_known, text};

const METADATA: Api = api("Metadata", 9, 12);

/// The metadata of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Its name.
    pub name: String,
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
    /// Nodes that hold it.
    pub replicas: Vec<i32>,
    /// The reachable replicas.
    pub in_sync_replicas: Vec<i32>,
}

impl Client {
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
        once_known(self.timeout(), async || {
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
        let mut nodes = self.nodes.lock();
        for broker in &response.brokers {
            if let Ok(port) = u16::try_from(broker.port) {
                nodes.insert(broker.node_id.0, Address { host: broker.host.to_string(), port });
            }
        }
        drop(nodes);
        Ok(response)
    }
}

fn topic_label(name: &str) -> String {
    format!("topic {name:?}")
}

fn topic_info(topic: &MetadataResponseTopic) -> Result<TopicInfo, ClientError> {
    let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
    check(|| topic_label(&name), topic.error_code, None)?;
    let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect();
    let mut partitions: Vec<PartitionInfo> = topic
        .partitions
        .iter()
        .map(|partition| PartitionInfo {
            partition: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            replicas: ids(&partition.replica_nodes),
            in_sync_replicas: ids(&partition.isr_nodes),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(TopicInfo { name, partitions })
}
