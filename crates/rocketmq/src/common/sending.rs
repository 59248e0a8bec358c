//! The rules of a send that both protocols share.

use duolog_broker::api::messages::Delivery;
use duolog_types::TimestampMs;

/// Default delay before a half message's first transaction check.
const CHECK_AFTER_MS: u64 = 10_000;
/// Maximum client clock skew. Beyond it the record gets the node's time, because retention would immediately delete
/// records with old timestamps.
const BORN_SKEW_MS_MAX: u64 = 60_000;

/// The timestamp of a message's record.
pub(crate) fn record_timestamp(born: TimestampMs, now: TimestampMs) -> TimestampMs {
    if born.0.abs_diff(now.0) <= BORN_SKEW_MS_MAX { born } else { now }
}

/// The delivery of a half message. Its first check is after `requested_ms`, or else after `immunity`: the value of the
/// property `CHECK_IMMUNITY_TIME_IN_SECONDS`. A delay that is not a positive number is ignored.
pub(crate) fn on_commit(requested_ms: Option<u64>, immunity: Option<&str>, now: TimestampMs) -> Delivery {
    let requested_ms = requested_ms.or_else(|| Some(immunity?.parse::<u64>().ok()?.saturating_mul(1_000)));
    let after_ms = i64::try_from(requested_ms.filter(|ms| *ms > 0).unwrap_or(CHECK_AFTER_MS)).unwrap_or(i64::MAX);
    Delivery::OnCommit { check_at: TimestampMs(now.0.saturating_add(after_ms)) }
}
