//! The scrubber: verifies sealed log files at a limited rate and repairs corrupt entries from another replica.
//!
//! ```text
//!  periodic passes: sealed segments, archives ──▶ verify each entry ─┐
//!  a reader finds a corrupt entry ───────────────────────────────────┴─▶ suspect ──▶ query the peers ──▶ CommitLog::repair
//! ```
//!
//! A disk read error is treated like any other corruption. An entry that no node can provide is logged once and retried
//! with backoff (see `storage/repair_queue.rs`). The pass and other repairs continue.
//!
//! The node keeps serving. A consumer that reads a corrupt entry gets an error and retries. Raft's reader waits for the
//! repair, because a read error is fatal to openraft.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_commit_log::{CommitLog, LogEntry, LogError, Repair, SegmentRole};
use duolog_types::{BrokerGroupId, LogIndex, NodeId};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::model::identity::Identity;
use crate::model::type_config::Member;
use crate::raft::group::{GroupRaft, members_of};
use crate::raft::repair_source::Peer;
use crate::storage::repair_queue::Repairs;
use crate::storage::scrub::{Scrub, Suspect};
use crate::transport::codec;
use crate::transport::hooks::Hooks;
use crate::util::blocking::blocking;

/// Limits of one verification step.
const CHUNK_BYTES: u64 = 256 << 10;
const CHUNK_ENTRIES: usize = 256;

/// Maximum concurrent searches on other nodes.
const SEARCHES_MAX: usize = 4;

/// The scrubber's peers: the members, or the configured nodes while the group is being opened.
pub(crate) struct Peers {
    pub(crate) configured: Vec<(NodeId, Member)>,
    pub(crate) raft: OnceLock<GroupRaft>,
}

impl Peers {
    fn without(&self, own: NodeId) -> Vec<(NodeId, Member)> {
        let peers = match self.raft.get() {
            Some(raft) => members_of(raft).into_iter().map(|view| (view.node_id, view.member)).collect(),
            None => self.configured.clone(),
        };
        peers.into_iter().filter(|(node, _)| *node != own).collect()
    }
}

/// The scrubber of a broker group's replica.
pub(crate) struct Scrubber {
    pub(crate) group: BrokerGroupId,
    pub(crate) node_id: NodeId,
    pub(crate) log: CommitLog,
    pub(crate) identity: Arc<Identity>,
    pub(crate) hooks: Hooks,
    pub(crate) peers: Arc<Peers>,
    pub(crate) scrub: Arc<Scrub>,
}

/// The result of a search for a suspected entry.
struct Search {
    index: LogIndex,
    /// The read error; `None` if the entry is intact or deleted.
    damage: Option<io::Error>,
    /// An intact copy, and the node that provided it.
    good: Option<(NodeId, LogEntry)>,
}

impl Scrubber {
    /// Runs for the lifetime of the group. Must start before the Raft core is built, which reads the log.
    pub(crate) async fn run(self) {
        let Some(suspects) = self.scrub.queue.lock().take() else { return };
        tokio::join!(self.verify_all(), self.repair_all(suspects));
    }

    /// Periodically verifies all sealed files.
    async fn verify_all(&self) {
        let options = self.scrub.options;
        if options.bytes_per_second == 0 {
            return;
        }
        sleep(options.first_pass()).await;
        loop {
            for file in sealed(&self.log) {
                self.verify_file(file).await;
            }
            sleep(options.interval()).await;
        }
    }

    /// Verifies the entries of a file at the configured rate, and queues corrupt ones for repair.
    async fn verify_file(&self, mut range: Range<u64>) {
        while !range.is_empty() {
            let (log, from) = (self.log.clone(), range.clone());
            let (bytes, next, corrupt) = match blocking(move || verify(&log, &from)).await {
                Ok(verified) => verified,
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
            let read_bytes = if corrupt.is_some() { CHUNK_BYTES } else { bytes };
            sleep(Duration::from_secs_f64(read_bytes as f64 / self.scrub.options.bytes_per_second as f64)).await;
        }
    }

    /// Repairs suspected entries. Searches run concurrently, because one may wait for an unreachable node.
    async fn repair_all(&self, mut suspects: mpsc::UnboundedReceiver<Suspect>) {
        let mut repairs = Repairs::default();
        let mut searches: FuturesUnordered<BoxFuture<'_, Search>> = FuturesUnordered::new();
        loop {
            let is_free = searches.len() < SEARCHES_MAX;
            let due = repairs.next_due();
            let (index, waiter) = tokio::select! {
                biased;
                Some(search) = searches.next(), if !searches.is_empty() => {
                    let index = search.index;
                    let is_intact = self.repair(search, repairs.has_failed(index)).await;
                    repairs.ended(index, is_intact, Instant::now());
                    continue;
                }
                suspect = suspects.recv(), if is_free => match suspect {
                    Some(suspect) => suspect,
                    None => return,
                },
                index = backoff_elapsed(due), if is_free => (index, None),
            };
            if repairs.suspect(index, waiter, Instant::now()) {
                searches.push(self.search(index, repairs.has_failed(index)).boxed());
            }
        }
    }

    /// Verifies an entry and, if it is corrupt, fetches it from the peers. Applied entries are identical on all
    /// replicas.
    async fn search(&self, index: LogIndex, has_failed: bool) -> Search {
        let log = self.log.clone();
        let verified = blocking(move || log.verify_stored(index).map_err(io::Error::other)).await;
        let Err(damage) = verified else { return Search { index, damage: None, good: None } };
        if !has_failed {
            self.scrub.counts.damaged.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(broker_group = %self.group, log_index = %index, %damage, "found a corrupt log entry");
        }
        // Query all peers at once, so that an unreachable one does not use up the waiters' timeout.
        let peers = self.peers.without(self.node_id).into_iter();
        let fetch = |(node, member)| async move { self.fetch(node, &member, index).await.map(|entry| (node, entry)) };
        let responses: FuturesUnordered<_> = peers.map(fetch).collect();
        let good = responses.filter_map(std::future::ready).next().await;
        Search { index, damage: Some(damage), good }
    }

    /// Repairs an entry with a peer's copy. Returns whether it is now intact or deleted. Logs only the first failure.
    async fn repair(&self, Search { index, damage, good }: Search, has_failed: bool) -> bool {
        let Some(damage) = damage else { return true };
        let (broker_group, log_index) = (self.group, index);
        if let Some((node, entry)) = good {
            let log = self.log.clone();
            match blocking(move || log.repair(&entry).map_err(io::Error::other)).await {
                Ok(Repair::Repaired) => {
                    self.scrub.counts.repaired.fetch_add(1, Ordering::Relaxed);
                    tracing::info!(%broker_group, %log_index, from = %node, "repaired a corrupt log entry");
                    return true;
                }
                Ok(Repair::NotNeeded) => return true,
                Err(error) if !has_failed => {
                    tracing::warn!(%broker_group, %log_index, %error, "failed to write the repaired log entry")
                }
                Ok(Repair::Impossible) | Err(_) => {}
            }
        }
        if !has_failed {
            tracing::error!(
                %broker_group, %log_index, %damage,
                "failed to repair a corrupt log entry: no reachable node has it, too \
                 much of the file is lost, or the disk write failed. The entry is not served. If the other replicas are intact, \
                 replace this node: duolog cluster replace"
            );
        }
        false
    }

    /// Reads the entry from a peer.
    async fn fetch(&self, node: NodeId, member: &Member, index: LogIndex) -> Option<LogEntry> {
        let mut peer = Peer::new(&self.hooks, &self.identity, self.group, (node, member)).ok()?;
        codec::log_entry_from_wire(peer.entry(index.0).await.ok()?.entry?).ok()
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

/// Index ranges of the sealed files.
fn sealed(log: &CommitLog) -> Vec<Range<u64>> {
    let segments = log.segments().into_iter().filter(|segment| segment.role != SegmentRole::Active);
    segments.filter_map(|segment| Some(segment.first.0..segment.last_inclusive?.0 + 1)).collect()
}

/// Returns the bytes verified, the next index and the corrupt entry, if any.
fn verify(log: &CommitLog, range: &Range<u64>) -> io::Result<(u64, u64, Option<LogIndex>)> {
    let mut bytes = 0;
    for index in range.clone().take(CHUNK_ENTRIES) {
        match log.verify_stored(LogIndex(index)) {
            Ok(found) => bytes += found.unwrap_or(0),
            Err(LogError::Corrupt { .. }) => return Ok((bytes, index + 1, Some(LogIndex(index)))),
            Err(error) => return Err(io::Error::other(error)),
        }
        if bytes >= CHUNK_BYTES {
            return Ok((bytes, index + 1, None));
        }
    }
    Ok((bytes, range.end.min(range.start + CHUNK_ENTRIES as u64), None))
}
