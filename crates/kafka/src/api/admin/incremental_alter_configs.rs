//! IncrementalAlterConfigs (44), versions 0–1: changes topic configs at runtime. KIP-339.

use std::collections::BTreeSet;

use duolog_broker::api::{ConfigChange, ConfigEdit};
use duolog_types::{AclOperation, AclResourceType, GROUP_CONFIG_KEYS, TOPIC_CONFIG_KEYS, topic_config_name};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterableConfig, IncrementalAlterConfigsRequest};
use kafka_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};

use super::configs::Alteration;
use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{BOOL, INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

const DELETE: i8 = 1;

impl Handler for IncrementalAlterConfigsRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::AlterConfigs)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 1,
        fields: &[
            field(
                "resources",
                Kind::Structs(&[
                    field("resource_type", INT8),
                    field("resource_name", Kind::String),
                    field(
                        "configs",
                        Kind::Structs(&[
                            field("name", Kind::String),
                            field("config_operation", INT8),
                            field("value", Kind::String),
                        ]),
                    ),
                ]),
            ),
            field("validate_only", BOOL),
        ],
    };
    type Output = IncrementalAlterConfigsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let mut alteration = Alteration::new(&server, context, request.validate_only);
        for resource in &mut request.resources {
            // As in Kafka, deleting a config that is not set succeeds.
            resource.configs.retain(|config| {
                config.config_operation != DELETE
                    || can_be_set(resource.resource_type, &resource.resource_name, &config.name)
            });
            let configs: Vec<_> =
                resource.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())).collect();
            let edit = || changes(&resource.configs).map(ConfigEdit::Changes);
            alteration.push(resource.resource_type, &resource.resource_name, &configs, edit).await;
        }
        let results = alteration.finish().await;
        let mut responses = Vec::with_capacity(results.len());
        for (resource, result) in request.resources.into_iter().zip(results) {
            let response = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name);
            responses.push(match result {
                Ok(()) => response.with_error_message(None),
                Err(Failure { code, message }) => response.with_error_code(code).with_error_message(message),
            });
        }
        IncrementalAlterConfigsResponse::default().with_responses(responses)
    }
}

fn can_be_set(resource_type: i8, resource_name: &str, config: &str) -> bool {
    match resource_type {
        RESOURCE_TOPIC => TOPIC_CONFIG_KEYS.iter().any(|key| key.name == config),
        RESOURCE_GROUP => GROUP_CONFIG_KEYS.iter().any(|key| key.name == config),
        RESOURCE_BROKER => resource_name.is_empty() && topic_config_name(config).is_some(),
        _ => false,
    }
}

fn changes(configs: &[AlterableConfig]) -> Result<Vec<ConfigChange>, String> {
    let mut seen = BTreeSet::new();
    if let Some(twice) = configs.iter().find(|config| !seen.insert(config.name.clone())) {
        return Err(format!("config {} is named more than once", twice.name));
    }
    configs.iter().map(change).collect()
}

fn change(config: &AlterableConfig) -> Result<ConfigChange, String> {
    let name = config.name.to_string();
    let value = config.value.as_ref().map(ToString::to_string);
    match (config.config_operation, value) {
        (DELETE, _) => Ok(ConfigChange::Delete(name)),
        (0, Some(value)) => Ok(ConfigChange::Set(name, value)),
        (2, Some(value)) => Ok(ConfigChange::Append(name, value)),
        (3, Some(value)) => Ok(ConfigChange::Subtract(name, value)),
        (0 | 2 | 3, None) => Err(format!("config {name} has no value")),
        (other, _) => Err(format!("operation {other} on config {name} is unknown: expected 0 to 3")),
    }
}
