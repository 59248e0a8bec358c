//! RecallMessage: cancels a delayed message.

use duolog_broker::api::handles;

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_leader;
use crate::grpc::server_state::ServerState;
use crate::proto::{RecallMessageRequest, RecallMessageResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse, RequestError> {
    let (handle, message_id) = handles::read_deferred(&request.recall_handle)?;
    let serve_locally = || async {
        server.broker.deferred().recall(handle).await?;
        Ok(RecallMessageResponse { message_id: message_id.clone(), status: None })
    };
    at_leader(&server, &context, handle.partition, request, serve_locally).await
}
