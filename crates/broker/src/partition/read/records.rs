//! The decoded records of a partition, for pull, receive and search.
//!
//! RocketMQ consumers read committed: a read stops at the last stable offset, and skips aborted Kafka transactions and markers.
//!
//! A record that decompresses to more than any client could receive is skipped, logged and counted. A batch that the disk corrupted
//! fails its checksum, and that is an error.

use std::ops::Range;

use bytes::Bytes;
use duolog_record::{BatchError, Record, RecordBatch, RecordHeader};
use duolog_state::reader;
use duolog_types::blocking::may_block;
use duolog_types::{Offset, TopicPartition};

use crate::error::{BrokerError, ItemResult};
use crate::message::filter::CompiledFilter;
use crate::message::properties::{CHECK_TIMES, is_transactional};
use crate::partition::read::reader::{BatchFacts, PartitionReader, ReadLimits};
use crate::replica::Replica;
use crate::tiering::cache::{Access, ReadResult, until_loaded};

/// Bytes per read.
const READ_BYTES: usize = 256 << 10;
/// Maximum bytes per poll of a partition; a filter may match one message in a million.
const SCAN_BYTES_MAX: usize = 8 << 20;
/// A longer scan gives up its worker, even if its data is cached.
const WARM_BYTES_MAX: usize = 1 << 20;
/// Minimum records per read.
const RECORDS_MIN: usize = 16;
/// Minimum batches per read with a filter.
const BATCHES_MIN_FILTERED: usize = 64;
/// Limit on decompressed record bytes in memory; highly compressed data would exhaust it otherwise.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// Records of a batch up to this decompressed size share its buffer.
const SHARED_BYTES_MAX: usize = READ_BYTES;
/// Maximum decompressed size of a record.
const RECORD_BYTES_MAX: usize = 64 << 20;

/// A filtered scan of committed records. Its budget ends it after a bounded amount of work.
pub(crate) struct RecordScan<'a> {
    reader: &'a PartitionReader,
    filter: &'a CompiledFilter,
    stable_end: Offset,
    scanned_bytes: usize,
    page_bytes_max: usize,
}

impl<'a> RecordScan<'a> {
    pub(crate) fn new(reader: &'a PartitionReader, filter: &'a CompiledFilter, stable_end: Offset) -> Self {
        Self { reader, filter, stable_end, scanned_bytes: 0, page_bytes_max: DECOMPRESSED_BYTES_MAX }
    }

    /// Ends each following read with the record that exceeds about this many decoded bytes.
    pub(crate) fn limit_page(&mut self, bytes: usize) {
        self.page_bytes_max = bytes.clamp(READ_BYTES, DECOMPRESSED_BYTES_MAX);
    }

    /// Whether a caller that holds `held_bytes` of records may read on. Otherwise it must respond or yield.
    pub(crate) fn has_budget(&self, held_bytes: usize) -> bool {
        self.scanned_bytes < SCAN_BYTES_MAX && held_bytes < DECOMPRESSED_BYTES_MAX
    }

    /// Skips the batches that the filter excludes, then reads for a caller that needs `capacity` records. Returns the
    /// offset reached and the records there, which the caller still has to filter.
    pub(crate) fn read(&mut self, offset: Offset, capacity: usize) -> ReadResult<(Offset, Vec<Record>)> {
        // A second read shows that the caller needs more records than it can take, or that offsets have no record.
        let records_max = if self.scanned_bytes == 0 { capacity.max(RECORDS_MIN) } else { usize::MAX };
        self.read_at_most(offset, capacity, records_max, Access::Sequential)
    }

    /// As [`Self::read`], for a caller that expects to discard most records. It decodes its batches to their end.
    pub(super) fn read_whole_batches(&mut self, offset: Offset, capacity: usize) -> ReadResult<(Offset, Vec<Record>)> {
        self.read_at_most(offset, capacity, usize::MAX, Access::Lookup)
    }

    fn read_at_most(
        &mut self,
        offset: Offset,
        capacity: usize,
        records_max: usize,
        access: Access,
    ) -> ReadResult<(Offset, Vec<Record>)> {
        let Self { reader, filter, stable_end, .. } = *self;
        self.scanned_bytes += READ_BYTES;
        let start = match filter {
            CompiledFilter::Tags(..) => {
                let offset = reader.skip_runs(offset..stable_end, filter)?;
                reader.skip_batches(offset..stable_end, 1, &|batch| filter.may_match(batch.row.filter.tags))?
            }
            CompiledFilter::All | CompiledFilter::Sql(_) => offset,
        };
        let batches_max = match filter {
            // One more, because the first batch may be partly consumed.
            CompiledFilter::All => capacity.max(RECORDS_MIN) + 1,
            CompiledFilter::Tags(..) | CompiledFilter::Sql(_) => capacity.max(BATCHES_MIN_FILTERED),
        };
        let read =
            || read_page(reader, start..stable_end, stable_end, batches_max, records_max, self.page_bytes_max, access);
        let page = if self.scanned_bytes > WARM_BYTES_MAX { may_block(read)? } else { read()? };
        self.scanned_bytes += page.records.len() * filter.cost_bytes();
        // If no batch has records, continue after them.
        Ok((if page.records.is_empty() { page.end } else { start }, page.records))
    }
}

impl PartitionReader {
    /// Reads one record; `None` if it was deleted. Fails at or beyond the last stable offset, where it may still appear.
    pub(crate) fn record_at(&self, offset: Offset, stable_end: Offset) -> ReadResult<Option<Record>> {
        if offset >= stable_end {
            return Err(BrokerError::LeaderNotAvailable.into());
        }
        let mut record =
            read_page(self, offset..offset.plus(1), stable_end, 1, 1, DECOMPRESSED_BYTES_MAX, Access::Lookup)?
                .records
                .into_iter()
                .next();
        record.iter_mut().for_each(detach);
        Ok(record)
    }

    /// Reads the first records of a range below the high watermark, including those of open and aborted transactions. A record
    /// that is too large has only its offset. Also returns the offset at which to continue.
    pub(crate) fn uncommitted_records(
        &self,
        offsets: Range<Offset>,
        high_watermark: Offset,
    ) -> ReadResult<(Vec<Record>, Offset)> {
        let limits = ReadLimits {
            bytes_max: READ_BYTES,
            batches_max: BATCHES_MIN_FILTERED,
            needed_end: offsets.end,
            at_least_one: true,
            applied_only: false,
            joins_batches: false,
            access: Access::Lookup,
        };
        let start = offsets.start.max(self.log_start()?);
        let mut records = Vec::new();
        let mut next = offsets.end;
        let mut bytes = 0;
        if start >= offsets.end {
            return Ok((records, next));
        }
        for batch in self.read_batches(start..high_watermark, limits)?.records {
            let batch = RecordBatch::parse(batch).map_err(BrokerError::corrupt)?;
            let mut too_large = Vec::new();
            let skip = |index: u32, _| too_large.push(batch.view().base_offset().plus(i64::from(index)));
            let batch_bytes =
                decode_records(&batch, start..offsets.end, &mut records, usize::MAX, DECOMPRESSED_BYTES_MAX, skip)
                    .map_err(BrokerError::corrupt)?;
            let last_of_part = records.last().filter(|_| batch_bytes > DECOMPRESSED_BYTES_MAX);
            next = last_of_part.map_or(batch.end_offset(), |last| last.offset.plus(1));
            records.extend(too_large.into_iter().filter(|offset| *offset >= start).map(without_content));
            bytes += batch_bytes;
            if bytes > DECOMPRESSED_BYTES_MAX || next >= offsets.end {
                break;
            }
        }
        Ok((records, next))
    }

    /// As [`Self::record_at`], and waits for the disk or the bucket.
    pub(crate) async fn load_record(&self, offset: Offset, stable_end: Offset) -> ItemResult<Option<Record>> {
        until_loaded(|| self.run(offset, move || self.record_at(offset, stable_end))).await
    }
}

/// The records of one read.
struct Page {
    records: Vec<Record>,
    /// Where to continue if there are no records. It is the start of the range if there is no batch.
    end: Offset,
}

/// At most `records_max` records in a range, of at most `batches_max` batches below the last stable offset.
fn read_page(
    reader: &PartitionReader,
    offsets: Range<Offset>,
    stable_end: Offset,
    batches_max: usize,
    records_max: usize,
    decoded_bytes_max: usize,
    access: Access,
) -> ReadResult<Page> {
    let replica = &reader.replica;
    let partition = reader.partition;
    let needed_end = Offset(offsets.start.0.saturating_add_unsigned(records_max as u64));
    let limits = ReadLimits {
        bytes_max: READ_BYTES,
        batches_max,
        needed_end,
        at_least_one: true,
        applied_only: false,
        joins_batches: false,
        access,
    };
    let mut page = Page { records: Vec::new(), end: offsets.start };
    let mut decoded_bytes = 0;
    let mut has_transactions = false;
    let mut facts = Vec::new();
    let batches = reader.read_batches_with(offsets.start..stable_end, limits, Some(&mut facts))?.records;
    let aborted = reader.aborted_in(offsets.start, &batches)?;
    page.records.reserve(batches.len());
    for (bytes, BatchFacts { arrival, checks }) in batches.into_iter().zip(facts) {
        let count_before = page.records.len();
        if count_before == records_max || decoded_bytes > decoded_bytes_max {
            break;
        }
        let batch = RecordBatch::parse(bytes).map_err(BrokerError::corrupt)?;
        page.end = page.end.max(batch.end_offset());
        has_transactions |= batch.view().is_transactional();
        let producer_id = batch.view().producer_id();
        let base_offset = batch.view().base_offset();
        let mut of_producer = aborted.iter().filter(|transaction| transaction.producer_id == producer_id);
        if of_producer.any(|transaction| (transaction.first_offset..transaction.marker_offset).contains(&base_offset)) {
            continue;
        }
        let mut skipped_bytes = 0;
        let skip = |index, size_bytes| {
            skipped_bytes += size_bytes;
            replica.counters.oversized_records.inc();
            let offset = batch.view().base_offset().plus(i64::from(index));
            tracing::warn!(%partition, %offset, size_bytes, "skipped a record that is too large for RocketMQ consumers");
        };
        let bytes = decode_records(
            &batch,
            offsets.clone(),
            &mut page.records,
            records_max,
            decoded_bytes_max - decoded_bytes,
            skip,
        )
        .map_err(BrokerError::corrupt)?;
        decoded_bytes += bytes + skipped_bytes;
        for record in &mut page.records[count_before..] {
            record.arrival = arrival;
            if checks > 0 {
                record.headers.push(RecordHeader::text(CHECK_TIMES, checks.to_string()));
            }
        }
    }
    // The outcomes of transactions are deleted with their records, which may have happened after those were read.
    if has_transactions {
        let log_start = reader.log_start()?;
        // If no record remains, the caller continues at `end`. The rest of the last batch may not have been decoded.
        page.end = page.records.last().map_or(page.end, |last| last.offset.plus(1));
        page.records.retain(|record| record.offset >= log_start);
    }
    for record in page.records.iter_mut().filter(|record| is_transactional(record)) {
        add_check_times(replica, partition, record)?;
    }
    Ok(page)
}

fn without_content(offset: Offset) -> Record {
    let time = Record::NO_ARRIVAL;
    Record { offset, timestamp: time, arrival: time, key: None, value: None, headers: Vec::new() }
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
pub(crate) fn size_bytes(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let header_bytes = |header: &RecordHeader| size_of::<RecordHeader>() + header.key.len() + length(&header.value);
    let headers = record.headers.iter().map(header_bytes);
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Appends a batch's records in a range to `decoded`, up to `records_max` in all, and until they exceed `bytes_max`. Returns their size.
/// `skip` gets the position and size of each oversized record.
fn decode_records(
    batch: &RecordBatch,
    Range { start: from, end }: Range<Offset>,
    decoded: &mut Vec<Record>,
    records_max: usize,
    bytes_max: usize,
    mut skip: impl FnMut(u32, usize),
) -> Result<usize, BatchError> {
    if batch.view().is_control() {
        return Ok(0);
    }
    let (records, is_large): (&mut dyn Iterator<Item = _>, _) = match batch.records(SHARED_BYTES_MAX) {
        Ok(records) => {
            let is_large = records.shared_bytes() > SHARED_BYTES_MAX;
            (&mut records.starting_at(from), is_large)
        }
        Err(BatchError::OutputTooLarge { .. }) => (&mut batch.stream_records(from, RECORD_BYTES_MAX)?, false),
        Err(error) => return Err(error),
    };
    let mut bytes = 0;
    for record in records {
        let mut record = match record {
            Err(BatchError::RecordTooLarge { index, found, .. }) => {
                skip(index, found);
                continue;
            }
            record => record?,
        };
        if record.offset >= end {
            break;
        }
        bytes += size_bytes(&record);
        if is_large {
            detach(&mut record);
        }
        decoded.push(record);
        if decoded.len() == records_max || bytes > bytes_max {
            break;
        }
    }
    Ok(bytes)
}

/// Adds the number of transaction checks to a committed half message that is local.
fn add_check_times(replica: &Replica, partition: TopicPartition, record: &mut Record) -> ItemResult<()> {
    let tables = replica.tables();
    let offsets = record.offset..Offset(record.offset.0 + 1);
    let Some((_, address)) = reader::references(&*tables, partition, offsets)?.pop() else {
        return Ok(());
    };
    let checks = reader::deferred(&*tables, partition, address)?.map_or(0, |row| row.state.checks());
    if checks > 0 {
        record.headers.push(RecordHeader::text(CHECK_TIMES, checks.to_string()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use duolog_state::rows::CatalogTopic;
    use duolog_types::{BrokerGroupId, NodeId, TimestampMs, TopicConfig, TopicId};

    use super::*;
    use crate::metadata::image::Topic;
    use crate::replica::LightQueueListener;
    use crate::tiering::cache::TieredCache;

    struct NoListener;

    impl LightQueueListener for NoListener {
        fn term_changed(&self) {}
        fn light_message_added(&self, _: &duolog_record::light::LightQueue, _: Offset) {}
    }

    /// A missing record would count as consumed.
    #[test]
    fn not_yet_visible_record_is_not_reported_deleted() {
        let (replica, ..) = Replica::new(BrokerGroupId(1), NodeId(0), Arc::new(NoListener));
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let partitions = vec![replica.id()];
        let config = TopicConfig::default();
        let row = CatalogTopic {
            name: "t".into(),
            partitions,
            numbers: vec![0],
            config,
            was_compacted: false,
            created: TimestampMs(1),
            version: 1,
        };
        let reader = PartitionReader {
            topic: Topic::new(partition.topic, row, Arc::default(), Arc::default()).into(),
            partition,
            replica,
            tiered_cache: TieredCache::new(0).into(),
        };
        assert!(reader.record_at(Offset(5), Offset(5)).is_err());
    }
}
