//! Pull: a stateless, filtered read for consumers that manage their own offsets.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::reader;
use duolog_types::{Offset, TopicPartition};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::records::filter::Compiled;
use super::records::read::{self, DECOMPRESSED_BYTES_MAX, READ_BYTES, SCAN_BYTES_MAX};
use crate::activity::Volume;
use crate::api::messages::{Pull, Pulled};
use crate::api::{EpochCheck, ItemResult};
use crate::error::BrokerError;
use crate::metadata::image::PartitionLocation;
use crate::partition::fetch::serve;
use crate::pop::PopService;
use crate::replica::{Replica, disk_read, storage};

impl PopService {
    /// Reads a partition without storing any state. Empty on timeout.
    ///
    /// # Errors
    /// `OffsetOutOfRange`; `InvalidRequest` for a filter that cannot be parsed.
    pub async fn pull(&self, pull: Pull) -> ItemResult<Pulled> {
        let filter = Compiled::new(&pull.filter)?;
        let location = self.metadata.locate(&pull.topic, pull.partition)?;
        let replica = self.replicas.get(location.group)?;
        let deadline = Instant::now() + Duration::from_millis(pull.wait_ms_max);
        let poll = Arc::new(Notify::new());
        let _registration = replica.purgatory().register(vec![location.partition], &poll);
        let mut next_offset = pull.offset;
        loop {
            let served = serve(&location, &replica, EpochCheck::default()).await?;
            let log_start = check_range(&replica, location.partition, next_offset, served.high_watermark)?;
            let at = Pull { offset: next_offset, ..pull.clone() };
            let read = || read(&replica, &location, &at, (log_start, served.last_stable_offset), &filter);
            let pulled = disk_read::from_offset(&replica, location.partition, next_offset, read).await?;
            if !pulled.records.is_empty() || Instant::now() >= deadline {
                let volumes = pulled.records.iter().map(Volume::of_record);
                self.partitions.counters.count_consumed(&location.topic.counters, volumes);
                return Ok(pulled);
            }
            let is_at_end = pulled.next_offset >= served.last_stable_offset || pulled.next_offset == next_offset;
            next_offset = pulled.next_offset;
            if is_at_end {
                // The loop handles both a wakeup and a timeout.
                let _ = tokio::time::timeout_at(deadline, poll.notified()).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Returns the log start offset.
fn check_range(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    high_watermark: Offset,
) -> ItemResult<Offset> {
    let log_start = reader::log_start(&*replica.tables(), partition).map_err(storage)?;
    if (log_start..=high_watermark).contains(&offset) {
        return Ok(log_start);
    }
    Err(BrokerError::OffsetOutOfRange { found: offset.0, start: log_start.0, end_inclusive: high_watermark.0 })
}

fn read(
    replica: &Replica,
    location: &PartitionLocation,
    pull: &Pull,
    (log_start, stable_end): (Offset, Offset),
    filter: &Compiled,
) -> ItemResult<Pulled> {
    let partition = location.partition;
    let count_max = usize::try_from(pull.count_max).unwrap_or(1).max(1);
    let mut pulled = Pulled {
        partition,
        records: Vec::new(),
        next_offset: pull.offset,
        log_start_offset: log_start,
        last_stable_offset: stable_end.max(log_start),
    };
    let (mut scanned, mut held_bytes, mut pulled_bytes) = (0, 0, 0);
    while pulled.next_offset < stable_end && scanned < SCAN_BYTES_MAX && held_bytes < DECOMPRESSED_BYTES_MAX {
        let wanted = (filter, count_max - pulled.records.len());
        let from = pulled.next_offset;
        let (reached, found) = match read::wanted(replica, partition, (from, stable_end), wanted, &mut 1) {
            Ok(found) => found,
            Err(error) if pulled.records.is_empty() => return Err(error),
            // Return the records before the corruption.
            Err(_) => break,
        };
        pulled.next_offset = reached;
        scanned += READ_BYTES + found.len() * filter.cost_bytes();
        if found.is_empty() && reached == from {
            break;
        }
        for record in found {
            let size_bytes = read::size_bytes(&record);
            held_bytes += size_bytes;
            pulled.next_offset = Offset(record.offset.0 + 1);
            if filter.wants(&location.topic.row.config, &record) {
                pulled.records.push(record);
                pulled_bytes += size_bytes;
                if pulled.records.len() == count_max || pulled_bytes >= pull.bytes_max {
                    return Ok(pulled);
                }
            }
        }
    }
    Ok(pulled)
}
