//! ChangeInvisibleDuration: a delivered message becomes visible earlier or later. The receipt is replaced.

use duolog_broker::message_api::MessageApi;
use duolog_types::RetryPolicy;

use super::invisible_ms;
use crate::caller::Caller;
use crate::context::Context;
use crate::errors::Refusal;
use crate::place::at_leader;
use crate::proto::{ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse};
use crate::time::to_duration;
use crate::{handles, names};

/// What a push consumer has failed to consume comes again by the group's delays. Node.js's knows none of them, or takes their seconds for
/// milliseconds: a short trouble would end in dead letters.
pub(crate) async fn handle<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    mut request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, Refusal> {
    if caller.is_forwarded || request.suspend() || !context.clients.is_push_consumer(&caller.client_id) {
        return change(context, caller, request).await;
    }
    let policy = context.broker.group_config(&names::group(request.group.as_ref())?).retry_policy();
    // Should another node lead, it does not know who asks: then it is the first delay at least.
    let asked_ms = invisible_ms(request.invisible_duration.as_ref(), 0)?;
    request.invisible_duration = Some(to_duration(asked_ms.max(policy.delay_ms(1))));
    change_by(context, caller, request, Some(&policy)).await
}

/// The message becomes visible after the time that the request says, whoever the consumer is.
pub(crate) async fn change<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, Refusal> {
    change_by(context, caller, request, None).await
}

async fn change_by<B: MessageApi>(
    context: Context<B>,
    caller: Caller,
    request: ChangeInvisibleDurationRequest,
    policy: Option<&RetryPolicy>,
) -> Result<ChangeInvisibleDurationResponse, Refusal> {
    let consumer = names::consumer(request.group.as_ref(), &caller)?;
    let receipt = handles::read_receipt(&request.receipt_handle)?;
    let asked_ms = invisible_ms(request.invisible_duration.as_ref(), 0)?;
    let is_suspended = request.suspend();
    let here = || async {
        let least_ms = match policy {
            Some(policy) => policy.delay_ms(context.broker.attempts(consumer.clone(), receipt).await?),
            None => 0,
        };
        let receipt = match caller.gives_back {
            true => context.broker.give_back(consumer.clone(), receipt).await?,
            false if is_suspended => context.broker.suspend(consumer.clone(), receipt, asked_ms).await?,
            false => context.broker.change_invisible(consumer.clone(), receipt, asked_ms.max(least_ms)).await?,
        };
        Ok(ChangeInvisibleDurationResponse { receipt_handle: handles::write_receipt(&receipt), status: None })
    };
    at_leader(&context, &caller, receipt.partition, request, here).await.map_err(Refusal::about_receipt)
}
