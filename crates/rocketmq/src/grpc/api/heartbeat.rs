//! Heartbeat: keeps a client registered and its auto-renewed messages invisible.

use duolog_broker::CallError;
use duolog_types::BrokerGroupId;

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, RequestError> {
    server.broker.metadata().record_rocketmq_client();
    server.clients.record_heartbeat(&context.client_id, request.client_type())?;
    // A producer avoids a node that has failed a send, until a heartbeat succeeds there.
    if server.broker.metadata().is_isolated() {
        return Err(CallError::NoQuorum(BrokerGroupId::SYSTEM).into());
    }
    if let Some(connection) = context.connection {
        server.broker.pop().renew(&context.client_id, connection).await;
    }
    Ok(HeartbeatResponse::default())
}
