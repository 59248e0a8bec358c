//! ForwardMessageToDeadLetterQueue: a consumer moves a message to the dead-letter topic.

use duolog_broker::api::handles;

use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_leader;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, ForwardMessageToDeadLetterQueueRequest, ForwardMessageToDeadLetterQueueResponse};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<ForwardMessageToDeadLetterQueueResponse, RequestError> {
    let consumer = names::consumer(request.group.as_ref(), &context)?;
    let receipt = handles::read_receipt(&request.receipt_handle)?;
    let serve_locally = || async {
        server.broker.pop().dead_letter(consumer.clone(), receipt).await?;
        Ok(ForwardMessageToDeadLetterQueueResponse::default())
    };
    match at_leader(&server, &context, receipt.partition, request, serve_locally)
        .await
        .map_err(RequestError::about_receipt)
    {
        // The message is already a dead letter, is held by another consumer, or was deleted with its topic. On an
        // error, clients would retry forever and block the following messages.
        Err(rejection) if rejection.code() == Code::InvalidReceiptHandle => Ok(Default::default()),
        result => result,
    }
}
