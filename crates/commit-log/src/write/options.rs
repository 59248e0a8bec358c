//! The options and the observer of a log.

use std::fmt;
use std::sync::Arc;

use duolog_types::{LogIndex, Term};

use crate::error::LogError;
use crate::write::steps::LogSteps;

/// Settings of one commit log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// A segment that would exceed this size is sealed, and a new one starts. Default 256 MiB.
    pub segment_size_bytes: u64,
    /// The record limit of a segment. The record positions of the newest segments stay in memory, and startup scans the
    /// last segment. Default 1,048,576.
    pub segment_records_max: u64,
    /// This many unflushed bytes trigger a flush. Default 8 MiB.
    pub flush_bytes: u64,
    /// Upper limit of any flush deadline, in milliseconds: a quarter of the election timeout. Default 60.
    pub flush_delay_ms_max: u32,
    /// This many appends waiting for a flush trigger one. Default 32.
    pub pending_appends_max: usize,
    /// The writer waits for a flush while more bytes than this are unflushed. This bounds how much recovery rewrites.
    /// Default 256 MiB.
    pub unflushed_bytes_max: u64,
    /// Size of the cache of the newest entries, in bytes of bodies and headers. Unwritten entries stay cached beyond
    /// it. Default 16 MiB.
    pub tail_cache_bytes: usize,
    /// After this idle time with everything flushed, a mark record stores the flushed position. Default 10.
    pub idle_mark_after_ms: u64,
    /// An append blocks while more bytes than this are queued for the writer. Default 32 MiB.
    pub queue_bytes_max: u64,
    /// The largest preallocation step. Default 64 MiB.
    pub allocation_step_bytes: u64,
    /// How the writer and the flusher run. Default: threads.
    pub driver: LogDriver,
}

/// How the writer and the flusher of a log run.
#[derive(Clone, Default)]
pub enum LogDriver {
    /// Two threads, of which either writes or flushes.
    #[default]
    Threads,
    /// The callback receives the steps when the log opens, and drives them. For simulations, which allow no
    /// free-running threads. An append then never blocks on a full queue.
    Steps(Arc<dyn Fn(LogSteps) + Send + Sync>),
}

impl LogDriver {
    pub(crate) fn is_stepped(&self) -> bool {
        matches!(self, Self::Steps(_))
    }
}

impl fmt::Debug for LogDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_stepped() { "Steps" } else { "Threads" })
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_size_bytes: 256 << 20,
            segment_records_max: 1 << 20,
            flush_bytes: 8 << 20,
            flush_delay_ms_max: 60,
            pending_appends_max: 32,
            unflushed_bytes_max: 256 << 20,
            tail_cache_bytes: 16 << 20,
            idle_mark_after_ms: 10,
            queue_bytes_max: 32 << 20,
            allocation_step_bytes: 64 << 20,
            driver: LogDriver::Threads,
        }
    }
}

/// Observes the log's progress, in order, on the log's threads. Must not block or wait for the log.
pub trait LogObserver: Send + Sync + 'static {
    /// Entries up to `index` are in the file and survive a process crash.
    fn written(&self, term: Term, index: LogIndex);

    /// Entries up to `index` are on disk. Not called for entries that were truncated during the flush.
    fn flushed(&self, term: Term, index: LogIndex);

    /// A write or a flush failed, which is fatal. Called once.
    fn failed(&self, error: &LogError);
}
