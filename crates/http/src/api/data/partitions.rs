//! Partitions that are new or have no leader.

use std::time::Duration;

use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef};
use duolog_broker::{Broker, BrokerError};
use tokio::time::{Instant, sleep};

use super::RETRY_INTERVAL;
use crate::error::ApiError;

/// How long a leader waits for a topic or a partition that the calling node already has.
const CATALOG_LIMIT: Duration = Duration::from_millis(500);

/// Waits briefly until this node serves a partition that may be new.
pub(super) async fn wait_for_partition(broker: &Broker, topic: TopicRef, partition: u32) -> Result<(), BrokerError> {
    let deadline = Instant::now() + CATALOG_LIMIT;
    loop {
        let number = partition.cast_signed();
        match broker.partitions().list_offset(topic.clone(), number, OffsetQuery::Latest, EpochCheck::default()).await {
            Err(
                BrokerError::UnknownTopic(_)
                | BrokerError::UnknownTopicId(_)
                | BrokerError::UnknownPartition { .. }
                | BrokerError::LeaderNotAvailable,
            ) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result.map(drop),
        }
    }
}

/// The error for a partition without a reachable leader.
pub(super) fn no_leader(topic: &str, partition: u32) -> ApiError {
    ApiError::unavailable(format!("partition {partition} of topic {topic:?} has no reachable leader"))
}
