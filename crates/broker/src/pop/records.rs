//! Reads the records that a delivery needs.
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
use crate::error::BrokerError;
use crate::fetch::{Amount, read_batches};
use crate::properties::{CHECK_TIMES, is_transactional, message_group};
use crate::runtime::{GroupRuntime, storage};

/// Read at a time.
pub(super) const READ_BYTES: usize = 256 << 10;
/// Read for one look at a partition, at most: a filter may want one message in a million.
pub(super) const SCAN_BYTES_MAX: usize = 8 << 20;
/// Rows of the consume queue that are looked at for tags at a time.
const ROWS: usize = 1_024;
/// Batches that are read at a time, at least: a batch may hold one record.
const BATCHES_MIN: usize = 16;
/// The same where a filter may want few of their records.
const BATCHES_MIN_FILTERED: usize = 64;
/// Bytes of records that are held at a time: no more are read when there are so many. What is packed well would fill the memory.
pub(super) const UNPACKED_BYTES_MAX: usize = 32 << 20;
/// Records of a batch that is no larger after decompression share its memory, as those that are read together do.
const SHARED_BYTES_MAX: usize = READ_BYTES;
/// Bytes of a record of a compressed batch after decompression, at most.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// Passes over what the filter wants nothing of, and reads on from there, below the high watermark, for somebody who has room for so many
/// records. Gives the offset that was reached, and what lies there.
pub(super) fn wanted(
    runtime: &GroupRuntime,
    partition: TopicPartition,
    (offset, high_watermark): (Offset, Offset),
    (filter, room): (&Compiled, usize),
) -> ItemResult<(Offset, Vec<Record>)> {
    let reached = wanted_from(runtime, partition, (offset, high_watermark), filter)?;
    if reached >= high_watermark {
        return Ok((reached, Vec::new()));
    }
    let batches_min = if matches!(filter, Compiled::All) { BATCHES_MIN } else { BATCHES_MIN_FILTERED };
    let found = from(runtime, partition, (reached, high_watermark), (high_watermark, room.max(batches_min)))?;
    // Where no batch has records, what follows them is next.
    let reached = if found.records.is_empty() { found.end } else { reached };
    Ok((reached, found.records))
}

/// The first offset from `offset` on, up to the high watermark, at which a batch lies that the filter may want something of. What
/// is passed over was not read: the consume queue says which tags a batch has.
fn wanted_from(
    runtime: &GroupRuntime,
    partition: TopicPartition,
    (offset, high_watermark): (Offset, Offset),
    filter: &Compiled,
) -> ItemResult<Offset> {
    if !matches!(filter, Compiled::Tags(..)) {
        return Ok(offset);
    }
    let mut reached = offset;
    for batch in reader::scan_batches(&*runtime.tables(), partition, offset, ROWS).map_err(storage)? {
        if batch.end_offset() > high_watermark || filter.may_want(batch.row.filter.tags) {
            break;
        }
        reached = batch.end_offset();
    }
    Ok(reached.max(offset))
}

/// What lies in a range.
struct Found {
    records: Vec<Record>,
    /// End of the last batch that was read; where there is none, the beginning of the range.
    end: Offset,
}

/// The records from `offset` on and before `end`, of `batches_max` batches at most, below the high watermark.
fn from(
    runtime: &GroupRuntime,
    partition: TopicPartition,
    range: (Offset, Offset),
    (end, batches_max): (Offset, usize),
) -> ItemResult<Found> {
    let (offset, _) = range;
    let amount = Amount { bytes_max: READ_BYTES, batches_max, at_least_one: true };
    let mut found = Found { records: Vec::new(), end: offset };
    let mut unpacked_bytes = 0;
    for bytes in read_batches(runtime, partition, range, amount)?.records {
        if unpacked_bytes > UNPACKED_BYTES_MAX {
            break;
        }
        let batch = RecordBatch::parse(bytes).map_err(storage)?;
        found.end = found.end.max(batch.end_offset());
        let mut skipped_bytes = 0;
        let skip = |index, size_bytes| {
            skipped_bytes += size_bytes;
            runtime.count_unreadable();
            let offset = batch.view().base_offset().plus(i64::from(index));
            tracing::warn!(%partition, %offset, size_bytes, "skipped a record that is too large for RocketMQ consumers");
        };
        let (mut records, bytes) = unpacked(&batch, (offset, end), skip).map_err(storage)?;
        unpacked_bytes += bytes + skipped_bytes;
        found.records.append(&mut records);
    }
    for record in found.records.iter_mut().filter(|record| is_transactional(record)) {
        add_check_times(runtime, partition, record)?;
    }
    Ok(found)
}

/// Gives a record memory of its own: it may be the only one of a large batch that is kept.
fn detach(record: &mut Record) {
    let copy = |bytes: &mut Option<Bytes>| *bytes = bytes.as_deref().map(Bytes::copy_from_slice);
    copy(&mut record.key);
    copy(&mut record.value);
    for header in &mut record.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        copy(&mut header.value);
    }
}

/// What a record takes.
pub(super) fn size_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header_bytes = |header: &RecordHeader| size_of::<RecordHeader>() + header.key.len() + length(&header.value);
    let headers = record.headers.iter().map(header_bytes);
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// One record; `None` when it is not kept any more. An error beyond the high watermark: it may be there yet.
pub(super) fn at(
    runtime: &GroupRuntime,
    partition: TopicPartition,
    offset: Offset,
    high_watermark: Offset,
) -> ItemResult<Option<Record>> {
    if offset >= high_watermark {
        return Err(BrokerError::LeaderNotAvailable);
    }
    let found = from(runtime, partition, (offset, high_watermark), (Offset(offset.0 + 1), 1))?;
    let mut record = found.records.into_iter().next();
    record.iter_mut().for_each(detach);
    Ok(record)
}

/// The records of a batch in a range, no more than are held at a time, and what they take. `skip` gets the position and size of each
/// record that is too large.
fn unpacked(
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
        if bytes > UNPACKED_BYTES_MAX {
            break;
        }
    }
    Ok((wanted, bytes))
}

/// Names the records that this one is delivered in order with; `None` when its order does not matter.
pub(super) fn order(config: &TopicConfig, wanted: ConsumptionOrder, record: &Record) -> Option<u64> {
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

/// Adds to a committed half message how often its producer was asked about it.
fn add_check_times(runtime: &GroupRuntime, partition: TopicPartition, record: &mut Record) -> ItemResult<()> {
    let tables = runtime.tables();
    let offsets = record.offset..Offset(record.offset.0 + 1);
    let Some((_, address)) = reader::references(&*tables, partition, offsets).map_err(storage)?.pop() else {
        return Ok(());
    };
    let checks = reader::hidden(&*tables, partition, address).map_err(storage)?.map_or(0, |row| row.state.checks());
    if checks > 0 {
        record.headers.push(RecordHeader::text(CHECK_TIMES, checks.to_string()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use duolog_types::{BrokerGroupId, NodeId, TopicId};

    use super::*;

    /// What is gone counts as consumed.
    #[test]
    fn what_is_not_visible_yet_is_not_gone() {
        let (runtime, ..) = GroupRuntime::new(BrokerGroupId(1), NodeId(0));
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        assert!(at(&runtime, partition, Offset(5), Offset(5)).is_err());
    }
}
