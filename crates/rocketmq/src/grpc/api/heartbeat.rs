//! Heartbeat: keeps a client registered and its auto-renewed messages invisible.

use duolog_broker::api::messages::MessageApi;

use crate::common::error_codes::Refusal;
use crate::grpc::request_context::Caller;
use crate::grpc::server_state::Context;
use crate::proto::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, Refusal> {
    context.clients.heard(&caller.client_id, request.client_type())?;
    if let Some(connection) = caller.connection {
        context.broker.renew(&caller.client_id, connection).await;
    }
    Ok(HeartbeatResponse::default())
}
