//! Internal topics. Each has a partition in every broker group that needs one, so a leader can always write locally.

use std::time::Duration;

use duolog_types::{BrokerGroupId, QueueSettings};
use tokio::time::{Instant, sleep};

use crate::clock::deadline;
use crate::controller::Controller;
use crate::controller::hosting::wait_hosted_in;
use crate::controller::topics::NewTopic;
use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::{Topic, TopicRef};

/// Timeout for creating an internal topic or writing to it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff while another node is creating the topic.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns a partition of the topic in this broker group. Creates the topic with `configs`, or opens a queue, if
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
                if let Some(beside) = found.open_queue(group, 0) {
                    // Another request may have just created it.
                    wait_hosted_in(controller, group, found.id, found.row.version, deadline).await?;
                    return Ok(beside.partition.partition.cast_signed());
                }
                open(controller, &found, group).await
            }
            None => create(controller, topic, configs, groups.len()).await,
        };
        match changed {
            Ok(()) => {}
            // Lost a race; the local catalog may not show the change yet.
            Err(BrokerError::TopicExists(_) | BrokerError::UnknownTopic(_) | BrokerError::InvalidPartitions(_)) => {
                sleep(PAUSE).await
            }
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
    controller.create_topic_in_all(new, TIMEOUT).await.map(drop)
}

/// Opens the topic's closed queues in the broker group, or adds its first one there.
async fn open(controller: &Controller, topic: &Topic, group: BrokerGroupId) -> ItemResult<()> {
    let count = topic.partition_counts().find(|(host, _)| *host == group).map_or(1, |(_, count)| count);
    let permission = topic.row.config.queue_settings(group, count).permission;
    let settings = QueueSettings { read_count: count, write_count: count, permission };
    tracing::info!(topic = topic.row.name, broker_group = %group, "adding a queue to an internal topic");
    controller.set_queues(&topic.row.name, group, settings, TIMEOUT).await
}
