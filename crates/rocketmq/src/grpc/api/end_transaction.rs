//! EndTransaction: commits or rolls back a half message.

use duolog_broker::api::handles;
use duolog_broker::api::messages::Resolution;

use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_leader;
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, EndTransactionRequest, EndTransactionResponse, TransactionResolution};

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: EndTransactionRequest,
) -> Result<EndTransactionResponse, RequestError> {
    let named = |rejection: RequestError| rejection.with_receipt_code(Code::InvalidTransactionId);
    let (handle, _) = handles::read_deferred(&request.transaction_id).map_err(|error| named(error.into()))?;
    let resolution = match request.resolution() {
        TransactionResolution::Commit => Resolution::Commit,
        TransactionResolution::Rollback => Resolution::Rollback,
        // The producer does not know the outcome yet and gets another check later.
        TransactionResolution::Unspecified => return Ok(EndTransactionResponse::default()),
    };
    let serve_locally = || async {
        server.broker.deferred().end_transaction(handle, resolution).await?;
        Ok(EndTransactionResponse::default())
    };
    at_leader(&server, &context, handle.partition, request, serve_locally).await.map_err(named)
}
