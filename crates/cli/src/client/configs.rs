//! Requests for configs and client quotas. Any node accepts them.

use std::collections::BTreeMap;
use std::fmt;

use duolog_types::{ClientQuotas, QuotaChange, QuotaEntity, QuotaKind};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};

use super::{Api, Client, ClientError, api, check, text};

const DESCRIBE_CONFIGS: Api = api("DescribeConfigs", 1, 4);
const INCREMENTAL_ALTER_CONFIGS: Api = api("IncrementalAlterConfigs", 0, 1);
const DESCRIBE_CLIENT_QUOTAS: Api = api("DescribeClientQuotas", 0, 1);
const ALTER_CLIENT_QUOTAS: Api = api("AlterClientQuotas", 0, 1);

const OPERATION_SET: i8 = 0;
const OPERATION_DELETE: i8 = 1;
/// Kafka's ConfigSource codes of configs set on a topic or on a group.
const EXPLICIT: [i8; 2] = [1, 8];
/// Kafka's ConfigSource code of a cluster default.
const CLUSTER_DEFAULT: i8 = 3;

/// A kind of resource that has configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// A topic.
    Topic,
    /// A consumer group.
    Group,
    /// The cluster, whose name is empty. Its configs are the topic defaults.
    Cluster,
}

impl Resource {
    /// Kafka's ConfigResource.Type.
    fn kafka_type(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Group => 32,
            Self::Cluster => 4,
        }
    }

    fn described(self, name: &str) -> String {
        match self {
            Self::Topic => format!("topic {name:?}"),
            Self::Group => format!("consumer group {name:?}"),
            Self::Cluster => "the topic defaults".to_owned(),
        }
    }
}

/// The source of a config value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigOrigin {
    /// Set on the topic or group.
    Explicit,
    /// A cluster default of topics.
    Cluster,
    /// A built-in default, or derived from another config.
    Default,
}

/// A config of a topic or a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// The effective value.
    pub value: String,
    /// The source of the value.
    pub origin: ConfigOrigin,
}

/// A change of one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a key to a value.
    Set(String, String),
    /// Resets a key to its default.
    Delete(String),
}

impl fmt::Display for ConfigChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(key, value) => write!(f, "{key}={value}"),
            Self::Delete(key) => write!(f, "{key} reset to default"),
        }
    }
}

impl Client {
    /// Returns the configs of each topic or group: all, or only `names`. Skips unknown topics.
    ///
    /// # Errors
    /// For every request here: the node rejects it, or no node is reachable.
    pub async fn configs(
        &self,
        resource: Resource,
        of: &[&str],
        names: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Vec<ConfigEntry>>, ClientError> {
        if of.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = |_version| {
            let keys = names.map(|names| names.iter().map(|name| text(name)).collect::<Vec<_>>());
            let wanted = |name: &&str| {
                DescribeConfigsResource::default()
                    .with_resource_type(resource.kafka_type())
                    .with_resource_name(text(name))
                    .with_configuration_keys(keys.clone())
            };
            DescribeConfigsRequest::default().with_resources(of.iter().map(wanted).collect())
        };
        let response = self.call_any(DESCRIBE_CONFIGS, self.attempt(), request).await?;
        let known = response.results.into_iter().filter(|result| result.error_code == 0);
        Ok(known.map(|r| (r.resource_name.to_string(), r.configs.iter().map(config_entry).collect())).collect())
    }

    /// Returns the topic defaults that are set, named as broker configs.
    pub async fn topic_defaults(&self) -> Result<Vec<ConfigEntry>, ClientError> {
        let request = |_version| {
            let cluster = DescribeConfigsResource::default().with_resource_type(Resource::Cluster.kafka_type());
            DescribeConfigsRequest::default().with_resources(vec![cluster.with_configuration_keys(None)])
        };
        let response = self.call_any(DESCRIBE_CONFIGS, self.attempt(), request).await?;
        let Some(result) = response.results.first() else { return Ok(Vec::new()) };
        check(|| "failed to describe the topic defaults".to_owned(), result.error_code, result.error_message.as_ref())?;
        Ok(result.configs.iter().map(config_entry).collect())
    }

    /// Returns the byte rate quotas of users and client ids.
    pub async fn quotas(&self) -> Result<ClientQuotas, ClientError> {
        let request = |_version| DescribeClientQuotasRequest::default();
        let response = self.call_any(DESCRIBE_CLIENT_QUOTAS, self.attempt(), request).await?;
        check(|| "failed to list the quotas".to_owned(), response.error_code, response.error_message.as_ref())?;
        let mut quotas = ClientQuotas::default();
        for entry in response.entries.unwrap_or_default() {
            let parts = entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
            let rates =
                entry.values.iter().filter_map(|rate| Some((QuotaKind::from_key(&rate.key)?, Some(rate.value as u64))));
            let rates: Vec<QuotaChange> = rates.collect();
            // Only Kafka has entities that are rejected here, such as addresses.
            let _ = QuotaEntity::from_parts(parts).and_then(|entity| quotas.alter(entity, &rates));
        }
        Ok(quotas)
    }

    /// Changes the quotas of an entity atomically.
    pub async fn alter_quotas(&self, entity: &QuotaEntity, changes: &[QuotaChange]) -> Result<(), ClientError> {
        let request = |_version| {
            let parts = entity.parts().map(|(entity_type, name)| {
                EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name.name().map(text))
            });
            let operations = changes.iter().map(|&(kind, rate)| {
                let operation = OpData::default().with_key(text(kind.key()));
                operation.with_value(rate.unwrap_or(0) as f64).with_remove(rate.is_none())
            });
            let entry = EntryData::default().with_entity(parts.collect()).with_ops(operations.collect());
            AlterClientQuotasRequest::default().with_entries(vec![entry])
        };
        let response = self.call_any(ALTER_CLIENT_QUOTAS, self.timeout(), request).await?;
        let Some(result) = response.entries.first() else { return Ok(()) };
        check(|| "failed to change the quotas".to_owned(), result.error_code, result.error_message.as_ref())
    }

    /// Changes the configs of a resource atomically.
    pub async fn alter_configs(
        &self,
        resource: Resource,
        name: &str,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        let request = |_version| {
            let altered = AlterConfigsResource::default()
                .with_resource_type(resource.kafka_type())
                .with_resource_name(text(name))
                .with_configs(changes.iter().map(alterable_config).collect());
            IncrementalAlterConfigsRequest::default().with_resources(vec![altered])
        };
        let response = self.call_any(INCREMENTAL_ALTER_CONFIGS, self.timeout(), request).await?;
        let Some(result) = response.responses.first() else { return Ok(()) };
        check(
            || format!("failed to alter {}", resource.described(name)),
            result.error_code,
            result.error_message.as_ref(),
        )
    }
}

fn config_entry(config: &DescribeConfigsResourceResult) -> ConfigEntry {
    ConfigEntry {
        name: config.name.to_string(),
        value: config.value.as_ref().map(ToString::to_string).unwrap_or_default(),
        origin: match config.config_source {
            CLUSTER_DEFAULT => ConfigOrigin::Cluster,
            source if EXPLICIT.contains(&source) => ConfigOrigin::Explicit,
            _ => ConfigOrigin::Default,
        },
    }
}

fn alterable_config(change: &ConfigChange) -> AlterableConfig {
    let config = AlterableConfig::default();
    match change {
        ConfigChange::Set(name, value) => {
            config.with_name(text(name)).with_config_operation(OPERATION_SET).with_value(Some(text(value)))
        }
        ConfigChange::Delete(name) => {
            config.with_name(text(name)).with_config_operation(OPERATION_DELETE).with_value(None)
        }
    }
}
