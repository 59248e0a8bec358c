//! The commit log's handle: appending, the vote, truncation and the purge mark. Reading is in `read.rs`.

mod cold;
mod link;
mod read;
pub(crate) mod repair;
mod summaries;

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::mpsc;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_types::{FlushPolicy, LatencyCounts, LatencyHistogram, LogIndex, Term};
use parking_lot::{Condvar, Mutex, RwLock};

use crate::disk::Disk;
use crate::entry::{BODY_BYTES_MAX, Caching, LogEntry, LogId, VOTE_BYTES_MAX};
use crate::error::LogError;
use crate::files::format::record_bytes;
use crate::recovery;
use crate::recovery::missing::Resume;
use crate::report::Recovered;
use crate::tail::Tail;
use crate::write::options::{LogDriver, LogObserver, LogOptions};
use crate::write::shared::{
    Command, FlushCallback, FlushDeadline, FlushState, Front, InFlight, Phase, Queued, Shared, Space, complete,
};
use crate::write::steps::LogSteps;
use crate::write::threads::{self, Changes};
use crate::write::writer;
use crate::write::zeros::FlushSize;

/// The commit log of one broker group. Cheap to clone. Dropping the last handle stops the threads without a flush, as
/// in a crash; [`CommitLog::close`] flushes first.
#[derive(Clone)]
pub struct CommitLog {
    handle: Arc<Handle>,
}

struct Handle {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Set if the log runs without threads.
    steps: Option<LogSteps>,
}

impl CommitLog {
    /// Opens or creates the log in `dir`. Before returning, it rewrites and flushes all data not known to be flushed,
    /// and truncates a torn tail.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] when something that was flushed is corrupt; [`LogError::SegmentMissing`] and
    /// [`LogError::NewestSegmentMissing`] when its file is missing. Nothing is changed then.
    /// [`LogError::UnsupportedVersion`], [`LogError::NoSpace`], [`LogError::Io`].
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: LogOptions,
        observer: Arc<dyn LogObserver>,
    ) -> Result<(Self, Recovered), LogError> {
        let opened = recovery::open(&disk, dir, None)?;
        Self::start(disk, dir, options, observer, opened)
    }

    /// Opens a log that [`CommitLog::open`] rejected with [`LogError::SegmentMissing`]. The vote is kept. The segments
    /// before the gap are detached, and their entries become a hole: see [`CommitLog::holes`].
    ///
    /// # Errors
    /// As [`CommitLog::open`]; [`LogError::SegmentMissing`] if [`Resume::Keep`] does not reach the end of the gap.
    pub fn resume(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: LogOptions,
        observer: Arc<dyn LogObserver>,
        resume: Resume,
    ) -> Result<(Self, Recovered), LogError> {
        let opened = recovery::open(&disk, dir, Some(resume))?;
        Self::start(disk, dir, options, observer, opened)
    }

    fn start(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: LogOptions,
        observer: Arc<dyn LogObserver>,
        opened: recovery::Opened,
    ) -> Result<(Self, Recovered), LogError> {
        let recovered = opened.recovered;
        let front = Front {
            queue: std::collections::VecDeque::new(),
            queue_bytes: 0,
            appended_bytes: 0,
            tail: Tail::new(options.tail_cache_bytes),
            truncations: std::collections::VecDeque::new(),
            last: recovered.last,
            purged: recovered.purged,
            vote: recovered.vote.clone(),
            space: Space::Enough,
            phase: Phase::Open,
        };
        let flush = FlushState {
            active: opened.active.file.clone(),
            active_path: opened.active.segment.path.clone(),
            sealed: Vec::new(),
            dir_changed: false,
            written: opened.flushed,
            written_last: recovered.last,
            flushed: opened.flushed,
            flushed_last: recovered.last,
            unflushed_bytes: 0,
            flush_size: FlushSize::UNKNOWN,
            urgency: None,
            waiting: Vec::new(),
            in_flight: InFlight::Idle,
            is_reporting: false,
            stopped: false,
        };
        let shared = Arc::new(Shared {
            disk,
            dir: dir.to_owned(),
            options,
            observer,
            front: Mutex::new(front),
            changes: Changes::default(),
            room: Condvar::new(),
            table: RwLock::new(opened.table),
            cold: RwLock::new(opened.cold),
            naming: Mutex::new(()),
            flush: Mutex::new(flush),
            flush_latency: LatencyHistogram::default(),
            on_change: OnceLock::new(),
        });
        let writer = writer::Writer::new(
            shared.clone(),
            opened.active,
            recovered.vote.clone(),
            recovered.purged,
            recovered.last,
            opened.flushed.position,
        );
        let mut handle = Handle { shared: shared.clone(), threads: Mutex::new(Vec::new()), steps: None };
        let steps = LogSteps::new(shared.clone(), writer);
        match &shared.options.driver {
            LogDriver::Steps(start) => {
                start(steps.clone());
                handle.steps = Some(steps);
            }
            LogDriver::Threads => {
                for number in 0..threads::THREADS {
                    let shared = shared.clone();
                    let steps = steps.clone();
                    let thread = thread::Builder::new()
                        .name("log".to_owned())
                        .spawn(move || run_or_fail(&shared, &steps, number));
                    handle.threads.lock().push(thread.map_err(|e| LogError::io("start a thread for", dir, e))?);
                }
            }
        }
        Ok((Self { handle: Arc::new(handle) }, recovered))
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// Queues entries, which are readable at once, before they are written. `on_flushed` is called on the log's thread
    /// when all of them are on disk. Blocks only while [`LogOptions::queue_bytes_max`] are queued.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`], [`LogError::TooLarge`] and [`LogError::NoSpace`] have no effect and drop `on_flushed`
    /// uncalled. `NoSpace` clears once there is free space. A failed log returns its fatal error.
    pub fn append(&self, entries: Vec<LogEntry>, on_flushed: Option<FlushCallback>) -> Result<(), LogError> {
        self.append_with(entries, Caching::Keep, on_flushed)
    }

    /// As [`CommitLog::append`], with a hint for the page cache.
    ///
    /// # Errors
    /// As [`CommitLog::append`].
    pub fn append_with(
        &self,
        entries: Vec<LogEntry>,
        caching: Caching,
        on_flushed: Option<FlushCallback>,
    ) -> Result<(), LogError> {
        if let Some(entry) = entries.iter().find(|entry| entry.body.len() > BODY_BYTES_MAX) {
            return Err(LogError::TooLarge { what: "body", bytes: entry.body.len(), bytes_max: BODY_BYTES_MAX });
        }
        let shared = self.shared();
        let bytes = queued_bytes(&entries);
        let urgency = match entries.iter().map(|entry| entry.flush).reduce(FlushPolicy::strictest) {
            Some(FlushPolicy::Now) => FlushDeadline::Now,
            Some(FlushPolicy::WithinMs(ms)) => self.within(ms),
            None => self.within(u32::MAX),
        };
        let mut front = shared.front.lock();
        loop {
            front.check_open()?;
            if front.has_room(bytes, &shared.options) {
                break;
            }
            shared.room.wait(&mut front);
        }
        if front.space != Space::Enough && !entries.is_empty() {
            front.space = Space::Requested;
            shared.wake();
            return Err(LogError::NoSpace { path: shared.dir.clone() });
        }
        let mut expected = front.next_index();
        for entry in &entries {
            if entry.index != expected {
                return Err(LogError::OutOfOrder { expected, found: entry.index });
            }
            expected = LogIndex(expected.0 + 1);
        }
        if let Some(last) = entries.last() {
            front.last = Some((last.term, last.index));
        }
        for entry in &entries {
            front.tail.push(entry.clone());
        }
        let ticket = front.tail.last_ticket();
        front.queue_bytes += bytes;
        front.appended_bytes += bytes;
        front.queue.push_back(Queued {
            command: Command::Append { entries, ticket, caching },
            bytes,
            urgency,
            on_flushed,
        });
        drop(front);
        shared.wake();
        Ok(())
    }

    /// The size of the entries that were appended since the log was opened.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.shared().front.lock().appended_bytes
    }

    /// Whether an append of these entries would find room in the queue, and so would not block.
    #[must_use]
    pub fn has_room_for(&self, entries: &[LogEntry]) -> bool {
        let shared = self.shared();
        shared.front.lock().has_room(queued_bytes(entries), &shared.options)
    }

    /// The upper limit of any entry's flush delay, in milliseconds.
    #[must_use]
    pub fn flush_delay_ms_max(&self) -> u32 {
        self.shared().options.flush_delay_ms_max
    }

    /// The deadline for a flush policy of `ms`, capped by the maximum delay.
    fn within(&self, ms: u32) -> FlushDeadline {
        let ms = ms.min(self.flush_delay_ms_max());
        FlushDeadline::Until(Instant::now() + Duration::from_millis(u64::from(ms)))
    }

    /// Saves the vote and flushes at once. `on_flushed` is called when it is on disk, or with the error if the log has
    /// failed or the vote exceeds [`VOTE_BYTES_MAX`].
    pub fn save_vote(&self, vote: Bytes, on_flushed: FlushCallback) {
        if vote.len() > VOTE_BYTES_MAX {
            return on_flushed(Err(LogError::TooLarge { what: "vote", bytes: vote.len(), bytes_max: VOTE_BYTES_MAX }));
        }
        let bytes = record_bytes(vote.len());
        self.command(bytes, FlushDeadline::Now, Some(on_flushed), |front| {
            front.vote = Some(vote.clone());
            Command::Vote(vote)
        });
    }

    /// The vote saved last; it may not be on disk yet.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.shared().front.lock().vote.clone()
    }

    /// Removes every entry after `index`; `None` removes all above the purge mark. The truncation is a log record,
    /// ordered with the appends and durable with the next flush. An index at or after the last entry changes nothing.
    ///
    /// # Errors
    /// [`LogError::Purged`] for an index below the purge mark. A failed log returns its fatal error.
    pub fn truncate_after(&self, index: Option<LogIndex>) -> Result<(), LogError> {
        let shared = self.shared();
        let urgency = self.within(u32::MAX);
        let mut front = shared.front.lock();
        front.check_open()?;
        let keep = match (index, front.purged) {
            (Some(index), Some((_, purged))) if index < purged => return Err(LogError::Purged { index, purged }),
            (Some(index), _) => Some(index),
            (None, purged) => purged.map(|(_, purged)| purged),
        };
        let from = LogIndex(keep.map_or(0, |index| index.0 + 1));
        if from >= front.next_index() {
            return Ok(());
        }
        let kept = match keep {
            Some(index) => self.log_id_of(&front, index)?,
            None => None,
        };
        front.tail.truncate_from(from);
        front.truncations.push_back(from);
        front.last = kept;
        let bytes = record_bytes(0);
        front.queue_bytes += bytes;
        front.queue.push_back(Queued { command: Command::Truncate { from, kept }, bytes, urgency, on_flushed: None });
        drop(front);
        shared.wake();
        Ok(())
    }

    /// Records the purge mark: Raft may no longer read at or below `index`. The entries remain available to
    /// [`CommitLog::read_any`] until their file is replaced or deleted. A mark beyond the last entry empties the log
    /// for Raft, which continues at `index` + 1; truncate any uncommitted tail first. A mark below the current one
    /// changes nothing.
    pub fn purge(&self, index: LogIndex, term: Term) {
        if self.purged().is_some_and(|(_, purged)| index <= purged) {
            return;
        }
        self.command(record_bytes(0), self.within(u32::MAX), None, |front| {
            front.purged = Some((term, index));
            if front.last.is_none_or(|(_, last)| last < index) {
                front.last = Some((term, index));
            }
            Command::Purge((term, index))
        });
    }

    /// Requests an immediate flush. Calls `on_flushed` once everything submitted so far is on disk.
    pub fn flush(&self, on_flushed: FlushCallback) {
        self.command(0, FlushDeadline::Now, Some(on_flushed), |_| Command::Barrier);
    }

    /// As [`CommitLog::flush`], and waits.
    ///
    /// # Errors
    /// The log's fatal error.
    pub fn flush_and_wait(&self) -> Result<(), LogError> {
        self.wait_for(|callback| self.flush(callback))
    }

    /// Seals the active segment, unless it holds no entry or the disk has no space for the next one. Blocks for a flush.
    ///
    /// # Errors
    /// The log's fatal error.
    pub fn seal(&self) -> Result<(), LogError> {
        self.wait_for(|callback| self.command(0, FlushDeadline::Now, Some(callback), |_| Command::Seal))
    }

    /// The size at which a segment is sealed, in bytes.
    #[must_use]
    pub fn segment_size_bytes(&self) -> u64 {
        self.shared().options.segment_size_bytes
    }

    /// Queues a command. On a failed log, passes the error to the callback instead.
    fn command(
        &self,
        bytes: u64,
        urgency: FlushDeadline,
        on_flushed: Option<FlushCallback>,
        build: impl FnOnce(&mut Front) -> Command,
    ) {
        let shared = self.shared();
        let mut front = shared.front.lock();
        if let Err(error) = front.check_open() {
            drop(front);
            return complete(on_flushed, &Err(error));
        }
        let command = build(&mut front);
        front.queue_bytes += bytes;
        front.queue.push_back(Queued { command, bytes, urgency, on_flushed });
        drop(front);
        shared.wake();
    }

    /// The last entry in the page cache, which survives a process crash. The purge mark if no entry is above it.
    #[must_use]
    pub fn written(&self) -> Option<LogId> {
        self.shared().flush.lock().written_last
    }

    /// The last entry on disk. The purge mark if no entry is above it.
    #[must_use]
    pub fn flushed(&self) -> Option<LogId> {
        self.shared().flush.lock().flushed_last
    }

    /// The durations of the flushes since the log was opened. A log without threads measures none.
    #[must_use]
    pub fn flush_latency(&self) -> LatencyCounts {
        self.shared().flush_latency.counts()
    }

    /// Whether the current entry at `index` is on disk. A truncation takes effect as soon as it is submitted, so a
    /// replacement entry does not inherit the flush of the entry it replaces.
    #[must_use]
    pub fn is_flushed(&self, index: LogIndex) -> bool {
        let front = self.shared().front.lock();
        let is_replaced = front.truncations.iter().any(|from| index >= *from);
        !is_replaced && self.shared().flush.lock().flushed_last.is_some_and(|(_, flushed)| index <= flushed)
    }

    /// The log's fatal error; `None` if it is open or closed. It is set before any caller receives a write or flush
    /// error.
    #[must_use]
    pub fn failure(&self) -> Option<LogError> {
        match &self.shared().front.lock().phase {
            Phase::Open | Phase::Closing | Phase::Stopped(LogError::Closed) => None,
            Phase::Stopped(error) => Some(error.clone()),
        }
    }

    /// Flushes, releases the preallocated space, and stops the threads. Other handles then return [`LogError::Closed`].
    /// Must not be called from a callback or the observer.
    ///
    /// # Errors
    /// The log's fatal error.
    pub fn close(self) -> Result<(), LogError> {
        let shared = self.shared();
        let closed = {
            let queue = |command| {
                self.wait_for(|on_flushed| {
                    let mut front = shared.front.lock();
                    if let Phase::Stopped(error) = &front.phase {
                        let error = error.clone();
                        drop(front);
                        return on_flushed(Err(error));
                    }
                    front.phase = Phase::Closing;
                    let on_flushed = Some(on_flushed);
                    front.queue.push_back(Queued { command, bytes: 0, urgency: FlushDeadline::Now, on_flushed });
                    drop(front);
                    shared.wake();
                })
            };
            queue(Command::Barrier).and_then(|()| queue(Command::Close))
        };
        shared.stop(&LogError::Closed);
        self.handle.join();
        closed
    }

    /// Changes [`LogOptions::tail_cache_bytes`].
    pub fn resize_tail_cache(&self, bytes: usize) {
        self.shared().front.lock().tail.resize(bytes);
    }

    /// Announces that the entries up to `last` will hardly be read again. The tail cache shrinks towards 1 MiB, so that new
    /// entries reuse memory that the CPU has cached. One call frees about 4 MiB at most, because appends wait for it.
    pub fn shrink_tail_cache(&self, last: LogIndex) {
        self.shared().front.lock().tail.shrink(last, 1 << 20, 4 << 20);
    }

    /// Whether this handle has no clone.
    #[must_use]
    pub fn is_last_handle(&self) -> bool {
        Arc::strong_count(&self.handle) == 1
    }

    /// Runs `start` with a callback and waits for it.
    fn wait_for(&self, start: impl FnOnce(FlushCallback)) -> Result<(), LogError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        start(Box::new(move |result| {
            // The receiver waits below.
            let _ = sender.send(result);
        }));
        match &self.handle.steps {
            Some(steps) => {
                steps.run_dry();
                receiver.try_recv().unwrap_or(Err(LogError::Closed))
            }
            None => receiver.recv().unwrap_or(Err(LogError::Closed)),
        }
    }
}

fn queued_bytes(entries: &[LogEntry]) -> u64 {
    entries.iter().map(|entry| record_bytes(entry.body.len())).sum()
}

/// Fails the log if its thread panics. Otherwise writes or flushes would stall without an error.
fn run_or_fail(shared: &Shared, steps: &LogSteps, thread: usize) {
    if panic::catch_unwind(AssertUnwindSafe(|| threads::run(steps, thread))).is_err() {
        shared.fail(&LogError::io("keep writing to", &shared.dir, io::Error::other("a commit log thread panicked")));
    }
}

impl Handle {
    fn join(&self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        // The last handle may be dropped by a callback, on one of these threads.
        for thread in threads.into_iter().filter(|thread| thread.thread().id() != thread::current().id()) {
            if thread.join().is_err() {
                tracing::error!(dir = %self.shared.dir.display(), "commit log thread panicked");
            }
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.stop(&LogError::Closed);
        self.join();
    }
}
