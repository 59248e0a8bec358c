//! DescribeConfigs: the configs of many topics.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use crate::configs::{DESCRIBE_CONFIGS, RESOURCE_TOPIC};
use crate::{Client, ClientError, check, text};

/// Kafka's ConfigSource of a value that is set on the topic.
const SOURCE_TOPIC: i8 = 1;

/// A config of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The effective value.
    pub value: String,
    /// Whether it is set on the topic.
    pub is_explicit: bool,
}

/// The configs of a topic, by key.
pub type DescribedConfigs = BTreeMap<String, DescribedConfig>;

impl Client {
    /// These configs, or all, of each topic, in order. Keys that the cluster does not know are left out.
    ///
    /// # Errors
    /// No node is reachable.
    pub async fn topic_configs(
        &self,
        topics: &[String],
        keys: Option<&[&str]>,
    ) -> Result<Vec<Result<DescribedConfigs, ClientError>>, ClientError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(RESOURCE_TOPIC)
            .with_configuration_keys(keys.map(|keys| keys.iter().copied().map(text).collect()));
        let request = |_version| {
            let resources = topics.iter().map(|topic| resource.clone().with_resource_name(text(topic)));
            DescribeConfigsRequest::default().with_resources(resources.collect())
        };
        let response = self.call_any(DESCRIBE_CONFIGS, self.attempt(), request).await?;
        let mut results: BTreeMap<_, _> =
            response.results.into_iter().map(|result| (result.resource_name.to_string(), result)).collect();
        Ok(topics.iter().map(|topic| described(results.remove(topic))).collect())
    }
}

fn described(result: Option<DescribeConfigsResult>) -> Result<DescribedConfigs, ClientError> {
    let what = DESCRIBE_CONFIGS.name;
    let result = result.ok_or_else(|| ClientError::rejected(what, ResponseError::UnknownTopicOrPartition, None))?;
    check(|| what.to_owned(), result.error_code, result.error_message.as_ref())?;
    let configs = result.configs.into_iter().filter_map(|config| {
        let (value, is_explicit) = (config.value?.to_string(), config.config_source == SOURCE_TOPIC);
        Some((config.name.to_string(), DescribedConfig { value, is_explicit }))
    });
    Ok(configs.collect())
}
