//! Pull: a stateless, filtered read for consumers that manage their own offsets.

use std::time::Duration;

use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_resources::Client;
use duolog_types::{Offset, Term, TopicPartition};

use crate::error::ItemResult;
use crate::message::filter::{CompiledFilter, Filter};
use crate::metadata::image::TopicRef;
use crate::monitoring::activity::Volume;
use crate::partition::PartitionService;
use crate::partition::read::memory::{FIRST_BYTES, ReadMemory};
use crate::partition::read::read_ahead::{ReadAhead, WINDOW_BYTES_MAX, Window};
use crate::partition::read::reader::{EndOffsets, LongPoll, PartitionReader};
use crate::partition::read::records::{self, DECOMPRESSED_BYTES_MAX, RecordScan};
use crate::tiering::cache::ReadResult;

/// The most pulls for which a cold pull reads ahead.
const PULLS_AHEAD_MAX: usize = 8;

/// A request of a consumer that keeps its own offsets.
#[derive(Debug, Clone)]
pub struct Pull {
    /// The consumer group, for the statistics.
    pub group: GroupId,
    /// The topic.
    pub topic: TopicRef,
    /// The partition.
    pub partition: i32,
    /// The first offset to read.
    pub offset: Offset,
    /// Maximum number of messages.
    pub count_max: u32,
    /// The read ends with the message that reaches this many bytes. A message counts with its size in memory.
    pub bytes_max: usize,
    /// The consumer's filter.
    pub filter: Filter,
    /// Longest wait for a first message.
    pub wait_max: Duration,
    /// The connection whose share of the memory bounds the response.
    pub client: Client,
}

/// The response to [`Pull`].
#[derive(Debug, Clone)]
pub struct Pulled {
    /// The partition.
    pub partition: TopicPartition,
    /// The records, with their offsets.
    pub records: Vec<Record>,
    /// The offset for the next pull.
    pub next_offset: Offset,
    /// The first retained offset.
    pub log_start_offset: Offset,
    /// The first offset that consumers may not read yet.
    pub last_stable_offset: Offset,
}

impl PartitionService {
    /// Reads a partition without storing any state. Empty on timeout.
    ///
    /// # Errors
    /// `OffsetOutOfRange`; `InvalidRequest` for a filter that cannot be parsed; `Storage` if the bucket fails or is too slow.
    pub async fn pull(&self, pull: Pull) -> ItemResult<Pulled> {
        let filter = CompiledFilter::new(&pull.filter)?;
        let reader = self.reader(&pull.topic, pull.partition)?;
        let mut poll = LongPoll::new(pull.wait_max, None);
        let mut offset = pull.offset;
        loop {
            let EndOffsets { term, high_watermark, last_stable_offset, .. } = reader.check_leader().await?;
            let mut log_start_offset = reader.replica.log_start(reader.partition)?;
            if !(log_start_offset..=high_watermark).contains(&offset) {
                log_start_offset = reader.check_range(offset, high_watermark, high_watermark)?;
            }
            let mut pulled = Pulled {
                partition: reader.partition,
                records: Vec::new(),
                next_offset: offset,
                log_start_offset,
                last_stable_offset: last_stable_offset.max(log_start_offset),
            };
            let mut memory = ReadMemory::new(&pull.client);
            let has_records = offset < pulled.last_stable_offset;
            let may_read = has_records && memory.wait().await;
            let mut collector = Collector {
                bytes_max: if may_read { memory.allow(pull.bytes_max.min(DECOMPRESSED_BYTES_MAX)) } else { 0 },
                reader: &reader,
                pull: &pull,
                filter: &filter,
                pulled: &mut pulled,
                held_bytes: 0,
                pulled_bytes: 0,
            };
            collector.add_from_window(&self.read_ahead, term);
            if may_read && !collector.is_full() {
                let from = collector.pulled.next_offset;
                let read = || collector.fill(term).map(|()| collector.read_window(&self.read_ahead, term));
                if let Err(error) = reader.run(from, read).await {
                    poll.set_error(error)?;
                }
            }
            if !pulled.records.is_empty() || poll.has_expired() {
                self.count_consumed(&reader, Some(&pull.group), pulled.records.iter().map(Volume::of_record));
                return Ok(pulled);
            }
            drop(memory);
            let has_more = (!may_read || offset < pulled.next_offset) && pulled.next_offset < pulled.last_stable_offset;
            offset = pulled.next_offset;
            poll.wait([&reader], has_more.then_some(Duration::ZERO)).await;
        }
    }
}

/// Collects the records of one response.
struct Collector<'a> {
    reader: &'a PartitionReader,
    pull: &'a Pull,
    filter: &'a CompiledFilter,
    pulled: &'a mut Pulled,
    /// The request's limit, or less if memory is short.
    bytes_max: usize,
    /// The size of the records that were tested.
    held_bytes: usize,
    /// The size of those that matched.
    pulled_bytes: usize,
}

impl Collector<'_> {
    /// How many more records the consumer can take.
    fn capacity(&self) -> usize {
        usize::try_from(self.pull.count_max).unwrap_or(1).max(1) - self.pulled.records.len()
    }

    fn is_full(&self) -> bool {
        self.capacity() == 0 || self.pulled_bytes >= self.bytes_max.max(1)
    }

    /// Takes records until the response is full, and adds those that match.
    fn add(&mut self, mut records: impl ExactSizeIterator<Item = Record>) {
        self.pulled.records.reserve(records.len().min(self.capacity()));
        while !self.is_full()
            && let Some(record) = records.next()
        {
            let size_bytes = records::size_bytes(&record);
            self.held_bytes += size_bytes;
            self.pulled.next_offset = record.offset.plus(1);
            if self.filter.matches(&self.reader.topic.row.config, &record) {
                self.pulled.records.push(record);
                self.pulled_bytes += size_bytes;
            }
        }
    }

    /// Adds the records that an earlier pull has read ahead.
    fn add_from_window(&mut self, read_ahead: &ReadAhead, term: Term) {
        let partition = self.reader.partition;
        if let Some(mut window) = read_ahead.take((partition, term, self.pulled.next_offset)) {
            self.add(&mut window.records);
            read_ahead.put((partition, term, self.pulled.next_offset), window);
        }
    }

    /// Reads until the response is full or the scan's budget is spent.
    fn fill(&mut self, term: Term) -> ReadResult<()> {
        if self.reader.topic.row.config.compacts() {
            // The read may have waited. Meanwhile, compaction may have removed records that only later offsets replace.
            let current = self.reader.leader_offsets(term)?.last_stable_offset;
            self.pulled.last_stable_offset = self.pulled.last_stable_offset.max(current);
        }
        let end = self.pulled.last_stable_offset;
        let mut scan = RecordScan::new(self.reader, self.filter, end);
        while !self.is_full() && self.pulled.next_offset < end && scan.has_budget(self.held_bytes) {
            scan.limit_page(self.bytes_max.saturating_sub(self.pulled_bytes).max(FIRST_BYTES));
            let (reached, page) = match scan.read(self.pulled.next_offset, self.capacity()) {
                Ok((reached, page)) if page.is_empty() && reached == self.pulled.next_offset => break,
                Ok(read) => read,
                Err(error) if self.pulled.records.is_empty() => return Err(error),
                // Return the records before a corruption or a miss.
                Err(_) => break,
            };
            self.pulled.next_offset = reached;
            self.add(page.into_iter());
        }
        Ok(())
    }

    /// Reads ahead for the following pulls, if they would be cold and are small.
    fn read_window(&self, read_ahead: &ReadAhead, term: Term) {
        let reader = self.reader;
        let next = self.pulled.next_offset;
        let end = self.pulled.last_stable_offset;
        let count = self.pulled.records.len();
        let position = (reader.partition, term, next);
        let pulls = (WINDOW_BYTES_MAX / self.pulled_bytes.max(1)).min(PULLS_AHEAD_MAX);
        // A selective filter skips batches without reading them.
        let is_selective = next.0.abs_diff(self.pull.offset.0) > 2 * count as u64;
        let is_useful = self.is_full() && next < end && pulls > 1 && !is_selective && !reader.is_in_memory(next);
        // Compaction would not reach the records of a window.
        if !is_useful || reader.topic.row.config.compacts() || !read_ahead.is_vacant(position) {
            return;
        }
        let unfiltered = CompiledFilter::All;
        // The pull that needs these records reports a failure.
        let mut scan = RecordScan::new(reader, &unfiltered, end);
        scan.limit_page(WINDOW_BYTES_MAX);
        let read = scan.read(next, pulls * count);
        if let Ok((_, records)) = read {
            read_ahead.put(position, Window::new(records));
        }
    }
}
