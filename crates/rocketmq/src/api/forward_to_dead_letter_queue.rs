//! ForwardMessageToDeadLetterQueue: a consumer moves a message to the dead-letter topic.

use duolog_broker::message_api::MessageApi;

use crate::caller::Caller;
use crate::context::Context;
use crate::errors::Refusal;
use crate::place::at_leader;
use crate::proto::{Code, ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse};
use crate::{handles, names};

pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<ForwardMessageToDeadLetterQueueResponse, Refusal> {
    let consumer = names::consumer(request.group.as_ref(), &caller)?;
    let receipt = handles::read_receipt(&request.receipt_handle)?;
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
