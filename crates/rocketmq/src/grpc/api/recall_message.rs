//! RecallMessage: cancels a delayed message.

use duolog_broker::api::messages::MessageApi;

use crate::common::error_codes::Refusal;
use crate::common::receipt_handle;
use crate::grpc::request_context::Caller;
use crate::grpc::route::at_leader;
use crate::grpc::server_state::Context;
use crate::proto::{RecallMessageRequest, RecallMessageResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse, Refusal> {
    let (handle, message_id) = receipt_handle::read_hidden(&request.recall_handle)?;
    let here = || async {
        context.broker.recall(handle).await?;
        Ok(RecallMessageResponse { message_id: message_id.clone(), status: None })
    };
    at_leader(&context, &caller, handle.partition, request, here).await
}
