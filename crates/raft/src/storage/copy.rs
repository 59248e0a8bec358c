//! The copy routine of the cleaner, repairs, snapshots and backups. It is driven by the state's rows, not by files.
//!
//! It reads the live batches of a range of entries from this replica's files, or else from another replica, and verifies each
//! against its row. A live batch that no replica can provide is an error. Memory: one page of rows and batches.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use duolog_commit_log::{CommitLog, PackSize, PackWriter, SegmentRole, WrittenPack};
use duolog_node::blocking;
use duolog_scheduler::{Scheduler, Work};
use duolog_state::reader::{Cursors, LiveBatch, LiveQuery, StoredBatch};
use duolog_types::{BatchLocation, LogIndex, TopicPartition};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::storage::scrub::Scrub;
use crate::storage::state_dir::StateFiles;

/// A page that is sent is small, because its rate is limited page by page.
const PAGE: PageLimits = PageLimits { rows: 1_024, bytes: 1 << 20 };
/// Each page takes two steps on other threads. With small pages, these cost the clients more than the copy itself.
const LOCAL_PAGE: PageLimits = PageLimits { rows: 4_096, bytes: 4 << 20 };
/// Rows that a measurement reads at a time.
const MEASURED_ROWS: usize = 4_096;

/// Verified batches in the order of their locations. An empty batch is one that a restored backup lacked.
pub(crate) type Page = Vec<(BatchLocation, Bytes)>;

/// The limits of one page. It has at least one batch.
#[derive(Clone, Copy)]
struct PageLimits {
    rows: usize,
    bytes: u64,
}

/// The other replicas of a broker group.
pub(crate) trait BatchPeers: Send + Sync {
    /// Requests batches from all of them. Yields each response, unverified, with one item per location.
    fn fetch(&self, locations: Vec<BatchLocation>) -> BoxStream<'_, Vec<Option<Bytes>>>;
}

/// Where a replica finds batches.
#[derive(Clone)]
pub struct BatchSources {
    /// The local log.
    pub log: CommitLog,
    pub(crate) peers: Arc<dyn BatchPeers>,
    /// Is told about local corruption, unless the copy itself is the repair.
    pub(crate) scrub: Option<Arc<Scrub>>,
    pub(crate) scheduler: Arc<Scheduler>,
}

/// The live batches of one state.
#[derive(Clone)]
pub struct LiveBatches {
    /// The state that lists them.
    pub state: Arc<dyn StateFiles>,
    /// Where their bytes are read.
    pub sources: BatchSources,
    /// What the scheduler takes its reads for.
    pub(crate) work: Work,
    /// While this has a receiver, a backup or a repair waits for the reads.
    pub(crate) waiters: watch::Sender<()>,
    /// From then on, the reads do not yield to clients.
    pub urgent_at: Option<Instant>,
    /// Shared by clones. They make the search for the same or the next range cheap.
    pub(crate) cursors: Arc<Mutex<Cursors>>,
}

impl LiveBatches {
    /// Keep the result while going through a log: its first search costs more than those of the following ranges.
    pub fn new(state: Arc<dyn StateFiles>, sources: BatchSources, work: Work) -> Self {
        Self { state, sources, work, waiters: watch::Sender::default(), urgent_at: None, cursors: Arc::default() }
    }

    /// The kind of the next step.
    pub(crate) fn work(&self) -> Work {
        let is_late = self.urgent_at.is_some_and(|at| at <= Instant::now());
        if is_late || self.waiters.receiver_count() > 0 { Work::UrgentCleaning } else { self.work }
    }

    /// Runs a short piece of blocking work when the scheduler allows it.
    pub(crate) async fn step<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let live = self.clone();
        self.sources.scheduler.step(self.work(), blocking(move || run(&live))).await
    }

    /// Blocks.
    fn rows(&self, query: &LiveQuery) -> io::Result<Vec<LiveBatch>> {
        self.state.live_batches(query, &mut self.cursors.lock())
    }

    /// Passes the live batches of `range` to `each`, page by page, until it breaks. `None` means all partitions.
    pub(crate) async fn list(
        &self,
        range: Range<LogIndex>,
        partition: Option<TopicPartition>,
        mut each: impl FnMut(&[LiveBatch]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut after = None;
        loop {
            let query = LiveQuery { range: range.clone(), partition, after, limit: MEASURED_ROWS };
            let rows = self.step(move |live| live.rows(&query)).await?;
            if each(&rows).is_break() || rows.len() < MEASURED_ROWS {
                return Ok(());
            }
            after = rows.last().map(|row| row.stored.location);
        }
    }

    /// The size of a pack of `range`. Stops early once it exceeds `bytes_max`.
    pub async fn measure(&self, range: Range<LogIndex>, bytes_max: u64) -> io::Result<PackSize> {
        let mut size = PackSize::default();
        let add = |rows: &[LiveBatch]| {
            for row in rows {
                size.add(&row.stored.location);
            }
            if size.file_bytes() > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.list(range, None, add).await?;
        Ok(size)
    }

    /// The space to plan for a copy of the live batches of `entries`. The rows are read only if the files that hold them might not
    /// fit `room_bytes`, and only until the result exceeds it. `entries` ascend.
    pub(crate) async fn copy_bytes(&self, entries: &[Range<LogIndex>], room_bytes: u64) -> io::Result<u64> {
        let mut files = self.sources.log.segments();
        files.retain(|file| {
            let next = entries.partition_point(|range| range.end <= file.range.start);
            entries.get(next).is_some_and(|range| range.start < file.range.end)
        });
        let file_bytes: u64 = files.iter().map(|file| file.size_bytes).sum();
        // Only the batches of a segment can take more space in a pack.
        let growth_bytes: u64 =
            files.iter().filter(|file| file.role != SegmentRole::Pack).map(|file| file.size_bytes).sum();
        // The margin is for the state.
        if file_bytes + growth_bytes.max(file_bytes / 4) <= room_bytes {
            return Ok(file_bytes);
        }
        let end = files.iter().map(|file| file.range.end).fold(LogIndex(0), Ord::max);
        let mut bytes = 0;
        for range in entries {
            let stored = range.start.min(end)..range.end.min(end);
            bytes += self.measure(stored, room_bytes.saturating_sub(bytes)).await?.file_bytes();
        }
        Ok(bytes)
    }

    /// The range and the bytes of the first pack of `range`: a prefix that fits a segment, or one entry. `None` without a live batch.
    pub(crate) async fn next_pack(&self, range: Range<LogIndex>) -> io::Result<Option<(Range<LogIndex>, u64)>> {
        self.next_pack_within(range, self.sources.log.segment_size_bytes()).await
    }

    /// As [`Self::next_pack`], with another size limit.
    pub async fn next_pack_within(
        &self,
        range: Range<LogIndex>,
        bytes_max: u64,
    ) -> io::Result<Option<(Range<LogIndex>, u64)>> {
        let mut prefix = range.clone();
        while !prefix.is_empty() {
            let entries = prefix.end.0 - prefix.start.0;
            let size = self.measure(prefix.clone(), if entries == 1 { u64::MAX } else { bytes_max }).await?;
            match size.file_bytes() {
                0 => prefix = prefix.end..range.end,
                bytes if bytes <= bytes_max || entries == 1 => return Ok(Some((prefix, bytes))),
                _ => prefix.end = LogIndex(prefix.start.0 + entries / 2),
            }
        }
        Ok(None)
    }

    /// Splits `range` at the ends of this replica's files, so that most parts fit one pack.
    pub(crate) fn split_by_files(&self, range: Range<LogIndex>) -> Vec<Range<LogIndex>> {
        let ends = self
            .sources
            .log
            .files_in(range.clone())
            .into_iter()
            .map(|file| file.range.end)
            .filter(|end| range.contains(end));
        let mut bounds: Vec<LogIndex> = ends.chain([range.start, range.end.max(range.start)]).collect();
        bounds.sort_unstable();
        bounds.dedup();
        bounds.windows(2).map(|pair| pair[0]..pair[1]).collect()
    }

    /// Starts reading the batches of `range`.
    pub fn read(&self, range: Range<LogIndex>) -> BatchReader<'_> {
        BatchReader { live: self, range, after: None, listed: Vec::new(), is_listed: false, lost: None, page: PAGE }
    }

    /// As [`Self::read`], for a copy to this node's disk.
    pub(crate) fn read_for_pack(&self, range: Range<LogIndex>) -> BatchReader<'_> {
        BatchReader { page: LOCAL_PAGE, ..self.read(range) }
    }

    /// The entry of a live batch in `range` that this replica's files cannot provide, and the reason. `None` if they have all.
    pub(crate) async fn find_unreadable(&self, range: Range<LogIndex>) -> io::Result<Option<(LogIndex, String)>> {
        let mut reader = self.read(range);
        while let Some(reads) = reader.read_locally().await? {
            if let Some((batch, Err(cause))) = reads.into_iter().find(|(_, read)| read.is_err()) {
                return Ok(Some((batch.location.index, describe(&batch, &cause))));
            }
        }
        Ok(None)
    }
}

/// A live batch with its bytes, or the reason why this replica's files lack them.
type LocalRead = (StoredBatch, Result<Bytes, String>);

/// Reads the live batches of a range, page by page.
pub struct BatchReader<'a> {
    live: &'a LiveBatches,
    range: Range<LogIndex>,
    /// The last batch that was read.
    after: Option<BatchLocation>,
    /// The following batches whose rows were read.
    listed: Vec<StoredBatch>,
    /// Whether the last row was read.
    is_listed: bool,
    /// If set, a batch that no replica has is listed here and read as empty.
    pub lost: Option<Vec<BatchLocation>>,
    page: PageLimits,
}

impl BatchReader<'_> {
    /// The next page; `None` at the end.
    ///
    /// # Errors
    /// The state is unreadable, or no replica provides a live batch.
    pub async fn next(&mut self) -> io::Result<Option<Page>> {
        let Some(mut reads) = self.read_locally().await? else { return Ok(None) };
        self.read_from_peers(&mut reads).await;
        let mut page = Vec::with_capacity(reads.len());
        for (batch, read) in reads {
            let bytes = match (read, &mut self.lost) {
                (Ok(bytes), _) => bytes,
                (Err(_), Some(lost)) => {
                    lost.push(batch.location);
                    Bytes::new()
                }
                (Err(cause), None) => {
                    let reason = format!("{}; no other node provides it", describe(&batch, &cause));
                    return Err(io::Error::new(io::ErrorKind::NotFound, reason));
                }
            };
            page.push((batch.location, bytes));
        }
        Ok(Some(page))
    }

    async fn read_locally(&mut self) -> io::Result<Option<Vec<LocalRead>>> {
        let mut listed = std::mem::take(&mut self.listed);
        let mut is_listed = self.is_listed;
        if is_listed && listed.is_empty() {
            return Ok(None);
        }
        // If this call fails or is cancelled, the next one lists the rows again.
        self.is_listed = false;
        let page = self.page;
        let query = LiveQuery { range: self.range.clone(), partition: None, after: self.after, limit: page.rows };
        let read = move |live: &LiveBatches| {
            if !is_listed && page_length(&listed, page) == listed.len() {
                let after = listed.last().map(|row| row.location).or(query.after);
                let rows = live.rows(&LiveQuery { after, ..query.clone() })?;
                is_listed = rows.len() < page.rows;
                listed.extend(rows.iter().map(|row| row.stored));
            }
            let rows: Vec<_> = listed.drain(..page_length(&listed, page)).collect();
            let locations: Vec<_> = rows.iter().map(|row| row.location).collect();
            let mut reads = Vec::with_capacity(rows.len());
            for (row, read) in rows.into_iter().zip(live.sources.log.read_batches(&locations)) {
                let read = read.map_err(|error| error.to_string());
                let read = read.and_then(|bytes| bytes.ok_or_else(|| "no file holds it".to_owned()));
                reads.push((row, read.and_then(|bytes| verified(&*live.state, &row, bytes))));
            }
            if reads.iter().any(|(_, read)| read.is_err()) {
                // The cleaner may have deleted batches that died after their rows were read.
                let still_live = live.rows(&LiveQuery { limit: reads.len(), ..query })?;
                reads.retain(|(row, _)| {
                    still_live.binary_search_by_key(&row.location, |row| row.stored.location).is_ok()
                });
            }
            Ok((locations.last().copied(), reads, listed, is_listed))
        };
        let (last, reads, listed, is_listed) = self.live.step(read).await?;
        (self.after, self.listed, self.is_listed) = (last.or(self.after), listed, is_listed);
        Ok(last.map(|_| reads))
    }

    async fn read_from_peers(&self, reads: &mut [LocalRead]) {
        let mut unreadable: Vec<&mut LocalRead> = reads.iter_mut().filter(|(_, read)| read.is_err()).collect();
        let Some((first, _)) = unreadable.first() else { return };
        let BatchSources { peers, scrub, .. } = &self.live.sources;
        if let Some(scrub) = scrub {
            scrub.suspect(first.location.index);
        }
        let mut responses = peers.fetch(unreadable.iter().map(|(batch, _)| batch.location).collect());
        while unreadable.iter().any(|(_, read)| read.is_err()) {
            let Some(response) = responses.next().await else { return };
            for ((batch, read), bytes) in unreadable.iter_mut().map(|read| &mut **read).zip(response) {
                if let Some(bytes) = bytes.and_then(|bytes| verified(&*self.live.state, batch, bytes).ok()) {
                    *read = Ok(bytes);
                }
            }
        }
    }
}

/// How many of the first rows form a page.
fn page_length(rows: &[StoredBatch], page: PageLimits) -> usize {
    let mut bytes = 0;
    let fits = |row: &&StoredBatch| {
        let before = bytes;
        bytes += u64::from(row.location.size_bytes);
        before < page.bytes
    };
    rows.iter().take(page.rows).take_while(fits).count()
}

fn verified(state: &dyn StateFiles, batch: &StoredBatch, bytes: Bytes) -> Result<Bytes, String> {
    if bytes.is_empty() {
        Ok(bytes)
    } else {
        state.verify(batch, &bytes).map(|()| bytes).map_err(|error| error.to_string())
    }
}

fn describe(StoredBatch { location, .. }: &StoredBatch, cause: &str) -> String {
    format!("a batch of {} in log entry {} is unreadable: {cause}", location.partition, location.index)
}

/// The bytes of the batches of a page.
pub fn page_bytes(page: &Page) -> u64 {
    page.iter().map(|(_, batch)| batch.len() as u64).sum()
}

/// Appends a page to a pack on a blocking thread.
pub async fn write_page(mut writer: PackWriter, page: Page) -> io::Result<PackWriter> {
    blocking(move || {
        page.iter().try_for_each(|(location, batch)| writer.append(*location, batch)).map_err(io::Error::other)?;
        Ok(writer)
    })
    .await
}

/// Completes a pack on a blocking thread. `None` if it has no batch.
pub async fn finish_pack(writer: PackWriter) -> io::Result<Option<WrittenPack>> {
    blocking(move || writer.finish().map_err(io::Error::other)).await
}
