//! The scrubber: verifies sealed and cold log files within a period, and repairs corruption from another replica.
//!
//! ```text
//!  periodic scans of the files ───────────────┐                    ┌─▶ a peer has the entry: CommitLog::repair, in place
//!  a reader finds a corrupt or missing batch ─┴─▶ suspect ─▶ check ┴─▶ otherwise the cleaner rewrites the file by batch
//! ```
//!
//! A disk read error is treated like any other corruption. An entry that no node can provide is logged once and retried
//! with backoff (see `storage/repair_queue.rs`). The pass and other repairs continue.
//!
//! The node keeps serving. A consumer that reads a corrupt entry gets an error and retries. Raft's reader waits for the
//! repair, because a read error is fatal to openraft.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_commit_log::{CommitLog, LogError, Repair, SegmentInfo, SegmentRole};
use duolog_node::blocking;
use duolog_scheduler::Work;
use duolog_types::{BrokerGroupId, LogIndex};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use crate::group::repair_source::Peers;
use crate::maintenance::cleaner;
use crate::storage::repair_queue::Repairs;
use crate::storage::scrub::{Scrub, Suspect};
use crate::storage::scrub_schedule::{ScrubPass, ScrubPosition, ScrubSchedule, ScrubTarget};
use crate::storage::snapshot::SnapshotSource;
use crate::storage::state_dir::StateDir;
use crate::transport::codec;

/// Limits of one verification step.
const CHUNK_BYTES: u64 = 256 << 10;
const CHUNK_ENTRIES: usize = 256;

/// Time between two attempts to repair an entry that no reader needs.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum concurrent searches on other nodes.
const SEARCHES_MAX: usize = 4;

/// The scrubber of a broker group's replica.
pub(crate) struct Scrubber {
    group: BrokerGroupId,
    log: CommitLog,
    cell: Arc<StateDir>,
    peers: Arc<Peers>,
    scrub: Arc<Scrub>,
    schedule: Arc<ScrubSchedule>,
    /// Limits the checks and in-place repairs. Raft may wait for one, so a rewrite holds no permit.
    searches: Semaphore,
    /// Serializes the rewrites. Many suspects may be in one file, and the first rewrite repairs them all.
    rewriting: tokio::sync::Mutex<()>,
    /// The packs that failed their last verification.
    corrupt_packs: parking_lot::Mutex<Vec<PathBuf>>,
}

impl Scrubber {
    pub(crate) fn new(
        group: BrokerGroupId,
        cell: Arc<StateDir>,
        peers: Arc<Peers>,
        scrub: Arc<Scrub>,
        schedule: Arc<ScrubSchedule>,
    ) -> Self {
        let searches = Semaphore::new(SEARCHES_MAX);
        let (rewriting, corrupt_packs) = Default::default();
        Self { group, log: cell.log(), cell, peers, scrub, schedule, searches, rewriting, corrupt_packs }
    }

    /// Runs for the lifetime of the group. Must start before the Raft core is built, which reads the log.
    pub(crate) async fn run(self) {
        let Some(suspects) = self.scrub.queue.lock().take() else { return };
        tokio::join!(self.verify_all(), self.repair_all(suspects), self.retry_corrupt());
    }

    /// Forgets the corrupt entries that have been deleted since, and retries the first remaining one. A retry may copy a
    /// whole file.
    async fn retry_corrupt(&self) {
        loop {
            sleep(RETRY_INTERVAL).await;
            let corrupt: Vec<LogIndex> = self.scrub.corrupt.lock().keys().copied().collect();
            for index in corrupt {
                if self.check(index).await.is_some() {
                    self.scrub.suspect(index);
                    break;
                }
                self.scrub.corrupt.lock().remove(&index);
            }
        }
    }

    /// Verifies all sealed files, pass after pass.
    async fn verify_all(&self) {
        let Some(mut pass) = self.schedule.resume(ScrubTarget::Log, self.log.clone()).await else { return };
        loop {
            let mut next = LogIndex(pass.begin().await.index);
            // Later files belong to the next pass.
            let end = self.log.segments().iter().map(|file| file.range.end).max().unwrap_or(next);
            while next < end
                && let Some(first) = self.log.next_file(next)
            {
                // Files may overlap. Each is verified when the position passes its end.
                let mut files = self.log.files_in(next..first.range.end);
                files.retain(|file| file.range.end <= first.range.end);
                for file in files {
                    match file.role {
                        SegmentRole::Sealed | SegmentRole::Archive => {
                            self.verify_file(file.range.start.0..file.range.end.0, &mut pass).await;
                        }
                        SegmentRole::Pack => self.scrub_pack(file, &mut pass).await,
                        SegmentRole::Active => {}
                    }
                }
                next = first.range.end;
                pass.advance(ScrubPosition { index: next.0, key: Vec::new() }).await;
            }
            pass.finish().await;
        }
    }

    /// The files whose range contains `index`.
    fn files_at(&self, index: LogIndex) -> Vec<SegmentInfo> {
        self.log.files_in(index..LogIndex(index.0 + 1))
    }

    /// Whether a segment or an archive should have the whole entry.
    fn has_entry_file(&self, index: LogIndex) -> bool {
        self.files_at(index).iter().any(|file| file.role != SegmentRole::Pack)
    }

    /// Verifies the entries of a file, and queues corrupt ones for repair.
    async fn verify_file(&self, mut range: Range<u64>, pass: &mut ScrubPass<'_>) {
        while !range.is_empty() {
            let log = self.log.clone();
            let from = range.clone();
            let step = self.schedule.scheduler.step(pass.work(), blocking(move || verify(&log, &from)));
            let (bytes, next, corrupt) = match step.await {
                Ok(Some(verified)) => verified,
                // The cleaner has replaced the file.
                Ok(None) if !self.has_entry_file(LogIndex(range.start)) => return,
                // The file has lost entries. Only the state can tell whether they are needed.
                Ok(None) => {
                    let unreadable = self.find_unreadable(LogIndex(range.start)..LogIndex(range.end)).await;
                    return unreadable.into_iter().for_each(|(index, _)| self.scrub.suspect(index));
                }
                Err(error) => {
                    let broker_group = self.group;
                    tracing::warn!(%broker_group, %error, "failed to verify a log file; skipping it");
                    return;
                }
            };
            self.scrub.counts.verified_bytes.fetch_add(bytes, Ordering::Relaxed);
            if let Some(index) = corrupt {
                self.scrub.suspect(index);
            }
            range.start = next;
            // The size of a corrupt entry is unknown.
            pass.pace(if corrupt.is_some() { CHUNK_BYTES } else { bytes }).await;
        }
    }

    /// Verifies a pack. The repair verifies it again, because the cleaner may have replaced it.
    async fn scrub_pack(&self, pack: SegmentInfo, pass: &mut ScrubPass<'_>) {
        if self.verify_pack(&pack, Some(pass)).await.is_err() {
            self.corrupt_packs.lock().push(pack.path);
            self.scrub.suspect(pack.range.start);
        }
    }

    /// Without a pass, it verifies for a repair and does not pause.
    async fn verify_pack(&self, pack: &SegmentInfo, mut pass: Option<&mut ScrubPass<'_>>) -> io::Result<()> {
        let work = pass.as_ref().map_or(Work::UrgentScrubbing, |pass| pass.work());
        let scheduler = &self.schedule.scheduler;
        let log = self.log.clone();
        let path = pack.path.clone();
        let mut scan = scheduler.step(work, blocking(move || log.scan_pack(&path).map_err(io::Error::other))).await?;
        // A scan may take hours, and its handle would keep the space of a deleted pack.
        while self.files_at(pack.range.start).contains(pack) {
            let verified;
            (verified, scan) = scheduler.step(work, blocking(move || Ok((scan.next(), scan)))).await?;
            let Some(bytes) = verified.transpose().map_err(io::Error::other)? else { break };
            if let Some(pass) = &mut pass {
                self.scrub.counts.verified_bytes.fetch_add(bytes, Ordering::Relaxed);
                pass.pace(bytes).await;
            }
        }
        Ok(())
    }

    /// Repairs suspected entries. Searches run concurrently, because one may wait for an unreachable node.
    async fn repair_all(&self, mut suspects: mpsc::UnboundedReceiver<Suspect>) {
        let mut repairs = Repairs::default();
        let mut searches: FuturesUnordered<BoxFuture<'_, (LogIndex, bool)>> = FuturesUnordered::new();
        loop {
            let due = repairs.next_due();
            let (index, waiter) = tokio::select! {
                biased;
                Some((index, is_intact)) = searches.next(), if !searches.is_empty() => {
                    repairs.ended(index, is_intact, Instant::now());
                    continue;
                }
                suspect = suspects.recv() => match suspect {
                    Some(suspect) => suspect,
                    None => return,
                },
                index = backoff_elapsed(due) => (index, None),
            };
            if repairs.suspect(index, waiter, Instant::now()) {
                searches.push(
                    self.repair(index, repairs.has_failed(index)).map(move |is_intact| (index, is_intact)).boxed(),
                );
            }
        }
    }

    /// Describes what is corrupt or missing at `index`: the entry, one of its live batches, or the pack that holds them.
    async fn check(&self, index: LogIndex) -> Option<String> {
        let mut packs = self.log.segments();
        self.corrupt_packs.lock().retain(|path| packs.iter().any(|pack| pack.path == *path));
        packs.retain(|pack| pack.range.contains(&index) && self.corrupt_packs.lock().contains(&pack.path));
        for pack in packs {
            if let Err(error) = self.verify_pack(&pack, None).await {
                return Some(error.to_string());
            }
            self.corrupt_packs.lock().retain(|path| *path != pack.path);
        }
        let log = self.log.clone();
        match blocking(move || log.verify_stored(index).map_err(io::Error::other)).await {
            Ok(Some(_)) => return None,
            Ok(None) => {}
            Err(error) => return Some(error.to_string()),
        }
        self.find_unreadable(index..LogIndex(index.0 + 1)).await.map(|(_, reason)| reason)
    }

    async fn find_unreadable(&self, range: Range<LogIndex>) -> Option<(LogIndex, String)> {
        // An unreadable state is reported by its own scrubber.
        self.peers.local()?.maintenance.live_batches(Work::UrgentCleaning).find_unreadable(range).await.ok()?
    }

    /// Checks a suspect and repairs it. Returns whether it is now intact or deleted. Logs only the first failure.
    async fn repair(&self, index: LogIndex, has_failed: bool) -> bool {
        let permit = self.searches.acquire().await;
        let Some(corruption) = self.check(index).await else {
            self.scrub.corrupt.lock().remove(&index);
            return true;
        };
        self.scrub.corrupt.lock().insert(index, corruption.clone());
        let broker_group = self.group;
        let log_index = index;
        if !has_failed {
            self.scrub.counts.corrupt.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%broker_group, %log_index, corruption, "found a corrupt log entry");
        }
        let in_place = self.repair_in_place(index).await;
        drop(permit);
        let repaired = match in_place {
            Ok(true) => Ok(()),
            Ok(false) => self.rewrite(index).await,
            Err(error) => Err(error),
        };
        match &repaired {
            Ok(()) => {
                self.scrub.corrupt.lock().remove(&index);
                self.scrub.counts.repaired.fetch_add(1, Ordering::Relaxed);
                tracing::info!(%broker_group, %log_index, "repaired a corrupt log entry");
            }
            Err(error) if !has_failed => tracing::error!(
                %broker_group, %log_index, corruption, %error,
                "failed to repair a corrupt log entry, which is not served. If the other replicas are intact, restart this node \
                 with an empty data directory"
            ),
            Err(_) => {}
        }
        repaired.is_ok()
    }

    /// Overwrites the entry with a peer's copy. Applied entries are identical on all replicas. Returns `false` if the file must be
    /// rewritten instead.
    async fn repair_in_place(&self, index: LogIndex) -> io::Result<bool> {
        if !self.has_entry_file(index) {
            return Ok(false);
        }
        // A rewrite purges the entry, so one that Raft may read is worth waiting for.
        let mut may_rewrite = self.log.purged().is_some_and(|(_, purged)| index <= purged);
        let mut responses = self.peers.entry(index);
        while let Some((node, response)) = responses.next().await {
            may_rewrite |= response.deleted;
            let Some(Ok(entry)) = response.entry.map(codec::log_entry_from_wire) else { continue };
            tracing::debug!(broker_group = %self.group, log_index = %index, from = %node, "fetched a log entry");
            let log = self.log.clone();
            match blocking(move || log.repair(&entry).map_err(io::Error::other)).await {
                Err(_) if may_rewrite => break,
                repair => return Ok(repair? == Repair::Repaired),
            }
        }
        if !may_rewrite {
            return Err(io::Error::other("no reachable node has it"));
        }
        if self.cell.applied().borrow().is_some_and(|applied| index.0 <= applied.index) {
            return Ok(false);
        }
        // Apply needs the whole entry. The node exits when it cannot read it.
        let cell = self.cell.clone();
        blocking(move || cell.require_copy()).await?;
        Err(io::Error::other(
            "it is not applied here and the other nodes have cleaned it; the next start copies their state",
        ))
    }

    async fn rewrite(&self, index: LogIndex) -> io::Result<()> {
        let _rewriting = self.rewriting.lock().await;
        if self.check(index).await.is_none() {
            return Ok(());
        }
        let group = self.peers.local().ok_or_else(|| io::Error::other("the replica is not running"))?;
        cleaner::repair(&group, index).await
    }
}

/// Resolves when the backoff of an awaited entry ends.
async fn backoff_elapsed(due: Option<(Instant, LogIndex)>) -> LogIndex {
    match due {
        Some((at, index)) => {
            sleep_until(at).await;
            index
        }
        None => std::future::pending().await,
    }
}

/// Returns the bytes verified, the next index and the corrupt entry, if any. `None` if no file has one of the entries.
fn verify(log: &CommitLog, range: &Range<u64>) -> io::Result<Option<(u64, u64, Option<LogIndex>)>> {
    let mut bytes = 0;
    for index in range.clone().take(CHUNK_ENTRIES) {
        match log.verify_stored(LogIndex(index)) {
            Ok(Some(found)) => bytes += found,
            Ok(None) => return Ok(None),
            Err(LogError::Corrupt { .. }) => return Ok(Some((bytes, index + 1, Some(LogIndex(index))))),
            Err(error) => return Err(io::Error::other(error)),
        }
        if bytes >= CHUNK_BYTES {
            return Ok(Some((bytes, index + 1, None)));
        }
    }
    Ok(Some((bytes, range.end.min(range.start + CHUNK_ENTRIES as u64), None)))
}
