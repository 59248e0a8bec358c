//! Requests that create, delete and measure topics. Any node accepts them.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeLogDirsRequest, TopicName,
};

use super::{Api, Client, ClientError, api, check, once_known, text};

const CREATE_TOPICS: Api = api("CreateTopics", 5, 7);
const DELETE_TOPICS: Api = api("DeleteTopics", 6, 6);
const CREATE_PARTITIONS: Api = api("CreatePartitions", 0, 3);
const DESCRIBE_LOG_DIRS: Api = api("DescribeLogDirs", 1, 4);

impl Client {
    /// Creates a topic and returns its partition count. `None` selects the cluster's default count.
    ///
    /// # Errors
    /// For every request here: the node rejects it, or no node is reachable.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: Option<i32>,
        configs: &[(String, String)],
    ) -> Result<i32, ClientError> {
        let request = |_version| {
            let config = |(key, value): &(String, String)| {
                CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
            };
            let topic = CreatableTopic::default()
                .with_name(TopicName(text(name)))
                .with_num_partitions(partitions.unwrap_or(-1))
                .with_replication_factor(-1)
                .with_configs(configs.iter().map(config).collect());
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(self.timeout_ms())
        };
        let (response, may_be_made) = self.change_any(CREATE_TOPICS, self.timeout(), request).await?;
        let Some(result) = response.topics.first() else { return Ok(partitions.unwrap_or(-1)) };
        let what = || match may_be_made {
            true => format!("topic {name:?}: a node did not respond and may have created it; the retry failed"),
            false => format!("failed to create topic {name:?}"),
        };
        check(what, result.error_code, result.error_message.as_ref())?;
        Ok(result.num_partitions)
    }

    /// Deletes a topic and its records. Uses the topic id, so that a retry cannot delete a new topic of the same name.
    pub async fn delete_topic(&self, name: &str) -> Result<(), ClientError> {
        let id = self.topic(name).await?.id.parse().expect("a UUID's own text");
        let request = |_version| {
            let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
            DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(self.timeout_ms())
        };
        let mut may_be_made = false;
        once_known(self.timeout(), async || {
            let (response, is_open) = self.change_any(DELETE_TOPICS, self.timeout(), request).await?;
            may_be_made |= is_open;
            let Some(result) = response.responses.first() else { return Ok(()) };
            let what = || format!("failed to delete topic {name:?}");
            match check(what, result.error_code, result.error_message.as_ref()) {
                Err(error) if may_be_made && error.code() == Some(ResponseError::UnknownTopicId) => Ok(()),
                result => result,
            }
        })
        .await
    }

    /// The bytes of retained record batches by topic and partition, on the first reachable node. Every node stores every partition.
    pub async fn retained_bytes(&self) -> Result<BTreeMap<(String, i32), u64>, ClientError> {
        let request = |_version| DescribeLogDirsRequest::default().with_topics(None);
        let response =
            self.with_retries(async || self.call_any(DESCRIBE_LOG_DIRS, self.attempt(), request).await).await?;
        let mut sizes = BTreeMap::new();
        for dir in response.results {
            check(|| "failed to read the sizes of the partitions".to_owned(), dir.error_code, None)?;
            for topic in dir.topics {
                for partition in topic.partitions {
                    let bytes = u64::try_from(partition.partition_size).unwrap_or(0);
                    sizes.insert((topic.name.to_string(), partition.partition_index), bytes);
                }
            }
        }
        Ok(sizes)
    }

    /// Increases a topic's partition count to `count`.
    pub async fn create_partitions(&self, name: &str, count: i32) -> Result<(), ClientError> {
        let request = |_version| {
            let topic = CreatePartitionsTopic::default()
                .with_name(TopicName(text(name)))
                .with_count(count)
                .with_assignments(None);
            CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(self.timeout_ms())
        };
        let mut may_be_made = false;
        once_known(self.timeout(), async || {
            let (response, is_open) = self.change_any(CREATE_PARTITIONS, self.timeout(), request).await?;
            may_be_made |= is_open;
            let Some(result) = response.results.first() else { return Ok(()) };
            let what = || format!("failed to grow topic {name:?} to {count} partitions");
            match check(what, result.error_code, result.error_message.as_ref()) {
                Err(_) if may_be_made && self.topic(name).await?.partitions.len() == count as usize => Ok(()),
                result => result,
            }
        })
        .await
    }
}
