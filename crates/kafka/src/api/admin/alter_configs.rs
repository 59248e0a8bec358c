//! AlterConfigs (33), versions 0–2: replaces all configs of a topic. It predates IncrementalAlterConfigs, but some
//! clients still send it.

use std::collections::BTreeSet;

use duolog_broker::api::ConfigEdit;
use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::messages::alter_configs_request::AlterConfigsRequest;
use kafka_protocol::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};

use super::configs::Alteration;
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
            field(
                "resources",
                Kind::Structs(&[
                    field("resource_type", INT8),
                    field("resource_name", Kind::String),
                    field("configs", Kind::Structs(&[field("name", Kind::String), field("value", Kind::String)])),
                ]),
            ),
            field("validate_only", BOOL),
        ],
    };
    type Output = AlterConfigsResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let mut alteration = Alteration::new(&server, context, request.validate_only);
        for resource in &request.resources {
            let configs: Vec<_> =
                resource.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())).collect();
            let edit = || replacement(&configs).map(ConfigEdit::Replacement);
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
        AlterConfigsResponse::default().with_responses(responses)
    }
}

fn replacement(configs: &[(&str, Option<&str>)]) -> Result<Vec<(String, String)>, String> {
    let mut seen = BTreeSet::new();
    let pair = |(name, value): (&str, Option<&str>)| match value {
        Some(_) if !seen.insert(name.to_owned()) => Err(format!("config {name} is named more than once")),
        Some(value) => Ok((name.to_owned(), value.to_owned())),
        None => Err(format!("config {name} has no value")),
    };
    configs.iter().copied().map(pair).collect()
}
