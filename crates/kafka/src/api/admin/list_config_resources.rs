//! ListConfigResources (74), versions 0–1: resources that have configs. Version 0 (ListClientMetricsResources) always
//! returns an empty list. KIP-714, KIP-1142.

use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use crate::api::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::string;
use crate::protocol::schema::{INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::ServerState;

const RESOURCE_BROKER_LOGGER: i8 = 8;
const RESOURCE_CLIENT_METRICS: i8 = 16;
/// Resource types that Kafka can list. Loggers and client metrics have no configs here, so their lists are empty.
const LISTED: [i8; 5] =
    [RESOURCE_TOPIC, RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP];

impl Handler for ListConfigResourcesRequest {
    const SUPPORTED: Versions = 0..=1;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::DescribeConfigs)]);
    const SCHEMA: &'static Schema =
        &Schema { flexible_from: 0, fields: &[field("resource_types", Kind::Array(&INT8)).from(1)] };
    type Output = ListConfigResourcesResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        let response = ListConfigResourcesResponse::default();
        if let Err(error) = server.authorize(context, Action::on_cluster(AclOperation::DescribeConfigs)) {
            return response.with_error_code(server.failure(&error).code);
        }
        if version == 0 {
            return response;
        }
        if let Some(unknown) = request.resource_types.iter().find(|kind| !LISTED.contains(kind)) {
            let message = format!("resource type {unknown} cannot be listed");
            return response.with_error_code(server.rejection(ResponseError::UnsupportedVersion, message).code);
        }
        let is_selected = |kind: i8| request.resource_types.is_empty() || request.resource_types.contains(&kind);
        let named = |kind: i8, name: String| {
            ConfigResource::default().with_resource_type(kind).with_resource_name(string(name))
        };
        let mut resources = Vec::new();
        if is_selected(RESOURCE_TOPIC) {
            resources.extend(
                server.broker.metadata().topics().await.into_iter().map(|topic| named(RESOURCE_TOPIC, topic.name)),
            );
        }
        if is_selected(RESOURCE_BROKER) {
            let nodes = server.broker.metadata().cluster().nodes;
            resources.extend(nodes.into_iter().map(|node| named(RESOURCE_BROKER, node.id.0.to_string())));
        }
        if is_selected(RESOURCE_GROUP) {
            resources.extend(
                server.broker.metadata().configured_groups().into_iter().map(|group| named(RESOURCE_GROUP, group.0)),
            );
        }
        response.with_config_resources(resources)
    }
}
