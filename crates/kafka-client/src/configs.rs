//! DescribeConfigs: one config of a topic.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::{Api, Client, ClientError, api, text};

pub(super) const DESCRIBE_CONFIGS: Api = api("DescribeConfigs", 1, 4);
/// Kafka's ConfigResource.Type of a topic.
pub(super) const RESOURCE_TOPIC: i8 = 2;

impl Client {
    /// Returns the effective value of a topic config; `None` if the topic is unknown or the user may not read it.
    ///
    /// # Errors
    /// No node is reachable.
    pub async fn topic_config(&self, topic: &str, name: &str) -> Result<Option<String>, ClientError> {
        let request = |_version| {
            let resource = DescribeConfigsResource::default()
                .with_resource_type(RESOURCE_TOPIC)
                .with_resource_name(text(topic))
                .with_configuration_keys(Some(vec![text(name)]));
            DescribeConfigsRequest::default().with_resources(vec![resource])
        };
        let response = self.call_any(DESCRIBE_CONFIGS, self.attempt(), request).await?;
        let mut configs = response.results.into_iter().flat_map(|result| result.configs);
        Ok(configs.find_map(|config| config.value).map(|value| value.to_string()))
    }
}
