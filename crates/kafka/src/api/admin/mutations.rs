//! The quota `controller_mutation_rate` in the APIs that create or delete partitions (KIP-599).

use duolog_broker::api::ItemResult;
use duolog_broker::{BrokerError, MutationQuota};
use duolog_types::QuotaKind;

use crate::request_context::RequestContext;
use crate::server_state::ServerState;

/// The client's quota. Versions before `strict_from` do not know THROTTLING_QUOTA_EXCEEDED.
pub(super) fn quota(server: &ServerState, context: &RequestContext, strict_from: i16) -> Option<MutationQuota> {
    let quota = context.quota(server.broker.metadata().quota_limiter(), QuotaKind::Mutation)?;
    Some(if context.header.version >= strict_from {
        MutationQuota::Strict(quota)
    } else {
        MutationQuota::Permissive(quota)
    })
}

/// Throttles a client after a rejection, or if it has exceeded a permissive quota.
pub(super) fn throttle<T>(
    server: &ServerState,
    context: &mut RequestContext,
    quota: Option<MutationQuota>,
    results: &[ItemResult<T>],
) {
    let limiter = server.broker.metadata().quota_limiter();
    let is_rejected = results.iter().any(|result| matches!(result, Err(BrokerError::MutationQuotaExceeded { .. })));
    let throttle_ms = match quota {
        Some(MutationQuota::Strict(quota)) if is_rejected => context.throttle().pause(limiter.throttle(quota)),
        Some(MutationQuota::Permissive(quota)) => context.throttle().charge(limiter, quota, 0),
        Some(MutationQuota::Strict(_)) | None => 0,
    };
    context.throttle_ms = context.throttle_ms.max(throttle_ms);
}
