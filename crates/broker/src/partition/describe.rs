//! Inspection of local replicas: disk usage and idempotent producers.

use std::time::Duration;

use duolog_state::reader;
use duolog_state::rows::ProducerRow;
use duolog_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicPartition};
use tokio::time::{Instant, timeout};

use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::TopicRef;
use crate::partition::PartitionService;
use crate::partition::read::reader::EpochCheck;
use crate::replica::PARK_MAX;

const APPLY_WAIT: Duration = Duration::from_secs(5);

/// The data directory of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirView {
    /// Its path.
    pub path: String,
    /// Size of its file system.
    pub total_bytes: u64,
    /// Free bytes available to this process.
    pub usable_bytes: u64,
    /// Every partition that this node has a replica of, by topic and number.
    pub partitions: Vec<PartitionSize>,
}

/// The size of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionSize {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Bytes of its record batches.
    pub size_bytes: u64,
    /// The end offset of this node's replica, if that is not in sync.
    pub lagging_end: Option<Offset>,
}

/// The state of an idempotent producer in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerView {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record; −1 if its epoch has none.
    pub last_sequence: i32,
    /// Greatest timestamp of its last batch or marker.
    pub last_timestamp: TimestampMs,
    /// The epoch of the coordinator that sent its last marker.
    pub coordinator_epoch: Option<LeaderEpoch>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

impl PartitionService {
    /// This node's data directory, with the size of every partition that it has a replica of.
    ///
    /// A size is the sum of the partition's applied record batches, because partitions share their broker group's log
    /// files.
    pub fn log_dir(&self) -> ItemResult<LogDirView> {
        let path = &self.replicas.data_dir;
        let usage = self.replicas.cluster.disk_space().usage;
        let lagging = self.replicas.all().filter(|replica| !replica.group().is_in_sync());
        let lagging: Vec<_> = lagging.map(|replica| replica.id()).collect();
        let mut partitions = Vec::new();
        for topic in self.metadata.catalog().topics() {
            for (group, number) in topic.row.partitions.iter().zip(0_u32..) {
                let Some(replica) = self.replicas.local(*group) else { continue };
                let partition = TopicPartition { topic: topic.id, partition: number };
                let size = reader::partition_size_bytes(&*replica.unchecked_tables(), partition)?;
                if let Some(size_bytes) = size {
                    let lagging_end = match lagging.contains(group) {
                        true => reader::log_end(&*replica.unchecked_tables(), partition)?,
                        false => None,
                    };
                    partitions.push(PartitionSize {
                        topic: topic.row.name.clone(),
                        partition: number,
                        size_bytes,
                        lagging_end,
                    });
                }
            }
        }
        Ok(LogDirView {
            path: path.display().to_string(),
            total_bytes: usage.total_bytes,
            usable_bytes: usage.free_bytes,
            partitions,
        })
    }

    /// Idempotent producers of a partition in this node's replica, by id.
    pub async fn producers(&self, topic: TopicRef, partition: i32) -> ItemResult<Vec<ProducerView>> {
        let reader = self.reader(&topic, partition)?;
        let any_replica = EpochCheck { current_leader_epoch: None, allows_follower: true };
        reader.check_replica(any_replica, Instant::now() + PARK_MAX).await?;
        // The leader acknowledges a batch before it applies it.
        if reader.replica.leadership().is_self
            && let Some((_, last)) = reader.replica.group().last_entry()
            && timeout(APPLY_WAIT, reader.replica.group().wait_applied(last)).await != Ok(true)
        {
            return Err(BrokerError::LeaderNotAvailable);
        }
        let rows = reader::producers(&*reader.replica.tables(), reader.partition)?;
        let view = |(id, row): (_, ProducerRow)| ProducerView {
            id,
            epoch: row.epoch,
            last_sequence: row.last_sequence(),
            last_timestamp: row.last_write().map_or(TimestampMs(-1), |(_, timestamp)| timestamp),
            coordinator_epoch: row.last_marker.map(|marker| marker.coordinator_epoch),
            transaction_start: row.transaction_start,
        };
        Ok(rows.into_iter().map(view).collect())
    }
}
