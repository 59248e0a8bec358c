//! DescribeConfigs: the configs of many topics or groups.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use crate::configs::{DESCRIBE_CONFIGS, RESOURCE_TOPIC};
use crate::{Client, ClientError, check, text};

/// Kafka's ConfigSource of a value that is set on the topic.
const SOURCE_TOPIC: i8 = 1;
const SOURCE_DEFAULT: i8 = 5;
const SOURCE_GROUP: i8 = 8;
const RESOURCE_GROUP: i8 = 32;

/// A config of a topic or a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The effective value.
    pub value: String,
    /// Whether it is set on the topic or the group.
    pub is_explicit: bool,
    /// Whether it is set neither there nor on the cluster.
    pub is_built_in: bool,
}

/// The configs of a topic or a group, by key.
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
        self.resource_configs(RESOURCE_TOPIC, topics, keys).await
    }

    /// As [`Self::topic_configs`], for groups.
    pub async fn group_configs(
        &self,
        groups: &[String],
        keys: Option<&[&str]>,
    ) -> Result<Vec<Result<DescribedConfigs, ClientError>>, ClientError> {
        self.resource_configs(RESOURCE_GROUP, groups, keys).await
    }

    async fn resource_configs(
        &self,
        resource_type: i8,
        names: &[String],
        keys: Option<&[&str]>,
    ) -> Result<Vec<Result<DescribedConfigs, ClientError>>, ClientError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_configuration_keys(keys.map(|keys| keys.iter().copied().map(text).collect()));
        let request = |_version| {
            let resources = names.iter().map(|name| resource.clone().with_resource_name(text(name)));
            DescribeConfigsRequest::default().with_resources(resources.collect())
        };
        let response = self.call_any(DESCRIBE_CONFIGS, self.attempt(), request).await?;
        let mut results: BTreeMap<_, _> =
            response.results.into_iter().map(|result| (result.resource_name.to_string(), result)).collect();
        Ok(names.iter().map(|name| described(results.remove(name))).collect())
    }
}

fn described(result: Option<DescribeConfigsResult>) -> Result<DescribedConfigs, ClientError> {
    let what = DESCRIBE_CONFIGS.name;
    let result = result.ok_or_else(|| ClientError::rejected(what, ResponseError::UnknownTopicOrPartition, None))?;
    check(|| what.to_owned(), result.error_code, result.error_message.as_ref())?;
    let configs = result.configs.into_iter().filter_map(|config| {
        let described = DescribedConfig {
            value: config.value?.to_string(),
            is_explicit: matches!(config.config_source, SOURCE_TOPIC | SOURCE_GROUP),
            is_built_in: config.config_source == SOURCE_DEFAULT,
        };
        Some((config.name.to_string(), described))
    });
    Ok(configs.collect())
}
