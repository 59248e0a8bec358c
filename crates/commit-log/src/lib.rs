//! The commit log of one broker group: segments, append, group-commit flush, recovery.
//!
//! It stores Raft entries with opaque bodies, and does not depend on openraft, Kafka or record batches. Votes, appends,
//! truncations and the purge mark go through one ordered queue to a *writer* thread. A *flusher* thread makes them
//! durable, with one fdatasync for everything written before it started.
//!
//! Invariant: `flushed <= written <= last`, in write order. An entry is reported flushed only once it would survive a
//! power loss. [`CommitLog::open`] recovers everything that was reported flushed, or fails.
//!
//! Sealed segments below the purge mark can leave the chain and be replaced by packs of their live batches (`cold.rs`).
//!
//! Deliberately absent: recycled segments, the scrubber, the choice of what to clean, the batch table. A log does not
//! lock its directory: the caller must open it only once.

#![warn(missing_docs)]

mod activity;
mod cold;
mod disk;
mod entry;
mod error;
mod files;
mod loaded;
mod log;
mod recovery;
mod report;
mod table;
mod tail;
mod write;

pub use activity::Activity;
#[cfg(feature = "test-util")]
pub use disk::SimDisk;
pub use disk::{Disk, DiskFile, DiskHook, DiskUsage, HookedDisk, PinnedPages, RealDisk};
pub use entry::{BODY_BYTES_MAX, Caching, LogEntry, LogId, VOTE_BYTES_MAX};
pub use error::LogError;
pub use files::pack::{PackRange, PackScan, PackSize, PackWriter, WrittenPack};
pub use files::segment::BatchRead;
pub use log::CommitLog;
pub use log::repair::Repair;
pub use recovery::inspect::{FileReport, Finding, inspect};
pub use recovery::missing::{Hole, Resume, find_holes, has_segments};
pub use recovery::salvage::salvage;
pub use report::{ChainGap, Recovered, SegmentInfo, SegmentRole, TornTail};
pub use write::options::{LogDriver, LogObserver, LogOptions};
pub use write::shared::FlushCallback;
pub use write::steps::{LogSteps, Step};
