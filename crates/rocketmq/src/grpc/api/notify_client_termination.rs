//! NotifyClientTermination: a client shuts down. Its auto-renewed messages become visible soon, the others when their
//! invisible duration ends.

use duolog_broker::api::messages::MessageApi;

use crate::common::error_codes::Refusal;
use crate::grpc::request_context::Caller;
use crate::grpc::server_state::Context;
use crate::proto::{NotifyClientTerminationRequest, NotifyClientTerminationResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    _: NotifyClientTerminationRequest,
) -> Result<NotifyClientTerminationResponse, Refusal> {
    context.clients.remove(&caller.client_id);
    // Spawned because a terminating client does not wait for the response.
    let released = tokio::spawn(async move { context.broker.release(&caller.client_id).await });
    let _ = released.await;
    Ok(NotifyClientTerminationResponse::default())
}
