//! ChangeInvisibleDuration: changes when a delivered message becomes visible, and replaces its receipt handle.

use duolog_broker::api::handles;
use duolog_types::RetryPolicy;

use super::invisible_ms;
use crate::grpc::names;
use crate::grpc::protocol::error_codes::RequestError;
use crate::grpc::protocol::time::to_duration;
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::route::at_leader;
use crate::grpc::server_state::ServerState;
use crate::proto::{ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse};

/// A push consumer's failed message is redelivered no sooner than the group's retry delay. The Node.js client ignores
/// the delays or reads their seconds as milliseconds, so a brief failure would otherwise produce dead letters.
pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    mut request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, RequestError> {
    if context.is_forwarded || request.suspend() || !server.clients.is_push_consumer(&context.client_id) {
        return change(server, context, request).await;
    }
    let policy = server.broker.metadata().group_config(&names::group(request.group.as_ref())?).retry_policy();
    // A remote leader does not know the client's type, so enforce at least the first delay here.
    let requested_ms = invisible_ms(request.invisible_duration.as_ref(), 0)?;
    request.invisible_duration = Some(to_duration(requested_ms.max(policy.delay_ms(1))));
    change_by(server, context, request, Some(&policy)).await
}

/// Applies the requested duration as is, for any consumer type.
pub(crate) async fn change(
    server: ServerState,
    context: RequestContext,
    request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, RequestError> {
    change_by(server, context, request, None).await
}

async fn change_by(
    server: ServerState,
    context: RequestContext,
    request: ChangeInvisibleDurationRequest,
    policy: Option<&RetryPolicy>,
) -> Result<ChangeInvisibleDurationResponse, RequestError> {
    let consumer = names::consumer(request.group.as_ref(), &context)?;
    let receipt = handles::read_receipt(&request.receipt_handle)?;
    let requested_ms = invisible_ms(request.invisible_duration.as_ref(), 0)?;
    let is_suspended = request.suspend();
    let serve_locally = || async {
        let least_ms = match policy {
            Some(policy) => policy.delay_ms(server.broker.pop().attempts(consumer.clone(), receipt).await?),
            None => 0,
        };
        let receipt = match context.releases {
            true => server.broker.pop().release_message(consumer.clone(), receipt).await?,
            false if is_suspended => server.broker.pop().suspend(consumer.clone(), receipt, requested_ms).await?,
            false => {
                server.broker.pop().change_invisible(consumer.clone(), receipt, requested_ms.max(least_ms)).await?
            }
        };
        Ok(ChangeInvisibleDurationResponse { receipt_handle: handles::write_receipt(&receipt), status: None })
    };
    at_leader(&server, &context, receipt.partition, request, serve_locally).await.map_err(RequestError::about_receipt)
}
