//! Reads the records that a delivery needs.
//!
//! RocketMQ consumers read committed: a read stops at the last stable offset, and skips aborted Kafka transactions and markers.
//!
//! A record that decompresses to more than any client could receive is skipped, logged and counted. A batch that the disk corrupted
//! fails its checksum, and that is an error.

use bytes::Bytes;
use duolog_coordinator::pop::{QUEUE_ORDER, order_of};
use duolog_record::{BatchError, Record, RecordBatch, RecordHeader};
use duolog_state::reader;
use duolog_types::{ConsumptionOrder, MessageType, Offset, TopicConfig, TopicPartition};

use super::filter::Compiled;
use crate::api::ItemResult;
use crate::api::properties::{CHECK_TIMES, is_transactional, message_group};
use crate::error::BrokerError;
use crate::partition::fetch::{Amount, aborted_in, read_batches};
use crate::replica::{Replica, storage};

/// Bytes per read.
pub(in crate::pop) const READ_BYTES: usize = 256 << 10;
/// Maximum bytes per poll of a partition; a filter may match one message in a million.
pub(in crate::pop) const SCAN_BYTES_MAX: usize = 8 << 20;
/// Consume queue rows per tag scan.
const ROWS: usize = 1_024;
/// Minimum records per read.
const RECORDS_MIN: usize = 16;
/// Minimum batches per read with a filter.
const BATCHES_MIN_FILTERED: usize = 64;
/// Limit on decompressed record bytes in memory; highly compressed data would exhaust it otherwise.
pub(in crate::pop) const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// Records of a batch up to this decompressed size share its buffer.
const SHARED_BYTES_MAX: usize = READ_BYTES;
/// Maximum decompressed size of a record.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// Skips batches that the filter excludes, then reads below the last stable offset for a caller that needs `room` records.
/// Returns the offset reached and the records there.
///
/// `batch_records` is the expected number of records per batch, at least 1. It limits an unfiltered read, and is set to
/// the mean of the batches that were read.
pub(in crate::pop) fn wanted(
    replica: &Replica,
    partition: TopicPartition,
    (offset, stable_end): (Offset, Offset),
    (filter, capacity): (&Compiled, usize),
    batch_records: &mut usize,
) -> ItemResult<(Offset, Vec<Record>)> {
    let reached = wanted_from(replica, partition, (offset, stable_end), filter)?;
    if reached >= stable_end {
        return Ok((reached, Vec::new()));
    }
    let batches_max = match filter {
        // One more, because the first batch may be partly consumed.
        Compiled::All => capacity.max(RECORDS_MIN).div_ceil(*batch_records) + 1,
        _ => capacity.max(BATCHES_MIN_FILTERED),
    };
    let found = from(replica, partition, (reached, stable_end), (stable_end, batches_max))?;
    *batch_records = found.batch_records;
    // If no batch has records, continue after them.
    let reached = if found.records.is_empty() { found.end } else { reached };
    Ok((reached, found.records))
}

/// The offset of the first batch that may match the filter, from `offset` up to the last stable offset. Uses the tags in
/// the consume queue and reads no batch.
fn wanted_from(
    replica: &Replica,
    partition: TopicPartition,
    (offset, stable_end): (Offset, Offset),
    filter: &Compiled,
) -> ItemResult<Offset> {
    if !matches!(filter, Compiled::Tags(..)) {
        return Ok(offset);
    }
    let mut reached = offset;
    for batch in reader::scan_batches(&*replica.tables(), partition, offset, ROWS).map_err(storage)? {
        if batch.end_offset() > stable_end || filter.may_want(batch.row.filter.tags) {
            break;
        }
        reached = batch.end_offset();
    }
    Ok(reached.max(offset))
}

/// The records in a range.
struct Found {
    records: Vec<Record>,
    /// End of the last batch read, or the start of the range if there is none.
    end: Offset,
    /// Mean number of records per batch, at least 1.
    batch_records: usize,
}

/// The records from `offset` on and before `end`, of `batches_max` batches at most, below the last stable offset.
fn from(
    replica: &Replica,
    partition: TopicPartition,
    range: (Offset, Offset),
    (end, batches_max): (Offset, usize),
) -> ItemResult<Found> {
    let (offset, _) = range;
    let amount = Amount { bytes_max: READ_BYTES, batches_max, at_least_one: true };
    let mut found = Found { records: Vec::new(), end: offset, batch_records: 1 };
    let (mut decoded_bytes, mut has_transactions) = (0, false);
    let batches = read_batches(replica, partition, range, amount)?.records;
    let aborted = aborted_in(replica, partition, offset, &batches)?;
    let mut record_count = 0_usize;
    for (bytes, batch_count) in batches.into_iter().zip(1_usize..) {
        if decoded_bytes > DECOMPRESSED_BYTES_MAX {
            break;
        }
        let batch = RecordBatch::parse(bytes).map_err(storage)?;
        found.end = found.end.max(batch.end_offset());
        record_count += usize::try_from(batch.view().record_count()).unwrap_or(0);
        found.batch_records = (record_count / batch_count).max(1);
        has_transactions |= batch.view().is_transactional();
        let (producer_id, base_offset) = (batch.view().producer_id(), batch.view().base_offset());
        let mut of_producer = aborted.iter().filter(|transaction| transaction.producer_id == producer_id);
        if of_producer.any(|transaction| (transaction.first_offset..transaction.marker_offset).contains(&base_offset)) {
            continue;
        }
        let mut skipped_bytes = 0;
        let skip = |index, size_bytes| {
            skipped_bytes += size_bytes;
            replica.count_unreadable();
            let offset = batch.view().base_offset().plus(i64::from(index));
            tracing::warn!(%partition, %offset, size_bytes, "skipped a record that is too large for RocketMQ consumers");
        };
        let (mut records, bytes) = decode_records(&batch, (offset, end), skip).map_err(storage)?;
        decoded_bytes += bytes + skipped_bytes;
        found.records.append(&mut records);
    }
    // The outcomes of transactions are deleted with their records, which may have happened after those were read.
    if has_transactions {
        let log_start = reader::log_start(&*replica.tables(), partition).map_err(storage)?;
        found.records.retain(|record| record.offset >= log_start);
    }
    for record in found.records.iter_mut().filter(|record| is_transactional(record)) {
        add_check_times(replica, partition, record)?;
    }
    Ok(found)
}

/// Copies a record's data, so that it does not keep a large batch alive.
fn detach(record: &mut Record) {
    let copy = |bytes: &mut Option<Bytes>| *bytes = bytes.as_deref().map(Bytes::copy_from_slice);
    copy(&mut record.key);
    copy(&mut record.value);
    for header in &mut record.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        copy(&mut header.value);
    }
}

/// The memory size of a record.
pub(in crate::pop) fn size_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header_bytes = |header: &RecordHeader| size_of::<RecordHeader>() + header.key.len() + length(&header.value);
    let headers = record.headers.iter().map(header_bytes);
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Reads one record; `None` if it was deleted. Fails at or beyond the last stable offset, where it may still appear.
pub(in crate::pop) fn at(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    stable_end: Offset,
) -> ItemResult<Option<Record>> {
    if offset >= stable_end {
        return Err(BrokerError::LeaderNotAvailable);
    }
    let found = from(replica, partition, (offset, stable_end), (Offset(offset.0 + 1), 1))?;
    let mut record = found.records.into_iter().next();
    record.iter_mut().for_each(detach);
    Ok(record)
}

/// Decodes a batch's records in a range, up to the memory limit, and returns them with their size. `skip` gets the
/// position and size of each oversized record.
fn decode_records(
    batch: &RecordBatch,
    (from, end): (Offset, Offset),
    mut skip: impl FnMut(u32, usize),
) -> Result<(Vec<Record>, usize), BatchError> {
    let (mut wanted, mut bytes) = (Vec::new(), 0);
    if batch.view().is_control() {
        return Ok((wanted, bytes));
    }
    let (records, is_large): (Box<dyn Iterator<Item = _>>, _) = match batch.records(SHARED_BYTES_MAX) {
        Ok(records) => {
            let is_large = records.shared_bytes() > SHARED_BYTES_MAX;
            (Box::new(records), is_large)
        }
        Err(BatchError::OutputTooLarge { .. }) => (Box::new(batch.stream_records(from, RECORD_BYTES_MAX)?), false),
        Err(error) => return Err(error),
    };
    for record in records {
        let mut record = match record {
            Err(BatchError::RecordTooLarge { index, found, .. }) => {
                skip(index, found);
                continue;
            }
            record => record?,
        };
        if record.offset < from {
            continue;
        }
        if record.offset >= end {
            break;
        }
        bytes += size_bytes(&record);
        if is_large {
            detach(&mut record);
        }
        wanted.push(record);
        if bytes > DECOMPRESSED_BYTES_MAX {
            break;
        }
    }
    Ok((wanted, bytes))
}

/// The ordering key of a record; `None` if it is unordered.
pub(in crate::pop) fn order(config: &TopicConfig, wanted: ConsumptionOrder, record: &Record) -> Option<u64> {
    match wanted {
        ConsumptionOrder::Fifo => Some(QUEUE_ORDER),
        ConsumptionOrder::Concurrent => None,
        ConsumptionOrder::Topic => match config.message_type() {
            MessageType::Fifo => Some(message_group(record, true).map_or(QUEUE_ORDER, order_of)),
            MessageType::Mixed => message_group(record, false).map(order_of),
            MessageType::Normal | MessageType::Delay | MessageType::Transaction | MessageType::Priority => None,
        },
    }
}

/// Adds the number of transaction checks to a committed half message.
fn add_check_times(replica: &Replica, partition: TopicPartition, record: &mut Record) -> ItemResult<()> {
    let tables = replica.tables();
    let offsets = record.offset..Offset(record.offset.0 + 1);
    let Some((_, address)) = reader::references(&*tables, partition, offsets).map_err(storage)?.pop() else {
        return Ok(());
    };
    let checks = reader::deferred(&*tables, partition, address).map_err(storage)?.map_or(0, |row| row.state.checks());
    if checks > 0 {
        record.headers.push(RecordHeader::text(CHECK_TIMES, checks.to_string()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use duolog_types::{BrokerGroupId, NodeId, TopicId};

    use super::*;

    /// A missing record would count as consumed.
    #[test]
    fn not_yet_visible_record_is_not_reported_deleted() {
        let (replica, ..) = Replica::new(BrokerGroupId(1), NodeId(0), Vec::new());
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        assert!(at(&replica, partition, Offset(5), Offset(5)).is_err());
    }
}
