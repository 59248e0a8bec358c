//! The state shared by the handle, the writer and the flusher.
//!
//! ```text
//!  append ─▶ front (queue, tail cache) ─▶ writer: one pwritev ─▶ table, flush state ─▶ written
//!                                                                     │
//!                                          flusher: fdatasync ◀───────┘ ─▶ flushed, callbacks
//! ```
//!
//! Locks are taken in the order front, table, flush; none is held across IO or a call to the observer (a sidecar that
//! `term_of` reads under `front` is the exception: truncations are rare).

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use duolog_types::{LatencyHistogram, LogIndex};
use parking_lot::{Condvar, Mutex, RwLock};

use crate::cold::ColdFiles;
use crate::disk::{Disk, DiskFile};
use crate::entry::{Caching, LogEntry, LogId};
use crate::error::LogError;
use crate::files::format::Extent;
use crate::files::index_file::SegmentSummary;
use crate::files::segment::{Rows, Segment};
use crate::table::SegmentTable;
use crate::tail::Tail;
use crate::write::options::{LogObserver, LogOptions};
use crate::write::threads::Changes;
use crate::write::zeros::FlushSize;

/// Called once, when the data is flushed or the flush has failed.
pub type FlushCallback = Box<dyn FnOnce(Result<(), LogError>) + Send>;

pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: LogOptions,
    pub(crate) observer: Arc<dyn LogObserver>,
    pub(crate) front: Mutex<Front>,
    /// Idle threads wait here.
    pub(crate) changes: Changes,
    /// Appends wait here for the queue to shrink.
    pub(crate) room: Condvar,
    pub(crate) table: RwLock<SegmentTable>,
    pub(crate) cold: RwLock<ColdFiles>,
    /// Held while cold files are renamed or deleted.
    pub(crate) naming: Mutex<()>,
    pub(crate) flush: Mutex<FlushState>,
    /// The durations of the successful flushes.
    pub(crate) flush_latency: LatencyHistogram,
    /// In a log without threads, called on every change that would wake a thread.
    pub(crate) on_change: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// The callers' view of the log, which is ahead of the file.
pub(crate) struct Front {
    pub(crate) queue: VecDeque<Queued>,
    pub(crate) queue_bytes: u64,
    /// The size of the entries that were appended since the log was opened.
    pub(crate) appended_bytes: u64,
    pub(crate) tail: Tail,
    /// The start indexes of queued truncations. From there on, the table still shows the removed entries.
    pub(crate) truncations: VecDeque<LogIndex>,
    /// The last entry, or the purge mark if no entry is above it.
    pub(crate) last: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) vote: Option<Bytes>,
    pub(crate) space: Space,
    pub(crate) phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    Enough,
    /// Preallocation failed. Queued commands still fit, but new entries are rejected.
    Full,
    /// Full, and an append was rejected since. The writer retries the allocation.
    Requested,
}

#[derive(Debug, Clone)]
pub(crate) enum Phase {
    Open,
    /// `close` was called; new commands are rejected.
    Closing,
    /// The threads exit as soon as they see this.
    Stopped(LogError),
}

pub(crate) struct Queued {
    pub(crate) command: Command,
    /// Bytes on disk.
    pub(crate) bytes: u64,
    pub(crate) urgency: FlushDeadline,
    pub(crate) on_flushed: Option<FlushCallback>,
}

/// The flush deadline of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushDeadline {
    Now,
    Until(Instant),
}

pub(crate) enum Command {
    /// With the tail cache's ticket of the last entry.
    Append {
        entries: Vec<LogEntry>,
        ticket: u64,
        caching: Caching,
    },
    Vote(Bytes),
    /// Removes entries from here on; `kept` is the last one left.
    Truncate {
        from: LogIndex,
        kept: Option<LogId>,
    },
    Purge(LogId),
    /// Seals the active segment if it holds an entry.
    Seal,
    /// Records the flushed position.
    Mark,
    /// Writes nothing; flushes the preceding commands.
    Barrier,
    Close,
}

/// The written and the flushed extent of the log.
pub(crate) struct FlushState {
    pub(crate) active: Arc<dyn DiskFile>,
    pub(crate) active_path: PathBuf,
    /// Sealed segments that are not flushed yet, oldest first.
    pub(crate) sealed: Vec<SealedSegment>,
    /// A file was created whose name is not durable yet.
    pub(crate) dir_changed: bool,
    pub(crate) written: Extent,
    pub(crate) written_last: Option<LogId>,
    pub(crate) flushed: Extent,
    pub(crate) flushed_last: Option<LogId>,
    pub(crate) unflushed_bytes: u64,
    pub(crate) flush_size: FlushSize,
    pub(crate) urgency: Option<FlushDeadline>,
    pub(crate) waiting: Vec<FlushCallback>,
    pub(crate) in_flight: InFlight,
    /// The result of a flush is being reported. The next flush waits, so that results are reported in order.
    pub(crate) is_reporting: bool,
    pub(crate) stopped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InFlight {
    Idle,
    /// A flush is in flight. `cut` is the lowest last entry that a truncation left meanwhile.
    Flushing {
        cut: Option<Option<LogId>>,
        bytes: u64,
    },
}

/// A sealed segment with the contents of its sidecar.
pub(crate) struct SealedSegment {
    pub(crate) segment: Arc<Segment>,
    pub(crate) file: Arc<dyn DiskFile>,
    /// `None` means no sidecar: the segment is scanned at each start.
    pub(crate) index: Option<(SegmentSummary, Rows)>,
}

impl FlushDeadline {
    pub(crate) fn earliest(self, other: Option<Self>) -> Self {
        match (self, other) {
            (Self::Now, _) | (_, Some(Self::Now)) => Self::Now,
            (Self::Until(a), Some(Self::Until(b))) => Self::Until(a.min(b)),
            (Self::Until(a), None) => Self::Until(a),
        }
    }
}

/// The lesser of two ends of the log; `None` is the empty log.
pub(crate) fn lesser(a: Option<LogId>, b: Option<LogId>) -> Option<LogId> {
    if a.map(|(_, index)| index) <= b.map(|(_, index)| index) { a } else { b }
}

impl Front {
    pub(crate) fn check_open(&self) -> Result<(), LogError> {
        match &self.phase {
            Phase::Open => Ok(()),
            Phase::Closing => Err(LogError::Closed),
            Phase::Stopped(error) => Err(error.clone()),
        }
    }

    /// Whether the queue takes this many more bytes. It always does in a log without threads, which cannot wait.
    pub(crate) fn has_room(&self, bytes: u64, options: &LogOptions) -> bool {
        self.queue.is_empty() || self.queue_bytes + bytes <= options.queue_bytes_max || options.driver.is_stepped()
    }

    /// The index that the next entry must have.
    pub(crate) fn next_index(&self) -> LogIndex {
        LogIndex(self.last.map_or(0, |(_, index)| index.0 + 1))
    }
}

impl FlushState {
    pub(crate) fn is_clean(&self) -> bool {
        self.unflushed_bytes == 0
            && self.waiting.is_empty()
            && self.urgency.is_none()
            && self.sealed.is_empty()
            && self.in_flight == InFlight::Idle
    }
}

impl Shared {
    /// Tells the driver of the steps that there is work. It looks for more work after each step by itself.
    pub(crate) fn wake(&self) {
        match self.on_change.get() {
            Some(wake) => wake(),
            None => self.changes.notify_one(),
        }
    }

    /// Stops both threads and passes `error` to every waiter. Only the first call has an effect.
    pub(crate) fn stop(&self, error: &LogError) -> bool {
        let queued = {
            let mut front = self.front.lock();
            if matches!(front.phase, Phase::Stopped(_)) {
                return false;
            }
            front.phase = Phase::Stopped(error.clone());
            std::mem::take(&mut front.queue)
        };
        let waiting = {
            let mut flush = self.flush.lock();
            flush.stopped = true;
            std::mem::take(&mut flush.waiting)
        };
        self.room.notify_all();
        self.changes.notify_all();
        self.wake();
        complete(waiting, &Err(error.clone()));
        complete(queued.into_iter().filter_map(|queued| queued.on_flushed), &Err(error.clone()));
        true
    }

    /// Stops the log after a failed write or flush, and notifies the observer.
    pub(crate) fn fail(&self, error: &LogError) {
        if self.stop(error) {
            tracing::error!(%error, dir = %self.dir.display(), "commit log failed");
            self.observer.failed(error);
        }
    }

    /// The error that stopped the log; `Closed` if it has not stopped.
    pub(crate) fn failure(&self) -> LogError {
        match &self.front.lock().phase {
            Phase::Stopped(error) => error.clone(),
            Phase::Open | Phase::Closing => LogError::Closed,
        }
    }
}

pub(crate) fn complete(callbacks: impl IntoIterator<Item = FlushCallback>, result: &Result<(), LogError>) {
    for callback in callbacks {
        callback(result.clone());
    }
}
