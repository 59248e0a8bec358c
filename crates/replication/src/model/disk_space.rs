//! Disk space monitor. Below the low-water mark the node is read-only, so that the disk never fills up:
//!
//! ```text
//!  free bytes   ── much ──│ mark + ¼ ──│ mark ──────────│ mark / 2 ─────── 0
//!                         │  back to   │  no more       │  as a follower: no
//!                         │  writing   │  produce here  │  more entries either
//! ```
//!
//! Reads, offset commits, retention and deletions continue, because they are small or free space. A follower that
//! rejects entries and snapshots catches up later. The other replicas continue as long as they form a quorum.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use duolog_commit_log::{Disk, DiskUsage};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The writes that a node accepts, given its free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// All writes are accepted.
    #[default]
    Writable,
    /// Produce requests are rejected.
    ReadOnly,
    /// Entries and snapshots from other leaders are also rejected.
    Exhausted,
}

/// The latest disk usage of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Usage of the data directory's file system.
    pub usage: DiskUsage,
    /// The resulting state.
    pub state: DiskState,
}

/// Computes the next state, with hysteresis.
fn next_state(before: DiskState, free_bytes: u64, free_bytes_min: u64) -> DiskState {
    let back_bytes = free_bytes_min + free_bytes_min / 4;
    if free_bytes < free_bytes_min / 2 {
        DiskState::Exhausted
    } else if free_bytes < free_bytes_min || before != DiskState::Writable && free_bytes < back_bytes {
        DiskState::ReadOnly
    } else {
        DiskState::Writable
    }
}

/// Polls the disk usage.
pub(crate) struct Watcher {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) data_dir: PathBuf,
    pub(crate) free_bytes_min: u64,
}

impl Watcher {
    /// Checks the disk usage once.
    pub(crate) fn measure(&self, before: DiskState) -> std::io::Result<DiskSpace> {
        let usage = self.disk.usage(&self.data_dir)?;
        Ok(DiskSpace { usage, state: next_state(before, usage.free_bytes, self.free_bytes_min) })
    }

    pub(crate) async fn run(self, space: watch::Sender<DiskSpace>) {
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut logged, mut has_failed) = (DiskState::Writable, false);
        while !space.is_closed() {
            tick.tick().await;
            let before = space.borrow().state;
            match self.measure(before) {
                Ok(now) => {
                    // Free space that hovers around a mark is logged once, until the node accepts records again.
                    if now.state > logged || (now.state == DiskState::Writable && logged != now.state) {
                        logged = now.state;
                        self.report(now);
                    }
                    has_failed = false;
                    space.send_replace(now);
                }
                Err(_) if has_failed => {}
                Err(error) => {
                    has_failed = true;
                    tracing::error!(%error, dir = %self.data_dir.display(), "failed to check free disk space");
                }
            }
        }
    }

    fn report(&self, now: DiskSpace) {
        let (free_bytes, free_bytes_min, dir) = (now.usage.free_bytes, self.free_bytes_min, self.data_dir.display());
        match now.state {
            DiskState::Writable => tracing::info!(%dir, free_bytes, "disk space recovered: accepting records again"),
            DiskState::ReadOnly => tracing::error!(%dir, free_bytes, free_bytes_min,
                "the disk is nearly full: rejecting produce requests until space is freed (log.disk_free_bytes_min); reads continue"),
            DiskState::Exhausted => tracing::error!(%dir, free_bytes, free_bytes_min,
                "the disk is full: replication to this node is paused until space is freed (log.disk_free_bytes_min); reads continue"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_threshold_has_hysteresis() {
        use DiskState::{Exhausted, ReadOnly, Writable};
        for (before, free_bytes, after) in [
            (Writable, 1_000, Writable),
            (Writable, 999, ReadOnly),
            (ReadOnly, 1_249, ReadOnly),
            (ReadOnly, 1_250, Writable),
            (ReadOnly, 500, ReadOnly),
            (ReadOnly, 499, Exhausted),
            (Exhausted, 500, ReadOnly),
            (Exhausted, 1_249, ReadOnly),
            (Exhausted, 1_250, Writable),
            (Writable, 0, Exhausted),
        ] {
            assert_eq!(next_state(before, free_bytes, 1_000), after, "{before:?} with {free_bytes} free");
        }
    }
}
