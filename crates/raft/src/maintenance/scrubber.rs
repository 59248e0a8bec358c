//! The scrubber: verifies sealed and cold log files at a limited rate, and repairs corruption from another replica.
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
use crate::storage::snapshot::SnapshotSource;
use crate::storage::state_dir::StateDir;
use crate::transport::codec;
use crate::util::blocking::blocking;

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
    /// Limits the checks and in-place repairs. Raft may wait for one, so a rewrite holds no permit.
    searches: Semaphore,
    /// Serializes the rewrites. Many suspects may be in one file, and the first rewrite repairs them all.
    rewriting: tokio::sync::Mutex<()>,
    /// The packs that failed their last verification.
    corrupt_packs: parking_lot::Mutex<Vec<PathBuf>>,
}

impl Scrubber {
    pub(crate) fn new(group: BrokerGroupId, cell: Arc<StateDir>, peers: Arc<Peers>, scrub: Arc<Scrub>) -> Self {
        let (searches, (rewriting, corrupt_packs)) = (Semaphore::new(SEARCHES_MAX), Default::default());
        Self { group, log: cell.log(), cell, peers, scrub, searches, rewriting, corrupt_packs }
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

    /// Periodically verifies all sealed files.
    async fn verify_all(&self) {
        let options = self.scrub.options();
        if options.bytes_per_second == 0 {
            return;
        }
        sleep(options.first_pass()).await;
        loop {
            for file in self.log.segments() {
                match file.role {
                    SegmentRole::Sealed | SegmentRole::Archive => {
                        self.verify_file(file.range.start.0..file.range.end.0).await
                    }
                    SegmentRole::Pack => self.scrub_pack(file).await,
                    SegmentRole::Active => {}
                }
            }
            sleep(options.interval()).await;
        }
    }

    /// Verifies the entries of a file at the configured rate, and queues corrupt ones for repair.
    async fn verify_file(&self, mut range: Range<u64>) {
        while !range.is_empty() {
            let (log, from) = (self.log.clone(), range.clone());
            let (bytes, next, corrupt) = match blocking(move || verify(&log, &from)).await {
                Ok(Some(verified)) => verified,
                // The file was cleaned or has lost entries. Only the state can tell which.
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
            self.scrub.pace(if corrupt.is_some() { CHUNK_BYTES } else { bytes }).await;
        }
    }

    /// Verifies a pack at the configured rate. The repair verifies it again, because the cleaner may have replaced it.
    async fn scrub_pack(&self, pack: SegmentInfo) {
        if self.verify_pack(pack.path.clone(), true).await.is_err() {
            self.corrupt_packs.lock().push(pack.path);
            self.scrub.suspect(pack.range.start);
        }
    }

    async fn verify_pack(&self, path: PathBuf, is_paced: bool) -> io::Result<()> {
        let log = self.log.clone();
        let mut scan = blocking(move || log.scan_pack(&path).map_err(io::Error::other)).await?;
        loop {
            let verified;
            (verified, scan) = blocking(move || Ok((scan.next(), scan))).await?;
            let Some(bytes) = verified.transpose().map_err(io::Error::other)? else { return Ok(()) };
            if is_paced {
                self.scrub.counts.verified_bytes.fetch_add(bytes, Ordering::Relaxed);
                self.scrub.pace(bytes).await;
            }
        }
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
            if let Err(error) = self.verify_pack(pack.path.clone(), false).await {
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
        self.peers.local()?.live_batches().find_unreadable(range).await.ok()?
    }

    /// Checks a suspect and repairs it. Returns whether it is now intact or deleted. Logs only the first failure.
    async fn repair(&self, index: LogIndex, has_failed: bool) -> bool {
        let permit = self.searches.acquire().await;
        let Some(corruption) = self.check(index).await else {
            self.scrub.corrupt.lock().remove(&index);
            return true;
        };
        self.scrub.corrupt.lock().insert(index, corruption.clone());
        let (broker_group, log_index) = (self.group, index);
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
        let mut holders = self.log.segments();
        holders.retain(|file| file.range.contains(&index) && file.role != SegmentRole::Pack);
        if holders.is_empty() {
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
