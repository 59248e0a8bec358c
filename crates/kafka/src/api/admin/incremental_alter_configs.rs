//! IncrementalAlterConfigs (44), versions 0–1: changes topic configs at runtime. KIP-339.

use std::collections::BTreeSet;

use duolog_broker::BrokerError;
use duolog_broker::api::{ConfigChange, ConfigEdit, GroupId};
use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::config_permissions::authorize_change;
use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{BOOL, INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for IncrementalAlterConfigsRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::AlterConfigs)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 1,
        fields: &[
            field(Kind::Array(&Kind::Struct(&[
                field(INT8),
                field(Kind::String),
                field(Kind::Array(&Kind::Struct(&[field(Kind::String), field(INT8), field(Kind::String)]))),
            ]))),
            field(BOOL),
        ],
    };
    type Output = IncrementalAlterConfigsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let mut seen = BTreeSet::new();
        let mut responses = Vec::with_capacity(request.resources.len());
        for resource in request.resources {
            let response = AlterConfigsResourceResponse::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let permitted = authorize_change(
                &server,
                context,
                resource.resource_type,
                &resource.resource_name,
                resource.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())),
            );
            if let Err(error) = permitted {
                let Failure { code, message } = server.failure(&error);
                responses.push(response.with_error_code(code).with_error_message(message));
                continue;
            }
            let is_first = seen.insert((resource.resource_type, resource.resource_name.clone()));
            responses.push(match alter(&server, resource, is_first, request.validate_only).await {
                Ok(()) => response.with_error_message(None),
                Err(Failure { code, message }) => response.with_error_code(code).with_error_message(message),
            });
        }
        IncrementalAlterConfigsResponse::default().with_responses(responses)
    }
}

async fn alter(
    server: &ServerState,
    resource: AlterConfigsResource,
    is_first: bool,
    validate_only: bool,
) -> Result<(), Failure> {
    let reject = |message: String| Err(server.rejection(ResponseError::InvalidRequest, message));
    if !is_first {
        return reject(format!("resource {} is named more than once in the request", resource.resource_name));
    }
    match resource.resource_type {
        RESOURCE_TOPIC => {
            let changes = changes(resource.configs)
                .map_err(|message| server.rejection(ResponseError::InvalidRequest, message))?;
            let (name, edit) = (resource.resource_name.to_string(), ConfigEdit::Changes(changes));
            server
                .broker
                .controller()
                .alter_topic_config(name, edit, validate_only)
                .await
                .map_err(|error| server.failure(&error))
        }
        RESOURCE_GROUP => {
            let changes = changes(resource.configs)
                .map_err(|message| server.rejection(ResponseError::InvalidRequest, message))?;
            let (group, edit) = (GroupId(resource.resource_name.to_string()), ConfigEdit::Changes(changes));
            server
                .broker
                .controller()
                .alter_group_config(group, edit, validate_only)
                .await
                .map_err(|error| server.failure(&error))
        }
        RESOURCE_BROKER if resource.resource_name.is_empty() => {
            let changes = changes(resource.configs)
                .map_err(|message| server.rejection(ResponseError::InvalidRequest, message))?;
            let edit = ConfigEdit::Changes(changes);
            alter_topic_defaults(server, edit, validate_only).await
        }
        RESOURCE_BROKER => {
            let names = resource.configs.iter().map(|config| config.name.as_str());
            reject_broker_configs(server, &resource.resource_name, names)
        }
        other => reject_resource_type(server, other),
    }
}

/// As in Kafka, an invalid broker config is INVALID_REQUEST, although an invalid topic config is INVALID_CONFIG.
pub(super) async fn alter_topic_defaults(
    server: &ServerState,
    edit: ConfigEdit,
    validate_only: bool,
) -> Result<(), Failure> {
    server.broker.controller().alter_topic_defaults(edit, validate_only).await.map_err(|error| match error {
        BrokerError::InvalidConfig(_) => server.rejection(ResponseError::InvalidRequest, error.to_string()),
        error => server.failure(&error),
    })
}

/// The configs of a single broker cannot change at runtime. As in Kafka, read-only configs return INVALID_REQUEST and a request without
/// changes succeeds.
pub(super) fn reject_broker_configs<'a>(
    server: &ServerState,
    broker: &StrBytes,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), Failure> {
    let node_id = server.broker.node_id();
    if broker.parse() != Ok(node_id.0) {
        let message = format!("broker {node_id} cannot alter the configs of broker {broker:?}");
        return Err(server.rejection(ResponseError::InvalidRequest, message));
    }
    let names: Vec<&str> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "configs of a single broker are read-only, found {}: set topic defaults for the whole cluster (--entity-default), \
         and other configs in the configuration file",
        names.join(", ")
    );
    Err(server.rejection(ResponseError::InvalidRequest, message))
}

pub(super) fn reject_resource_type(server: &ServerState, found: i8) -> Result<(), Failure> {
    let message =
        format!("configs of resource type {found} cannot be changed: use 2 (topic), 4 (broker) or 32 (group)");
    Err(server.rejection(ResponseError::InvalidRequest, message))
}

fn changes(configs: Vec<AlterableConfig>) -> Result<Vec<ConfigChange>, String> {
    let mut seen = BTreeSet::new();
    if let Some(twice) = configs.iter().find(|config| !seen.insert(config.name.clone())) {
        return Err(format!("config {} is named more than once", twice.name));
    }
    configs.into_iter().map(change).collect()
}

fn change(config: AlterableConfig) -> Result<ConfigChange, String> {
    let name = config.name.to_string();
    let value = config.value.map(|value| value.to_string());
    match (config.config_operation, value) {
        (1, _) => Ok(ConfigChange::Delete(name)),
        (0, Some(value)) => Ok(ConfigChange::Set(name, value)),
        (2, Some(value)) => Ok(ConfigChange::Append(name, value)),
        (3, Some(value)) => Ok(ConfigChange::Subtract(name, value)),
        (0 | 2 | 3, None) => Err(format!("config {name} has no value")),
        (other, _) => Err(format!("operation {other} on config {name} is unknown: expected 0 to 3")),
    }
}
