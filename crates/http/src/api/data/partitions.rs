//! Partitions that have no leader.

use crate::error::ApiError;

/// The error for a partition without a reachable leader.
pub(super) fn no_leader(topic: &str, partition: u32) -> ApiError {
    ApiError::unavailable(format!("partition {partition} of topic {topic:?} has no reachable leader"))
}
