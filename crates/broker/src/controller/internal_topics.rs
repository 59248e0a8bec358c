//! Internal topics. Each has a partition in every broker group that needs one, so a leader can always write locally.

use std::time::Duration;

use duolog_types::BrokerGroupId;
use tokio::time::{Instant, sleep};

use crate::api::{ItemResult, NewPartitions, NewTopic, TopicRef};
use crate::clock::deadline;
use crate::controller::Controller;
use crate::controller::topics::{place_partitions, wait_hosted};
use crate::error::BrokerError;
use crate::metadata::image::Topic;

/// Timeout for creating an internal topic or writing to it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff while another node is creating the topic.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns a partition of the topic in this broker group. Creates the topic with `configs`, or adds partitions, if
/// needed.
///
/// # Errors
/// The operation timed out, or the existing topic cannot grow.
pub(crate) async fn ensure_colocated_partition(
    controller: &Controller,
    topic: &str,
    configs: &[(&str, &str)],
    group: BrokerGroupId,
) -> ItemResult<i32> {
    let deadline = deadline(TIMEOUT);
    let name = TopicRef::Name(topic.to_owned());
    while Instant::now() < deadline {
        let groups = controller.metadata.wait_data_groups(deadline).await?;
        let found = match controller.metadata.catalog().find(&name) {
            Ok(found) => Some(found.clone()),
            Err(BrokerError::UnknownTopic(_)) => None,
            Err(error) => return Err(error),
        };
        let changed = match found {
            Some(found) => {
                if let Some(beside) = found.row.partitions.iter().position(|host| *host == group) {
                    // Another request may have just created it.
                    wait_hosted(controller, found.id, found.row.version, deadline).await?;
                    return Ok(i32::try_from(beside).unwrap_or(i32::MAX));
                }
                grow(controller, &found, group, &groups).await
            }
            None => create(controller, topic, configs, groups.len()).await,
        };
        match changed {
            Ok(()) => {}
            // Lost a race; the local catalog may not show the change yet.
            Err(BrokerError::TopicExists(_) | BrokerError::InvalidPartitions(_)) => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
    Err(BrokerError::RequestTimedOut(format!("topic {topic} has no partition in broker group {group} yet")))
}

async fn create(controller: &Controller, topic: &str, configs: &[(&str, &str)], partitions: usize) -> ItemResult<()> {
    let new = NewTopic {
        name: topic.to_owned(),
        partitions: i32::try_from(partitions.max(1)).ok(),
        replication_factor: None,
        assignments: Vec::new(),
        configs: configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect(),
    };
    controller.create_topics(vec![new], TIMEOUT, false).await.swap_remove(0).map(drop)
}

/// Adds partitions until one is placed in the broker group.
async fn grow(
    controller: &Controller,
    topic: &Topic,
    group: BrokerGroupId,
    groups: &[BrokerGroupId],
) -> ItemResult<()> {
    let old = topic.row.partitions.len();
    let placed = place_partitions(&topic.row.name, u32::try_from(old + groups.len()).unwrap_or(u32::MAX), groups);
    let beside = placed.iter().skip(old).position(|host| *host == group);
    let beside =
        beside.ok_or_else(|| BrokerError::InvalidRequest(format!("broker group {group} cannot host partitions")))?;
    let count = i32::try_from(old + beside + 1).unwrap_or(i32::MAX);
    tracing::info!(topic = topic.row.name, count, "adding partitions to an internal topic");
    let more = NewPartitions { topic: topic.row.name.clone(), count, assignments: Vec::new() };
    controller.create_partitions(vec![more], TIMEOUT, false).await.swap_remove(0)
}
