//! openraft's state machine on a replica's state.
//!
//! Invariant: an entry is applied only when it is committed *and* flushed here, so the state is never ahead of the log.
//!
//! The state has no write-ahead log, so a restart after a crash applies every entry since the state's last flush. A flush
//! after each segment's worth of entries limits that work.
//!
//! The catalog is also flushed after each change. A node that restarts without a quorum applies nothing, and still needs its users.

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use duolog_commit_log::CommitLog;
use duolog_node::{InjectedBugs, blocking};
use duolog_scheduler::Scheduler;
use duolog_state::{AppliedEntry, Command, EntryKind};
use duolog_types::{BrokerGroupId, LogIndex, Term};
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::Notify;

use crate::storage::fork::Forks;
use crate::storage::kept_files::KeptFiles;
use crate::storage::log_store::{LogProgress, LogStore};
use crate::storage::page_eviction::PageEviction;
use crate::storage::snapshot::{Snapshot, SnapshotHandle, SnapshotSource};
use crate::storage::state_dir::StateDir;
use crate::transport::codec::to_log_entry;
use crate::types::type_config::{RaftLogId, SnapshotMeta, StoredMembership, TypeConfig, term_of};
use crate::types::watermarks::Mark;

/// Maximum entries and bytes of one applied chunk.
pub(crate) const APPLY_ENTRIES_MAX: usize = 256;
pub(crate) const APPLY_BYTES_MAX: usize = 4 << 20;
/// The shortest time between two flushes of the catalog.
const CATALOG_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The state machine that openraft drives.
pub struct StateMachine {
    group: BrokerGroupId,
    forks: Arc<Forks>,
    cell: Arc<StateDir>,
    log: CommitLog,
    progress: LogProgress,
    injected_bugs: InjectedBugs,
    /// Bytes of the entries applied since the last flush request.
    unflushed_bytes: u64,
    flush_request: Arc<Notify>,
    eviction: PageEviction,
    store: LogStore,
    scheduler: Arc<Scheduler>,
}

impl StateMachine {
    pub(crate) fn new(
        group: BrokerGroupId,
        forks: Arc<Forks>,
        cell: Arc<StateDir>,
        progress: LogProgress,
        store: LogStore,
        scheduler: Arc<Scheduler>,
        injected_bugs: InjectedBugs,
    ) -> Self {
        let log = cell.log();
        let eviction = PageEviction::new(log.segment_size_bytes());
        Self {
            group,
            forks,
            cell,
            log,
            progress,
            injected_bugs,
            unflushed_bytes: 0,
            flush_request: Arc::default(),
            eviction,
            store,
            scheduler,
        }
    }

    /// Returns the task that flushes the state on request. Apply never waits for it.
    pub(crate) fn flusher(&self) -> impl Future<Output = ()> + use<> {
        let cell = self.cell.clone();
        let request = self.flush_request.clone();
        let is_catalog = self.group.is_system();
        async move {
            loop {
                request.notified().await;
                let cell = cell.clone();
                let flush = move || {
                    cell.make_durable()?;
                    // A replica that advances by the log does not resume its snapshot.
                    KeptFiles::new(&cell.scratch_dir()).retain(&[])
                };
                if let Err(error) = blocking(flush).await {
                    tracing::warn!(%error, "failed to flush the state");
                }
                if is_catalog {
                    tokio::time::sleep(CATALOG_FLUSH_INTERVAL).await;
                }
            }
        }
    }

    /// Rechecks the log after every flush, because the last reported mark may refer to entries that were truncated
    /// since.
    async fn wait_flushed(&mut self, index: LogIndex) -> io::Result<()> {
        let log = &self.log;
        self.progress
            .flushed
            .wait_for(|_| log.is_flushed(index))
            .await
            .map(|_| ())
            .map_err(|_| io::Error::other("the log was closed"))
    }

    /// Reads, applies and removes as many of the first entries as fit into a chunk.
    async fn apply_first(&mut self, pending: &mut Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some(start) = pending.first().map(|(entry, _)| entry.log_id.index) else { return Ok(()) };
        let stored = self.store.read_existing(start, start + pending.len() as u64, APPLY_BYTES_MAX).await?;
        let mut chunk = Vec::with_capacity(stored.len());
        for ((committed, responder), entry) in pending.drain(..stored.len()).zip(stored) {
            assert_eq!(entry.log_id, committed.log_id, "a committed entry was replaced");
            if let EntryPayload::Normal(proposal) = &entry.payload
                && proposal.kind == EntryKind::Command
                && Command::is_split(&proposal.body)
            {
                let forks = self.forks.clone();
                let cell = self.cell.clone();
                let split = applied_entry(&entry);
                self.apply_chunk(&mut chunk).await?;
                blocking(move || forks.write(&cell, &split)).await?;
            }
            chunk.push((entry, responder));
        }
        self.apply_chunk(&mut chunk).await
    }

    async fn apply_chunk(&mut self, chunk: &mut Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some((last, _)) = chunk.last() else { return Ok(()) };
        let last = Mark { term: term_of(&last.log_id), index: last.log_id.index };
        if !self.injected_bugs.apply() {
            self.wait_flushed(LogIndex(last.index)).await?;
        }
        let entries: Vec<AppliedEntry> = chunk.iter().map(|(entry, _)| applied_entry(entry)).collect();
        self.unflushed_bytes += entries.iter().map(|entry| entry.body.len() as u64).sum::<u64>();
        if entries.iter().any(|entry| entry.kind == EntryKind::Batches) {
            self.scheduler.note_client_activity();
        }
        let changes_catalog = self.group.is_system() && entries.iter().any(|entry| entry.kind == EntryKind::Command);
        let is_follower = (self.store.is_follower)();
        let evicted = self.eviction.add(&entries).filter(|_| is_follower);
        let cell = self.cell.clone();
        let may_block = self.cell.may_block(&entries);
        let apply = move || {
            // Otherwise openraft would notice the dead worker only at the next apply.
            let panicked =
                |_| io::Error::other(format!("applying the entries up to log index {} panicked", last.index));
            catch_unwind(AssertUnwindSafe(|| cell.apply(&entries, last))).map_err(panicked)?
        };
        // Writing to RocksDB's memtable is faster than a round trip to a blocking thread.
        let responses = if may_block { blocking(apply).await? } else { apply()? };
        if changes_catalog || self.unflushed_bytes >= self.log.segment_size_bytes() {
            self.unflushed_bytes = 0;
            self.flush_request.notify_one();
        }
        for ((_, responder), response) in chunk.drain(..).zip(responses) {
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        if is_follower {
            // Consumers read from the leader.
            self.log.shrink_tail_cache(LogIndex(last.index));
        }
        if let Some(indexes) = evicted {
            let log = self.log.clone();
            let evict = move || {
                log.evict_pages(indexes);
                Ok(())
            };
            // No producer waits for a follower's apply.
            blocking(evict).await?;
        }
        Ok(())
    }
}

/// Moves this task to the end of the run queue. `tokio::task::yield_now` would also poll the sockets, and on a busy shard
/// new commits would then outrun apply.
async fn run_after_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A Raft entry as the state machine takes it.
pub fn applied_entry(entry: &crate::types::type_config::RaftEntry) -> AppliedEntry {
    let (kind, body) = match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Membership(_) => (EntryKind::Membership, to_log_entry(entry).body),
        EntryPayload::Normal(proposal) => (proposal.kind, proposal.body.clone()),
    };
    AppliedEntry { index: LogIndex(entry.log_id.index), term: Term(term_of(&entry.log_id)), kind, body }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        self.cell.position()
    }

    /// The entries lack their bodies: see [`LogStore::entries_stream`].
    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // The same commit releases producers, who do not wait for apply.
        run_after_ready_tasks().await;
        let mut entries = entries.fuse();
        let mut pending = Vec::new();
        let mut last = LogIndex(0);
        loop {
            while pending.len() < APPLY_ENTRIES_MAX
                && let Some(item) = entries.next().await
            {
                pending.push(item?);
            }
            last = pending.last().map_or(last, |(entry, _): &EntryResponder<TypeConfig>| LogIndex(entry.log_id.index));
            self.apply_first(&mut pending).await?;
            if pending.is_empty() && entries.is_done() {
                self.store.apply_pacer.pause_after(last).await;
                return Ok(());
            }
            // A long backlog must not delay the shard's heartbeats.
            tokio::task::yield_now().await;
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { cell: self.cell.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotHandle) -> Result<(), io::Error> {
        match snapshot {
            SnapshotHandle::Received(dir) => self.cell.install(meta, dir, &self.store.tail_saver).await,
            SnapshotHandle::Own => Err(io::Error::other("a snapshot of this replica itself is never installed")),
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        if self.cell.last_snapshot().is_none() {
            return Ok(None);
        }
        // A transfer sends the current state. openraft then replicates from this position, so an older one would repeat entries.
        let (last_log_id, last_membership) = self.cell.position()?;
        Ok(Some(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: SnapshotHandle::Own }))
    }
}

/// Takes a snapshot by making the state durable. Files are created only when a follower needs them.
pub struct SnapshotBuilder {
    cell: Arc<StateDir>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let cell = self.cell.clone();
        let meta = blocking(move || cell.take_snapshot()).await?;
        Ok(Snapshot { meta, snapshot: SnapshotHandle::Own })
    }
}
