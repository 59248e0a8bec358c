//! NotifyClientTermination: a client shuts down. Its auto-renewed messages become visible soon, the others when their
//! invisible duration ends.

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::{NotifyClientTerminationRequest, NotifyClientTerminationResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    _: NotifyClientTerminationRequest,
) -> Result<NotifyClientTerminationResponse, RequestError> {
    server.clients.remove(&context.client_id);
    // Spawned because a terminating client does not wait for the response.
    let released = tokio::spawn(async move { server.broker.pop().release(&context.client_id).await });
    let _ = released.await;
    Ok(NotifyClientTerminationResponse::default())
}
