//! Internal topics. Each has a queue on every broker that needs one, so a leader can write locally until its group splits.

use std::time::Duration;

use duolog_state::reader;
use duolog_types::limits::OFFSETS_TOPIC;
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
/// These bound what a new leader and a new monitor read, whatever the cluster defaults are.
const OFFSETS_TOPIC_CONFIGS: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "86400000"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("segment.bytes", "1048576"),
    ("segment.ms", "600000"),
];

impl Controller {
    /// Creates `__consumer_offsets` unless it exists. It stays empty until a client fetches from it.
    ///
    /// # Errors
    /// `RequestTimedOut`.
    pub async fn ensure_offsets_topic(&self, timeout: Duration) -> ItemResult<()> {
        if self.metadata.catalog().by_name(OFFSETS_TOPIC).is_ok() {
            return Ok(());
        }
        let configs = OFFSETS_TOPIC_CONFIGS.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let topic = NewTopic { name: OFFSETS_TOPIC.to_owned(), configs, ..NewTopic::default() };
        match self.create_topic_at_coordinators(topic, timeout).await {
            Ok(_) | Err(BrokerError::TopicExists(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether a replica on this node stores a consumer group. Kafka has `__consumer_offsets` from then on.
    #[must_use]
    pub fn has_consumer_groups(&self) -> bool {
        self.replicas.all().any(|replica| reader::has_groups(&*replica.tables()).unwrap_or(false))
    }
}

/// Returns the first partition of the topic on a broker. Creates the topic with `configs`, or opens a queue, if
/// needed.
///
/// # Errors
/// The operation timed out, or the existing topic cannot grow.
pub(crate) async fn ensure_queue(
    controller: &Controller,
    topic: &str,
    configs: &[(&str, &str)],
    group: BrokerGroupId,
) -> ItemResult<i32> {
    let deadline = deadline(TIMEOUT);
    let name = TopicRef::Name(topic.to_owned());
    while Instant::now() < deadline {
        controller.metadata.wait_data_groups(deadline).await?;
        let found = match controller.metadata.catalog().find(&name) {
            Ok(found) => Some(found.clone()),
            Err(BrokerError::UnknownTopic(_)) => None,
            Err(error) => return Err(error),
        };
        let changed = match found {
            Some(found) => {
                if let Some(beside) = found.open_queue(group, 0) {
                    let host = found.row.partitions[beside.partition.partition as usize];
                    // Another request may have just created it.
                    wait_hosted_in(controller, host, found.id, found.row.version, deadline).await?;
                    return Ok(beside.partition.partition.cast_signed());
                }
                open(controller, &found, group).await
            }
            None => create(controller, topic, configs, controller.metadata.brokers()?.len()).await,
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

/// Opens the topic's closed queues on a broker, or adds its first one there.
async fn open(controller: &Controller, topic: &Topic, group: BrokerGroupId) -> ItemResult<()> {
    let count = topic.broker_counts().find(|(broker, _)| *broker == group).map_or(1, |(_, count)| count);
    let permission = topic.row.config.queue_settings(group, count).permission;
    let settings = QueueSettings { read_count: count, write_count: count, permission };
    tracing::info!(topic = topic.row.name, broker_group = %group, "adding a queue to an internal topic");
    controller.set_queues(&topic.row.name, group, settings, TIMEOUT).await
}
