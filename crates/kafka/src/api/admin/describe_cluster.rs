//! DescribeCluster (60), versions 0–2: nodes and controller. KIP-700, KIP-919.

use duolog_types::{AclOperation, AclResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::handler::{Handler, OrClose, Permissions, Versions};
use crate::protocol::convert::{OPERATIONS_NOT_REQUESTED, broker_id, optional_broker_id, string};
use crate::protocol::schema::{BOOL, INT8, Schema, field};
use crate::request_context::RequestContext;
use crate::server_state::{Failure, ServerState};

const ENDPOINT_BROKER: i8 = 1;
const ENDPOINT_CONTROLLER: i8 = 2;

impl Handler for DescribeClusterRequest {
    const SUPPORTED: Versions = 0..=2;
    // Only for the authorized operations. Every client learns the nodes from Metadata.
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Cluster, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 0,
        fields: &[
            field("include_cluster_authorized_operations", BOOL),
            field("endpoint_type", INT8).from(1),
            field("include_fenced_brokers", BOOL).from(2),
        ],
    };
    type Output = OrClose<DescribeClusterResponse>;

    async fn handle(server: ServerState, context: &mut RequestContext, request: Self) -> Self::Output {
        let version = context.header.version;
        if version >= 1 && request.endpoint_type != ENDPOINT_BROKER {
            let code = match request.endpoint_type {
                ENDPOINT_CONTROLLER => ResponseError::MismatchedEndpointType,
                _ => ResponseError::UnsupportedEndpointType,
            };
            let message =
                format!("endpoint type {} was requested, but this is a broker (type 1)", request.endpoint_type);
            let Failure { code, message } = server.rejection(code, message);
            return OrClose(Ok(DescribeClusterResponse::default().with_error_code(code).with_error_message(message)));
        }
        let cluster = server.cluster(context, |_| request.include_fenced_brokers);
        if let Err(reason) = cluster.check_known() {
            return OrClose(Err(reason));
        }
        let brokers = cluster
            .nodes
            .into_iter()
            .map(|node| {
                DescribeClusterBroker::default()
                    .with_broker_id(broker_id(node.id))
                    .with_host(string(node.host))
                    .with_port(i32::from(node.kafka_port))
                    .with_rack(node.rack)
                    .with_is_fenced(request.include_fenced_brokers && !server.broker.metadata().is_reachable(node.id))
            })
            .collect();
        let response = DescribeClusterResponse::default()
            .with_cluster_id(string(cluster.cluster_id))
            .with_controller_id(optional_broker_id(cluster.controller))
            .with_brokers(brokers)
            .with_cluster_authorized_operations(if request.include_cluster_authorized_operations {
                server.cluster_operations(context)
            } else {
                OPERATIONS_NOT_REQUESTED
            });
        OrClose(Ok(response))
    }
}
