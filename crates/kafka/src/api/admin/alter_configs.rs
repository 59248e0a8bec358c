//! AlterConfigs (33), versions 0–2: replaces all configs of a topic. It predates IncrementalAlterConfigs, but some
//! clients still send it.

use std::collections::BTreeSet;

use duolog_broker::api::{ConfigEdit, GroupId};
use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use kafka_protocol::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};

use super::config_permissions::authorize_change;
use super::incremental_alter_configs::{alter_topic_defaults, reject_broker_configs, reject_resource_type};
use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::schema::{BOOL, INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

impl Handler for AlterConfigsRequest {
    const SUPPORTED: Versions = 0..=2;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Topic, AclOperation::AlterConfigs)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 2,
        fields: &[
            field(Kind::Array(&Kind::Struct(&[
                field(INT8),
                field(Kind::String),
                field(Kind::Array(&Kind::Struct(&[field(Kind::String), field(Kind::String)]))),
            ]))),
            field(BOOL),
        ],
    };
    type Output = AlterConfigsResponse;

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
            responses.push(match replace(&server, resource, is_first, request.validate_only).await {
                Ok(()) => response.with_error_message(None),
                Err(Failure { code, message }) => response.with_error_code(code).with_error_message(message),
            });
        }
        AlterConfigsResponse::default().with_responses(responses)
    }
}

async fn replace(
    server: &ServerState,
    resource: AlterConfigsResource,
    is_first: bool,
    validate_only: bool,
) -> Result<(), Failure> {
    let reject = |message: String| server.rejection(ResponseError::InvalidRequest, message);
    if !is_first {
        return Err(reject(format!("resource {} is named more than once in the request", resource.resource_name)));
    }
    match resource.resource_type {
        RESOURCE_TOPIC => {
            let edit = ConfigEdit::Replacement(configs(&resource).map_err(reject)?);
            let name = resource.resource_name.to_string();
            server
                .broker
                .controller()
                .alter_topic_config(name, edit, validate_only)
                .await
                .map_err(|error| server.failure(&error))
        }
        RESOURCE_GROUP => {
            let edit = ConfigEdit::Replacement(configs(&resource).map_err(reject)?);
            let group = GroupId(resource.resource_name.to_string());
            server
                .broker
                .controller()
                .alter_group_config(group, edit, validate_only)
                .await
                .map_err(|error| server.failure(&error))
        }
        RESOURCE_BROKER if resource.resource_name.is_empty() => {
            let edit = ConfigEdit::Replacement(configs(&resource).map_err(reject)?);
            alter_topic_defaults(server, edit, validate_only).await
        }
        RESOURCE_BROKER => {
            let names = resource.configs.iter().map(|config| config.name.as_str());
            reject_broker_configs(server, &resource.resource_name, names)
        }
        other => reject_resource_type(server, other),
    }
}

fn configs(resource: &AlterConfigsResource) -> Result<Vec<(String, String)>, String> {
    let mut seen = BTreeSet::new();
    let pair = |(name, value): (&str, Option<&str>)| match value {
        Some(_) if !seen.insert(name.to_owned()) => Err(format!("config {name} is named more than once")),
        Some(value) => Ok((name.to_owned(), value.to_owned())),
        None => Err(format!("config {name} has no value")),
    };
    resource.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())).map(pair).collect()
}
