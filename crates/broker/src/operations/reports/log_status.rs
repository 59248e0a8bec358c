//! The state of a broker group's log, as its leader knows it.

use duolog_state::reader;
use duolog_types::{BrokerGroupId, LatencyCounts, TimestampMs};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::error::ItemResult;
use crate::operations::Operations;
use crate::replica::{PARK_MAX, disk_read};

/// The result of [`Operations::log_status`].
#[derive(Debug, Clone)]
pub struct LogStatus {
    /// The start of this node.
    pub started_at: TimestampMs,
    /// The log index at which the oldest partition starts; `end_index` if all are empty.
    pub first_index: u64,
    /// The log index after the last applied entry.
    pub end_index: u64,
    /// The store time of the oldest retained record.
    pub oldest: Option<TimestampMs>,
    /// Acknowledged bytes that no quorum has flushed yet.
    pub unflushed_bytes: u64,
    /// Writes that wait for the sequencer.
    pub queued_writes: usize,
    /// The most writes that can wait, if they are small.
    pub queued_writes_max: usize,
    /// The produce latency on this node in the last complete minute.
    pub produce_latency: LatencyCounts,
    /// Free space of the data directory's file system.
    pub disk_free_bytes: u64,
    /// Size of the data directory's file system.
    pub disk_total_bytes: u64,
}

impl Operations {
    /// The status of a broker group that this node leads. It reads the first consume queue row of each partition.
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `Storage`.
    pub fn log_status(&self, group: BrokerGroupId) -> BoxFuture<'_, ItemResult<LogStatus>> {
        Box::pin(async move {
            let replica = self.replicas.get(group)?;
            replica.served_term(Instant::now() + PARK_MAX).await?;
            let end_index = replica.group().applied().borrow().map_or(0, |mark| mark.index + 1);
            let (queued_writes, queued_writes_max) = replica.inbox().usage();
            let disk = self.replicas.cluster.disk_space().usage;
            let (started_at, produce_latency) = {
                let history = self.0.history.lock();
                (history.started_at, history.statistics.produce_latency(group))
            };
            let mut status = LogStatus {
                started_at,
                first_index: end_index,
                end_index,
                oldest: None,
                unflushed_bytes: 0,
                queued_writes,
                queued_writes_max,
                produce_latency,
                disk_free_bytes: disk.free_bytes,
                disk_total_bytes: disk.total_bytes,
            };
            let read = move || -> ItemResult<LogStatus> {
                for partition in replica.hosted_partitions() {
                    let start = replica.log_start(partition)?;
                    for batch in reader::scan_batches(&*replica.unchecked_tables(), partition, start, 1)? {
                        status.first_index = status.first_index.min(batch.row.index.0);
                        status.oldest = status.oldest.into_iter().chain([batch.row.arrival]).min();
                    }
                    if let Some(log) = replica.leader().lock().as_ref() {
                        status.unflushed_bytes += log.exposure(partition, replica.now_ms()).power_loss.bytes;
                    }
                }
                Ok(status)
            };
            disk_read::cold(read).await
        })
    }
}
