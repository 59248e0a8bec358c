//! Disk space monitor. The free space below the low-water mark is a reserve for the work that frees space:
//!
//! ```text
//!  free bytes ──│ mark + ¼ ──│ mark ───────────│ mark / 2 ────────│ mark / 8 ───────── 0
//!               │  back to   │  no produce,    │  as a follower:  │  the reserve file
//!               │  writing   │  unfit to lead  │  only commands   │  is deleted
//! ```
//!
//! Reads, offset commits, retention and deletions continue, because they are small or free space. A deletion may follow
//! records in the log, so a full follower still accepts a limited amount of them: see [`DiskMonitor::admit`].

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_commit_log::{Disk, DiskUsage};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::blocking;
use crate::clock::until_tick;
use crate::fitness::{Fitness, UnfitReason};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A file without content in the data directory. It holds space that no other process can take.
const RESERVE_FILE: &str = "reserve";
/// What a broker group allocates when it starts: 2 MiB of log, and the files of its state.
const START_BYTES_PER_GROUP: u64 = 4 << 20;

/// The writes that a node accepts, given its free disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// All writes are accepted.
    #[default]
    Writable,
    /// Produce requests are rejected.
    ReadOnly,
    /// The node also falls behind on the records of other leaders.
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

/// The free space of the data directory's disk, and what may use it.
pub struct DiskMonitor {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    free_bytes_min: u64,
    replica_count: AtomicU64,
    fitness: Fitness,
    space: RwLock<DiskSpace>,
    /// The bytes of records that were admitted since the disk became full.
    admitted_bytes: AtomicU64,
}

impl DiskMonitor {
    /// Measures the disk, and deletes the reserve file if the start needs its space.
    pub fn open(
        disk: Arc<dyn Disk>,
        data_dir: PathBuf,
        free_bytes_min: u64,
        replica_count: u64,
        fitness: Fitness,
    ) -> io::Result<Self> {
        let space = RwLock::new(DiskSpace { usage: DiskUsage::default(), state: DiskState::Writable });
        let monitor = Self {
            disk,
            data_dir,
            free_bytes_min,
            replica_count: replica_count.into(),
            fitness,
            space,
            admitted_bytes: AtomicU64::new(0),
        };
        if monitor.measure()?.usage.free_bytes < monitor.reserve_bytes() {
            monitor.delete_reserve()?;
        }
        Ok(monitor)
    }

    /// Makes the next poll size the reserve file for the start of this many replicas.
    pub fn set_replica_count(&self, count: u64) {
        self.replica_count.store(count, Ordering::Relaxed);
    }

    /// The latest measurement.
    pub fn space(&self) -> DiskSpace {
        *self.space.read()
    }

    /// Whether the disk is too full for further log entries.
    pub fn is_full(&self) -> bool {
        self.space().state == DiskState::Exhausted
    }

    /// The bytes that can be written before the node becomes read-only.
    pub fn writable_bytes(&self) -> u64 {
        self.space().usage.free_bytes.saturating_sub(self.free_bytes_min)
    }

    /// Whether the log may grow for a replica that is far behind. The margin gives the cleaner time to free it again.
    pub fn has_room_for_receivers(&self) -> bool {
        self.writable_bytes() > self.free_bytes_min.max(self.space().usage.total_bytes / 20)
    }

    /// The free bytes at this moment.
    pub fn free_bytes_now(&self) -> io::Result<u64> {
        Ok(self.disk.usage(&self.data_dir)?.free_bytes)
    }

    /// Whether this node may store `bytes` of records from another one. On a full disk, they count toward an allowance: their sum
    /// stays within half of the space that is left.
    pub fn admit(&self, bytes: u64) -> bool {
        let DiskSpace { usage, state } = self.space();
        let add = |admitted: u64| Some(admitted + bytes).filter(|sum| *sum <= usage.free_bytes / 2);
        state != DiskState::Exhausted
            || self.admitted_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// The size of the largest copy from another node that [`DiskMonitor::admit`] would accept to its end.
    pub fn room_bytes(&self) -> u64 {
        let free_bytes = self.space().usage.free_bytes;
        let when_full = free_bytes.min(self.free_bytes_min / 2);
        // The solution of `admitted + room = (when_full - room) / 2`.
        free_bytes - when_full + when_full.saturating_sub(2 * self.admitted_bytes.load(Ordering::Relaxed)) / 3
    }

    /// Runs until shutdown.
    pub async fn run(self: Arc<Self>) {
        let mut reserved_bytes = None;
        let mut is_full_logged = false;
        let mut has_failed = false;
        loop {
            let polled = self.poll(&mut reserved_bytes).await;
            let DiskSpace { usage: DiskUsage { free_bytes, .. }, state } = self.space();
            let dir = self.data_dir.display();
            if let Err(error) = &polled
                && !has_failed
            {
                tracing::error!(%error, %dir, "failed to check or reserve free disk space");
            }
            has_failed = polled.is_err();
            // Free space that hovers around half of the mark is logged once, until the node accepts records again.
            is_full_logged &= state != DiskState::Writable;
            if state == DiskState::Exhausted && !std::mem::replace(&mut is_full_logged, true) {
                tracing::error!(%dir, free_bytes, "the disk is full: this node falls behind on records until space is freed");
            }
            tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
        }
    }

    /// Measures the disk, and creates or deletes the reserve file. `reserved_bytes` is `None` until it has done either.
    async fn poll(self: &Arc<Self>, reserved_bytes: &mut Option<u64>) -> io::Result<()> {
        let free_bytes = self.measure()?.usage.free_bytes;
        let reserve_bytes = self.reserve_bytes();
        let is_ample = reserve_bytes > 0 && free_bytes.saturating_sub(2 * reserve_bytes) >= self.free_bytes_min;
        let wanted_bytes = if is_ample { reserve_bytes } else { 0 };
        if (is_ample || free_bytes < reserve_bytes) && *reserved_bytes != Some(wanted_bytes) {
            let monitor = self.clone();
            blocking(move || if is_ample { monitor.create_reserve() } else { monitor.delete_reserve() }).await?;
            *reserved_bytes = Some(wanted_bytes);
        }
        Ok(())
    }

    fn measure(&self) -> io::Result<DiskSpace> {
        let usage = self.disk.usage(&self.data_dir)?;
        let now = DiskSpace { usage, state: next_state(self.space().state, usage.free_bytes, self.free_bytes_min) };
        if now.state == DiskState::Writable {
            self.fitness.clear(UnfitReason::Disk);
        } else {
            let description = format!(
                "the disk is nearly full ({} MiB are free, log.disk_free_bytes_min is {} MiB); delete records or add space, until 125 % of that is free",
                usage.free_bytes >> 20,
                self.free_bytes_min >> 20
            );
            self.fitness.set(UnfitReason::Disk, description);
        }
        if now.state != DiskState::Exhausted {
            self.admitted_bytes.store(0, Ordering::Relaxed);
        }
        *self.space.write() = now;
        Ok(now)
    }

    fn reserve_bytes(&self) -> u64 {
        (START_BYTES_PER_GROUP * self.replica_count.load(Ordering::Relaxed))
            .clamp(self.free_bytes_min / 8, self.free_bytes_min / 4)
    }

    /// The file is not flushed, because every start creates it again.
    fn create_reserve(&self) -> io::Result<()> {
        self.disk.create(&self.data_dir.join(RESERVE_FILE))?.allocate(0, self.reserve_bytes())
    }

    fn delete_reserve(&self) -> io::Result<()> {
        match self.disk.remove(&self.data_dir.join(RESERVE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            removed => removed?,
        }
        tracing::warn!(
            freed_bytes = self.reserve_bytes(),
            "deleted the reserve file, because the disk has no space left"
        );
        // Some file systems reuse the space only after their journal has the deletion.
        self.disk.sync_dir(&self.data_dir)?;
        self.measure().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use duolog_commit_log::SimDisk;

    use super::*;

    fn open(disk: &SimDisk) -> Arc<DiskMonitor> {
        Arc::new(DiskMonitor::open(Arc::new(disk.process()), "/data".into(), 1_600, 1, Fitness::default()).unwrap())
    }

    fn leave_free(disk: &SimDisk, bytes: u64) {
        disk.set_space_bytes_max(Some(disk.used_bytes() + bytes));
    }

    #[tokio::test]
    async fn reserve_file_is_deleted_last_and_returns_with_the_space() {
        let disk = SimDisk::new();
        let monitor = open(&disk);
        let mut reserved_bytes = None;
        for (free_bytes, reserved, is_fit) in [
            (2_400, 400, true),
            (400, 400, false),
            (399, 0, false),
            (1_999, 0, false),
            (2_399, 0, true),
            (2_400, 400, true),
        ] {
            leave_free(&disk, free_bytes);
            monitor.poll(&mut reserved_bytes).await.unwrap();
            assert_eq!((disk.used_bytes(), monitor.fitness.is_fit()), (reserved, is_fit), "{free_bytes} free");
        }
        leave_free(&disk, 0);
        assert_eq!(open(&disk).space().usage.free_bytes, 400, "a start deletes it too");
    }

    #[test]
    fn reserve_covers_the_start_of_every_broker_group() {
        for (mark_mib, groups, reserve_mib) in
            [(1_024, 4, 128), (1_024, 64, 256), (256, 4, 32), (256, 12, 48), (0, 4, 0)]
        {
            let disk = Arc::new(SimDisk::new().process());
            let monitor = DiskMonitor::open(disk, "/data".into(), mark_mib << 20, groups, Fitness::default()).unwrap();
            assert_eq!(monitor.reserve_bytes(), reserve_mib << 20);
        }
    }

    #[test]
    fn announced_room_is_admitted_and_most_of_the_reserve_stays_free() {
        for (free_bytes, left_bytes) in [(3_000, 533), (600, 400), (0, 0)] {
            let disk = SimDisk::new();
            leave_free(&disk, free_bytes);
            let monitor = open(&disk);
            let room_bytes = monitor.room_bytes();
            let mut stored = 0;
            while monitor.admit(1) {
                stored += 1;
                leave_free(&disk, free_bytes - stored);
                monitor.measure().unwrap();
            }
            assert!(stored >= room_bytes, "{stored} of {room_bytes}");
            assert_eq!((free_bytes - stored, monitor.room_bytes()), (left_bytes, 0));
        }
    }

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
