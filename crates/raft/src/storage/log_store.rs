//! openraft's log storage on the commit log.
//!
//! Votes, appends, truncations and purge marks share the log's ordered queue. `IOFlushed` is called only after
//! fdatasync. Only saving a vote waits for the disk.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use duolog_commit_log::{Caching, CommitLog, LogEntry, LogError, LogObserver};
use duolog_node::blocking;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_state::{AppliedEntry, EntryKind};
use duolog_types::{FlushPolicy, LogIndex, Term};
use futures_util::{Stream, TryStreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::storage::apply_pacer::{ApplyPacer, ApplyUrgency};
use crate::storage::cleaning::SMALL_BATCH_BYTES;
use crate::storage::discarded::TailSaver;
use crate::storage::run_size::RunSize;
use crate::storage::scrub::Scrub;
use crate::transport::codec::{from_log_entry, to_log_entry};
use crate::types::type_config::{RaftEntry, RaftLogId, RaftVote, TypeConfig, raft_log_id, term_of};
use crate::types::watermarks::Mark;

/// Maximum bytes per replication read. A larger entry is returned alone.
const READ_BYTES_MAX: usize = 1 << 20;
/// Maximum entries scanned for corruption. One openraft read covers fewer.
const READ_ENTRIES_MAX: u64 = 1 << 16;
/// Maximum retries of a failed read when no corrupt entry is found.
const READ_RETRIES_MAX: u32 = 3;
/// This many entries after an asynchronous one use the page cache, so that the next one does not wait behind a direct write.
const CACHED_ENTRIES_AFTER_ASYNC: u64 = 1024;

/// Listener that sees every entry of this replica in log order, as it is appended.
pub trait AppendListener: Send + Sync + 'static {
    /// An entry was appended but not yet written. Called for all entry kinds, on leaders and followers.
    fn entry_appended(&self, term: Term, index: LogIndex, kind: EntryKind, body: &Bytes) -> ApplyUrgency;
    /// The entries after this index were truncated.
    fn truncated_after(&self, index: Option<LogIndex>);
    /// Whether the entry may be acknowledged before it is flushed. If so, the power-loss guard must record that first.
    fn is_acked_unflushed(&self, kind: EntryKind, body: &Bytes) -> bool;
}

/// Watches on a log's own progress.
#[derive(Clone)]
pub struct LogProgress {
    /// Last entry written to the page cache. A change is announced only if somebody may act on it before the flush.
    pub written: watch::Receiver<Option<Mark>>,
    /// Last entry flushed.
    pub flushed: watch::Receiver<Option<Mark>>,
    /// Set once the log has failed; the node must stop.
    pub failed: watch::Receiver<Option<String>>,
}

/// Turns the log's callbacks into watches.
pub struct ProgressObserver {
    written: watch::Sender<Option<Mark>>,
    flushed: watch::Sender<Option<Mark>>,
    failed: watch::Sender<Option<String>>,
    /// The last appended entry that is acknowledged before its flush, or whose flush is delayed.
    awaited: Mutex<Option<Mark>>,
}

impl ProgressObserver {
    /// Returns the observer, and the progress that it publishes.
    pub fn new() -> (Arc<Self>, LogProgress) {
        let (written, written_rx) = watch::channel(None);
        let (flushed, flushed_rx) = watch::channel(None);
        let (failed, failed_rx) = watch::channel(None);
        let progress = LogProgress { written: written_rx, flushed: flushed_rx, failed: failed_rx };
        (Arc::new(Self { written, flushed, failed, awaited: Mutex::default() }), progress)
    }

    /// Whether this appended entry or a later one is acknowledged before its flush, or has a delayed flush.
    pub(crate) fn is_awaited(&self, log_id: &RaftLogId) -> bool {
        *self.awaited.lock() >= Some(Mark { term: term_of(log_id), index: log_id.index })
    }

    /// Marks the recovered entries as written and flushed. Recovery has rewritten and flushed them.
    pub(crate) fn recovered(&self, last: Option<Mark>) {
        self.written.send_replace(last);
        self.flushed.send_replace(last);
    }
}

impl LogObserver for ProgressObserver {
    fn written(&self, term: Term, index: LogIndex) {
        let awaited = *self.awaited.lock();
        self.written.send_if_modified(|mark| mark.replace(Mark { term: term.0, index: index.0 }) < awaited);
    }

    fn flushed(&self, term: Term, index: LogIndex) {
        self.flushed.send_replace(Some(Mark { term: term.0, index: index.0 }));
    }

    fn failed(&self, error: &LogError) {
        self.failed.send_replace(Some(error.to_string()));
    }
}

/// The log of one broker group as openraft sees it.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: CommitLog,
    observer: Arc<ProgressObserver>,
    append_hook: Arc<dyn AppendListener>,
    guard: Arc<PowerLossGuard>,
    scrub: Arc<Scrub>,
    pub(super) tail_saver: TailSaver,
    pub(crate) apply_pacer: Arc<ApplyPacer>,
    /// Whether another node is known to lead.
    pub(super) is_follower: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl LogStore {
    pub(crate) fn new(
        log: CommitLog,
        observer: Arc<ProgressObserver>,
        append_hook: Arc<dyn AppendListener>,
        guard: Arc<PowerLossGuard>,
        scrub: Arc<Scrub>,
        tail_saver: TailSaver,
        is_follower: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Self {
        Self { log, observer, append_hook, guard, scrub, tail_saver, apply_pacer: Arc::default(), is_follower }
    }

    /// A follower's large `sync/sync` batches need no page cache.
    fn caching(&self, entries: &[LogEntry]) -> Caching {
        let bytes: u64 = entries.iter().map(|entry| entry.body.len() as u64).sum();
        let is_recent =
            |mark: Mark| entries.iter().any(|entry| entry.index.0 <= mark.index + CACHED_ENTRIES_AFTER_ASYNC);
        let may_bypass = bytes >= SMALL_BATCH_BYTES
            && (self.is_follower)()
            && bytes / SMALL_BATCH_BYTES >= entries.iter().map(batch_count).sum::<u64>()
            && !self.observer.awaited.lock().is_some_and(is_recent);
        if may_bypass { Caching::Bypass } else { Caching::Keep }
    }

    /// The first corrupt entry in the range of one read.
    async fn first_corrupt(&self, start: u64, end: u64) -> io::Result<Option<LogIndex>> {
        let log = self.log.clone();
        let indexes = start..end.min(start + READ_ENTRIES_MAX);
        blocking(move || Ok(indexes.map(LogIndex).find(|index| log.verify_stored(*index).is_err()))).await
    }
}

/// An entry without batches counts as one.
fn batch_count(entry: &LogEntry) -> u64 {
    let kind = EntryKind::from_byte(entry.kind).expect("made by to_log_entry");
    let entry = AppliedEntry { index: entry.index, term: entry.term, kind, body: entry.body.clone() };
    u64::from(entry.slot_count().unwrap_or(1))
}

fn without_body(mut entry: RaftEntry) -> RaftEntry {
    if let EntryPayload::Normal(proposal) = &mut entry.payload {
        proposal.body = Bytes::new();
    }
    entry
}

fn is_purged(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<LogError>());
    matches!(cause, Some(LogError::Purged { .. }))
}

fn io_error(error: LogError) -> io::Error {
    io::Error::other(error)
}

/// Encodes a vote for the log: term, node id, committed.
pub fn encode_vote(vote: &RaftVote) -> Bytes {
    let mut bytes = Vec::with_capacity(17);
    bytes.extend_from_slice(&vote.leader_id.term.to_le_bytes());
    bytes.extend_from_slice(&vote.leader_id.voted_for.to_le_bytes());
    bytes.push(u8::from(vote.committed));
    bytes.into()
}

/// Decodes the vote that a commit log stores.
pub fn decode_vote(bytes: &[u8]) -> io::Result<RaftVote> {
    let fixed: &[u8; 17] =
        bytes.try_into().map_err(|_| io::Error::other(format!("a vote has 17 bytes, found {}", bytes.len())))?;
    let (term, rest) = fixed.split_at(8);
    let (node, committed) = rest.split_at(8);
    let number = |b: &[u8]| u64::from_le_bytes(b.try_into().expect("eight bytes"));
    Ok(match committed[0] {
        0 => RaftVote::new(number(term), number(node)),
        _ => RaftVote::new_committed(number(term), number(node)),
    })
}

fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl LogStore {
    /// Reads entries and waits for the repair of corrupt ones, because a read error is fatal to openraft.
    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<RaftEntry>, io::Error> {
        if start >= end {
            return Ok(Vec::new());
        }
        let mut retries = 0;
        loop {
            let range = LogIndex(start)..LogIndex(end);
            let read = if self.log.is_cached(range.start) {
                self.log.read(range, bytes_max)
            } else {
                let log = self.log.clone();
                blocking(move || Ok(log.read(range, bytes_max))).await?
            };
            let error = match read {
                Ok(entries) => return entries.into_iter().map(from_log_entry).collect(),
                Err(error) => error,
            };
            if !matches!(error, LogError::Corrupt { .. }) {
                return Err(io_error(error));
            }
            match self.first_corrupt(start, end).await? {
                Some(index) if self.scrub.repaired(index).await => {}
                // A repair has just completed, or the read error was transient.
                None if retries < READ_RETRIES_MAX => retries += 1,
                _ => return Err(io_error(error)),
            }
        }
    }

    /// Reads the first entries of a range that must exist. The result is not empty.
    pub(super) async fn read_existing(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        let entries = self.read(start, end, bytes_max).await?;
        if entries.is_empty() {
            return Err(io::Error::other(format!("log entry {start} is missing")));
        }
        Ok(entries)
    }

    /// The term of an entry, from its segment's index if possible.
    async fn term_at(&self, index: u64) -> io::Result<u64> {
        let log = self.log.clone();
        if let Ok(Some(term)) = blocking(move || Ok(log.term_of(LogIndex(index)))).await? {
            return Ok(term.0);
        }
        Ok(term_of(&self.read_existing(index, index + 1, usize::MAX).await?[0].log_id))
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX).await
    }

    /// The entries to apply, without the bodies of proposals. openraft keeps the whole range in memory, also during a long
    /// recovery, so the state machine reads the bodies itself.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<RaftEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        let store = &*self;
        let chunks = stream::try_unfold(start, move |next| async move {
            if next >= end {
                return io::Result::Ok(None);
            }
            let entries = store.read_existing(next, end, READ_BYTES_MAX).await?;
            let next = next + entries.len() as u64;
            Ok(Some((stream::iter(entries.into_iter().map(without_body).map(Ok)), next)))
        });
        chunks.try_flatten()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        match self.read(start, end, READ_BYTES_MAX).await {
            // The follower's stream broke and the log was purged during this read. openraft treats an empty result as a
            // heartbeat, while an error would be fatal.
            Err(error) if is_purged(&error) => Ok(Vec::new()),
            read => read,
        }
    }

    /// The last log id of each term, as openraft's default returns it. That one reads whole entries, so a corrupt batch that was
    /// applied long ago could prevent the start.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<RaftLogId>) -> Result<Vec<RaftLogId>, io::Error> {
        let (mut known, last) = range.into_inner();
        let mut ids = Vec::new();
        while term_of(&known) < term_of(&last) {
            let mut later = last;
            while known.index + 1 < later.index {
                let index = known.index.midpoint(later.index);
                let middle = raft_log_id(self.term_at(index).await?, index);
                (known, later) = if term_of(&middle) == term_of(&known) { (middle, later) } else { (known, middle) };
            }
            ids.push(std::mem::replace(&mut known, later));
        }
        ids.push(last);
        Ok(ids)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        self.log.vote().map(|bytes| decode_vote(&bytes)).transpose()
    }
}

/// Resolves once all earlier writes to the log are on disk.
pub async fn flushed(log: &CommitLog) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    log.flush(Box::new(move |result| {
        // The receiver is dropped on shutdown or timeout.
        let _ = sender.send(result);
    }));
    receiver.await.map_err(io::Error::other)?.map_err(io::Error::other)
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let purged = self.log.purged().map(|(term, index)| raft_log_id(term.0, index.0));
        let last = self.log.last().map(|(term, index)| raft_log_id(term.0, index.0));
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.max(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let (sender, receiver) = oneshot::channel();
        self.log.save_vote(
            encode_vote(vote),
            Box::new(move |result| {
                // The receiver is dropped if the core has stopped.
                let _ = sender.send(result);
            }),
        );
        receiver.await.map_err(|_| io::Error::other("the log was closed"))?.map_err(io_error)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut log_entries = Vec::new();
        let mut unflushed = false;
        for entry in entries {
            let log_entry = to_log_entry(&entry);
            let kind = EntryKind::from_byte(log_entry.kind).expect("made by to_log_entry");
            let urgency = self.append_hook.entry_appended(log_entry.term, log_entry.index, kind, &log_entry.body);
            self.apply_pacer.appended(log_entry.index, RunSize::of(&entry), urgency);
            let is_acked_unflushed = self.append_hook.is_acked_unflushed(kind, &log_entry.body);
            if is_acked_unflushed || log_entry.flush != FlushPolicy::Now {
                *self.observer.awaited.lock() = Some(Mark { term: log_entry.term.0, index: log_entry.index.0 });
            }
            unflushed |= is_acked_unflushed;
            log_entries.push(log_entry);
        }
        if unflushed && !self.guard.is_exposed() {
            // Must precede any acknowledgement of an unflushed entry: the leader's own count or the follower's mark.
            let guard = self.guard.clone();
            blocking(move || guard.expose()).await?;
        }
        let on_flushed = Box::new(move |result: Result<(), LogError>| callback.io_completed(result.map_err(io_error)));
        let caching = self.caching(&log_entries);
        if self.log.has_room_for(&log_entries) {
            return self.log.append_with(log_entries, caching, Some(on_flushed)).map_err(io_error);
        }
        let log = self.log.clone();
        blocking(move || log.append_with(log_entries, caching, Some(on_flushed)).map_err(io_error)).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> Result<(), io::Error> {
        let index = last_log_id.map(|id| LogIndex(id.index));
        self.append_hook.truncated_after(index);
        self.tail_saver.truncate_after(&self.log, index).await
    }

    /// Records only the mark. Retention deletes the segments, and consumers can still read below the mark.
    async fn purge(&mut self, log_id: RaftLogId) -> Result<(), io::Error> {
        self.log.purge(LogIndex(log_id.index), Term(term_of(&log_id)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use duolog_commit_log::{Disk, DiskHook, HookedDisk, LogOptions, SimDisk};
    use duolog_types::topology::ReplicaId;
    use duolog_types::{BrokerGroupId, NodeId};

    use super::*;
    use crate::storage::discarded::DiscardedEntries;
    use crate::types::type_config::entry_bytes;
    use duolog_node::clock::ClusterClock;

    const EIO: i32 = 5;

    struct NoopListener;

    impl AppendListener for NoopListener {
        fn entry_appended(&self, _: Term, _: LogIndex, _: EntryKind, _: &Bytes) -> ApplyUrgency {
            ApplyUrgency::Prompt
        }
        fn truncated_after(&self, _: Option<LogIndex>) {}
        fn is_acked_unflushed(&self, _: EntryKind, _: &Bytes) -> bool {
            false
        }
    }

    fn store(bodies_bytes: &[usize]) -> LogStore {
        store_on(Arc::new(SimDisk::new()), LogOptions::default(), bodies_bytes)
    }

    fn store_on(disk: Arc<dyn Disk>, options: LogOptions, bodies_bytes: &[usize]) -> LogStore {
        let dir = tempfile::tempdir().unwrap();
        let (observer, _) = ProgressObserver::new();
        let (log, _) = CommitLog::open(disk, dir.path(), options, observer.clone()).unwrap();
        let entries = (0..).zip(bodies_bytes).map(|(index, bytes)| LogEntry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Batches.to_byte(),
            flush: FlushPolicy::Now,
            body: vec![0; *bytes].into(),
        });
        log.append(entries.collect(), None).unwrap();
        log.flush_and_wait().unwrap();
        let guard = PowerLossGuard::open(dir.path(), &dir.path().join("boot_id"), &[BrokerGroupId(0)]).unwrap();
        let tail_saver = TailSaver {
            store: Arc::new(DiscardedEntries::open(dir.path(), || 0)),
            owner: (BrokerGroupId(0), ReplicaId(0)),
            clock: Arc::new(ClusterClock::new(NodeId(0), Default::default(), Default::default())),
        };
        LogStore::new(
            log,
            observer,
            Arc::new(NoopListener),
            Arc::new(guard),
            Arc::new(Scrub::new()),
            tail_saver,
            Arc::new(|| true),
        )
    }

    #[tokio::test]
    async fn key_log_ids_are_the_last_of_each_term() {
        let mut store = store(&[0]);
        let ids: Vec<_> =
            [1, 2, 2, 2, 2, 3, 5, 5, 6].into_iter().zip(0..).map(|(term, index)| raft_log_id(term, index)).collect();
        let entries = ids[1..].iter().map(|id| to_log_entry(&RaftEntry { log_id: *id, payload: EntryPayload::Blank }));
        store.log.append(entries.collect(), None).unwrap();
        for part in (1..=ids.len()).flat_map(|count| ids.windows(count)) {
            let expected: Vec<_> =
                part.chunk_by(|a, b| term_of(a) == term_of(b)).map(|term| term[term.len() - 1]).collect();
            assert_eq!(store.get_key_log_ids(part[0]..=part[part.len() - 1]).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn only_large_synchronous_batches_of_a_follower_bypass_the_page_cache() {
        let mut store = store_on(Arc::new(SimDisk::new()), LogOptions::default(), &[1]);
        for (is_follower, slots, last_async, expected) in [
            (true, 4_u32, None, Caching::Bypass),
            (false, 4, None, Caching::Keep),
            (true, 5, None, Caching::Keep),
            (true, 4, Some(2_000), Caching::Keep),
            (true, 4, Some(1_000), Caching::Keep),
            (true, 4, Some(900), Caching::Bypass),
        ] {
            store.is_follower = Arc::new(move || is_follower);
            *store.observer.awaited.lock() = last_async.map(|index| Mark { term: 1, index });
            let mut body = vec![0_u8; 64 << 10];
            body[4..8].copy_from_slice(&slots.to_be_bytes());
            let index = LogIndex(2_000);
            let kind = EntryKind::Batches.to_byte();
            let entry = LogEntry { index, term: Term(1), kind, flush: FlushPolicy::Now, body: body.into() };
            assert_eq!(store.caching(&[entry]), expected, "{is_follower} {slots} {last_async:?}");
        }
    }

    async fn sizes(store: &mut LogStore, start: u64, end: u64) -> Vec<usize> {
        let size = |entry: RaftEntry| match entry.payload {
            EntryPayload::Normal(proposal) => proposal.body.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        store.limited_get_log_entries(start, end).await.unwrap().into_iter().map(size).collect()
    }

    #[tokio::test]
    async fn entries_that_wait_for_apply_hold_no_bodies() {
        let mut store = store(&[READ_BYTES_MAX, 10, READ_BYTES_MAX, 1]);
        let entries: Vec<_> = store.entries_stream(1..4).await.try_collect().await.unwrap();
        let sizes = entries.iter().map(|entry| (entry.log_id.index, entry_bytes(entry)));
        assert_eq!(Vec::from_iter(sizes), [(1, 0), (2, 0), (3, 0)]);
    }

    #[tokio::test]
    async fn failed_read_is_retried() {
        #[derive(Default)]
        struct TransientFault(AtomicBool);
        impl DiskHook for TransientFault {
            fn after_read(&self, _: &mut [u8]) -> io::Result<()> {
                let now = self.0.swap(false, Ordering::Relaxed);
                if now { Err(io::Error::from_raw_os_error(EIO)) } else { Ok(()) }
            }
        }
        let hook = Arc::new(TransientFault::default());
        let disk = Arc::new(HookedDisk::new(Arc::new(SimDisk::new()), hook.clone()));
        let mut store = store_on(disk, LogOptions { tail_cache_bytes: 1, ..LogOptions::default() }, &[10, 20, 30]);
        hook.0.store(true, Ordering::Relaxed);
        assert_eq!(sizes(&mut store, 0, 2).await, [10, 20]);
        assert!(!hook.0.load(Ordering::Relaxed), "a read failed");
    }

    #[tokio::test]
    async fn raft_must_05_reads_for_replication_are_bounded_in_bytes() {
        const KIB: usize = 1 << 10;
        let mut store = store(&[300 * KIB, 300 * KIB, 300 * KIB, 300 * KIB, 5_000 * KIB, 10, READ_BYTES_MAX, 1, 1]);
        for (start, end, expected) in [
            (0, 9, vec![300 * KIB; 3]),
            (0, 2, vec![300 * KIB; 2]),
            (3, 9, vec![300 * KIB]),
            // An oversized entry is returned alone.
            (4, 9, vec![5_000 * KIB]),
            (5, 9, vec![10]),
            (6, 9, vec![READ_BYTES_MAX]),
            (7, 9, vec![1, 1]),
        ] {
            assert_eq!(sizes(&mut store, start, end).await, expected, "{start}..{end}");
        }
        // Consecutive reads cover the whole log.
        let mut next = 0;
        while next < 9 {
            next += sizes(&mut store, next, 9).await.len() as u64;
        }
        assert_eq!(next, 9);
    }
}
