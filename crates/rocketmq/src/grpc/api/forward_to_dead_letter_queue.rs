//! ForwardMessageToDeadLetterQueue: a consumer moves a message to the dead-letter topic.

use duolog_broker::api::messages::MessageApi;

use crate::common::error_codes::Refusal;
use crate::common::receipt_handle;
use crate::grpc::names;
use crate::grpc::request_context::Caller;
use crate::grpc::route::at_leader;
use crate::grpc::server_state::Context;
use crate::proto::{Code, ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<ForwardMessageToDeadLetterQueueResponse, Refusal> {
    let consumer = names::consumer(request.group.as_ref(), &caller)?;
    let receipt = receipt_handle::read_receipt(&request.receipt_handle)?;
    let here = || async {
        context.broker.dead_letter(consumer.clone(), receipt).await?;
        Ok(ForwardMessageToDeadLetterQueueResponse::default())
    };
    match at_leader(&context, &caller, receipt.partition, request, here).await.map_err(Refusal::about_receipt) {
        // The message is already a dead letter, is held by another consumer, or was deleted with its topic. On an
        // error, clients would retry forever and block the following messages.
        Err(refusal) if refusal.code() == Code::InvalidReceiptHandle => Ok(Default::default()),
        result => result,
    }
}
