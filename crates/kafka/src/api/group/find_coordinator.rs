//! FindCoordinator (10), versions 0–6: the coordinator of a consumer group or a transactional id. Multiple keys from
//! version 4 (KIP-699).

use duolog_broker::api::NodeView;
use duolog_types::{AclOperation, AclResourceType, Action};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;

use crate::handler::{Handler, Permissions, Versions};
use crate::protocol::convert::{KafkaNode, broker_id, string, transactional_id};
use crate::protocol::schema::{INT8, Kind, Schema, field};
use crate::request_context::RequestContext;
use crate::response_limits::dedup_by_key;
use crate::server_state::{Failure, ServerState};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

impl Handler for FindCoordinatorRequest {
    const SUPPORTED: Versions = 0..=6;
    const PERMISSIONS: Permissions = Permissions::Checks(&[(AclResourceType::Group, AclOperation::Describe)]);
    const SCHEMA: &'static Schema = &Schema {
        flexible_from: 3,
        fields: &[
            field("key", Kind::String).until(3),
            field("key_type", INT8).from(1),
            field("coordinator_keys", Kind::Array(&Kind::String)).from(4),
        ],
    };
    type Output = FindCoordinatorResponse;

    async fn handle(server: ServerState, context: &mut RequestContext, mut request: Self) -> Self::Output {
        let version = context.header.version;
        let key_type = request.key_type;
        if version >= 4 {
            dedup_by_key(&mut request.coordinator_keys, Clone::clone);
            wait_for_successors(&server, key_type, &request.coordinator_keys).await;
            let coordinators =
                request.coordinator_keys.into_iter().map(|key| coordinator(&server, context, key_type, key)).collect();
            return FindCoordinatorResponse::default().with_coordinators(coordinators);
        }
        wait_for_successors(&server, key_type, std::slice::from_ref(&request.key)).await;
        let found = coordinator(&server, context, key_type, request.key);
        FindCoordinatorResponse::default()
            .with_error_code(found.error_code)
            .with_error_message(found.error_message.filter(|_| version >= 1))
            .with_node_id(found.node_id)
            .with_host(found.host)
            .with_port(found.port)
    }
}

/// Waits while the coordinator of a group is suspected. A consumer that is sent to a dead node backs off for longer than the
/// election takes.
async fn wait_for_successors(server: &ServerState, key_type: i8, keys: &[StrBytes]) {
    for group in server.broker.replication().groups().filter(|group| group.expects_successor()) {
        let is_affected = |key: &StrBytes| server.broker.metadata().coordinating_group(key) == Ok(group.id());
        if key_type == GROUP && keys.iter().any(is_affected) {
            group.wait_for_successor().await;
        }
    }
}

fn coordinator(server: &ServerState, context: &RequestContext, key_type: i8, key: StrBytes) -> Coordinator {
    let on_listener = |node: NodeView| {
        let listener = context.listener();
        KafkaNode::of(&node, listener).ok_or_else(|| {
            let message = format!("the coordinator, node {}, has no listener {listener:?}", node.id);
            server.rejection(ResponseError::CoordinatorNotAvailable, message)
        })
    };
    match find(server, context, key_type, &key).and_then(on_listener) {
        Ok(node) => Coordinator::default()
            .with_key(key)
            .with_node_id(broker_id(node.id))
            .with_host(string(node.host))
            .with_port(i32::from(node.kafka_port))
            .with_error_message(None),
        Err(Failure { code, message }) => Coordinator::default()
            .with_key(key)
            .with_node_id((-1).into())
            .with_port(-1)
            .with_error_code(code)
            .with_error_message(message),
    }
}

fn find(server: &ServerState, context: &RequestContext, key_type: i8, key: &StrBytes) -> Result<NodeView, Failure> {
    match key_type {
        GROUP => server
            .authorize(context, Action::on_group(AclOperation::Describe, key))
            .and_then(|()| server.broker.metadata().find_group_coordinator(key))
            .map_err(|error| server.failure(&error)),
        TRANSACTION => server
            .authorize(context, Action::on_transactional_id(AclOperation::Describe, key))
            .and_then(|()| server.broker.metadata().find_txn_coordinator(&transactional_id(key)))
            .map_err(|error| server.failure(&error)),
        other => Err(server.rejection(
            ResponseError::InvalidRequest,
            format!("coordinator type {other} is not supported: use 0 (consumer group) or 1 (transaction)"),
        )),
    }
}
