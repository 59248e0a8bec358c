//! Recovery of a corrupt state from another replica. The local log is kept, with all acknowledged entries.
//!
//! ```text
//!  own log    ─────────── shared ──────────┤─ tail ─┤        tail: conflicts, or cannot be compared
//!  the peer   ─────────── shared ──────────┤──────────────┤ P
//!                                          state at P, and the live batches from the tail on
//! ```
//!
//! Entries that the peer has applied are committed. If a local entry has the same index and term as one of them, all
//! earlier entries match too. The local log is kept if it has entry P. Otherwise nothing after P in it is committed, and
//! the copy replaces its tail, like a Raft snapshot.
//!
//! Entries purged from the local log were applied, so they are also committed. A peer that has just restarted may have
//! them but need this node's vote to learn that. The request therefore carries the purge mark, and the peer's copy of
//! the state is advanced to it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use duolog_commit_log::{CommitLog, LogId};
use duolog_node::blocking;
use duolog_types::{LogIndex, NodeId, Term};

use crate::group::open::GroupOptions;
use crate::group::repair_source::{Peer, Sources};
use crate::storage::kept_files::KeptFiles;
use crate::storage::log_store::flushed;
use crate::storage::snapshot;
use crate::storage::state_dir::{Received, StateDir};
use crate::transport::codec::proto;
use crate::types::type_config::{Member, term_of};
use crate::types::watermarks::Mark;

/// Opens a replica's state. A corrupt state is first copied from another node. If no node can provide it and the log
/// still has its first entry, the state is rebuilt from the log.
///
/// # Errors
/// The state cannot be opened, or it is corrupt and cannot be recovered.
pub(crate) async fn open_state(dir: &Path, log: &CommitLog, options: &GroupOptions) -> io::Result<Arc<StateDir>> {
    let opened = {
        let id = options.id;
        let dir = dir.to_owned();
        let log = log.clone();
        let factory = options.factory.clone();
        blocking(move || StateDir::open(id, &dir, log, factory)).await
    };
    let corruption = match opened.and_then(|cell| not_behind(log, cell)) {
        Err(corruption) if corruption.kind() == io::ErrorKind::InvalidData => corruption,
        opened => return opened,
    };
    tracing::warn!(broker_group = %options.id, %corruption, "replica state is corrupt; starting state recovery");
    let intact = Rebuild { log, scratch_dir: &dir.join("snapshot"), options }.run(&corruption).await?;
    StateDir::replace_corrupt(options.id, dir, log.clone(), options.factory.clone(), &intact)
}

/// Checks that the state covers the purged log. A missing state directory opens as an empty state.
fn not_behind(log: &CommitLog, cell: Arc<StateDir>) -> io::Result<Arc<StateDir>> {
    let next = cell.applied().borrow().map_or(0, |mark| mark.index + 1);
    match log.purged() {
        Some((_, purged)) if next <= purged.0 => {
            let reason = format!(
                "the state resumes at log index {next}, but the log is purged up to {purged}: the state was lost, or is \
                 an old copy"
            );
            Err(io::Error::new(io::ErrorKind::InvalidData, reason))
        }
        _ => Ok(cell),
    }
}

/// A replica whose state is corrupt.
struct Rebuild<'a> {
    log: &'a CommitLog,
    /// Directory for temporary files.
    scratch_dir: &'a Path,
    options: &'a GroupOptions,
}

impl Rebuild<'_> {
    /// Returns an intact state on disk. If the log has been purged, waits until another node can provide one.
    async fn run(&self, corruption: &io::Error) -> io::Result<Received> {
        let broker_group = self.options.id;
        let mut sources = Sources::new(self.options);
        loop {
            let mut last = String::new();
            for (node, member) in sources.iter() {
                match self.copy(node, member).await {
                    Ok(received) => {
                        let log_index = received.last.map(|mark| mark.index);
                        tracing::info!(%broker_group, from = %node, log_index, "copied the state from another node");
                        return Ok(received);
                    }
                    Err(reason) => {
                        snapshot::clean_scratch(self.scratch_dir)?;
                        last = format!("node {node}: {reason}");
                    }
                }
            }
            // The other nodes may be waiting for this node's vote.
            if self.log.purged().is_none() {
                tracing::info!(%broker_group, last, "no other node can provide the state; rebuilding it from the log");
                let empty = self.scratch_dir.join("empty");
                std::fs::create_dir_all(&empty)?;
                return Ok(Received { dir: empty, last: None });
            }
            if sources.is_empty() {
                let reason = format!(
                    "{corruption}. There is no other node to copy it from: restore a backup (duolog backup restore)"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            sources.next_round("the state", &last).await?;
        }
    }

    async fn copy(&self, node: NodeId, member: &Member) -> Result<Received, String> {
        let GroupOptions { hooks, dialer, identity, .. } = self.options;
        let mut peer = Peer::new(dialer, identity, self.options.id, node, member);
        let purged = self.log.purged().map(|(term, index)| proto::LogId { term: term.0, index: index.0 });
        let next = self.first_unshared(&mut peer).await?;
        if let Some(before_copy) = &hooks.before_copy {
            before_copy();
        }
        // The node cannot start without its state, so the copy may use as much of a full disk as a pack of the cleaner.
        let monitor = &self.options.cleaner.disk_monitor;
        let room_bytes = monitor.room_bytes().max(monitor.space().usage.free_bytes / 2);
        let request = peer.request(proto::FetchStateRequest {
            group: self.options.id.0,
            entries_from: next,
            committed: purged,
            room_bytes,
            kept: KeptFiles::new(self.scratch_dir).list(),
        });
        let mut stream = peer.client.fetch_state(request).await.map_err(status_message)?.into_inner();
        let header = snapshot::receive_header(&mut stream).await.map_err(status_message)?;
        let arrived =
            snapshot::receive(header, stream, self.scratch_dir, self.log, None).await.map_err(status_message)?;
        let last = arrived.meta.last_log_id.ok_or("the received state has no log id")?;
        let last = Mark { term: term_of(&last), index: last.index };
        if self.term_of(last.index)? != Some(Term(last.term)) {
            self.replace_tail(next, last).await.map_err(|error| error.to_string())?;
        }
        Ok(Received { dir: arrived.dir, last: Some(last) })
    }

    /// The first index at which the local log is not known to hold a committed entry.
    async fn first_unshared(&self, peer: &mut Peer<'_>) -> Result<u64, String> {
        let next_of = |id: Option<LogId>| id.map_or(0, |(_, index)| index.0 + 1);
        let purged_next = next_of(self.log.purged());
        let applied_next = peer.applied().await.map_err(status_message)?.map_or(0, |mark| mark.index + 1);
        if applied_next == 0 && purged_next == 0 {
            return Err("it has applied nothing yet".to_owned());
        }
        for index in (purged_next..next_of(self.log.last()).min(applied_next)).rev() {
            match peer.entry(index).await.map_err(status_message)?.entry {
                Some(entry) if self.term_of(index)? == Some(Term(entry.term)) => return Ok(index + 1),
                Some(_) => {}
                // The peer has cleaned it, and probably the earlier ones too.
                None => break,
            }
        }
        Ok(purged_next)
    }

    /// Drops the entries from `next` on, and continues the log after `last`.
    async fn replace_tail(&self, next: u64, last: Mark) -> io::Result<()> {
        if last.index + 1 < next {
            return Err(io::Error::other("its state is older than the entries that it has just confirmed"));
        }
        // The dropped entries may be committed. A purge mark comes first, so that a crash cannot lead to a rebuild from this log.
        // The first entry is the same on every replica.
        if let Some(term) = self.log.term_of(LogIndex(0)).map_err(io::Error::other)? {
            self.log.purge(LogIndex(0), term);
        }
        let keep = next.checked_sub(1).map(LogIndex).max(self.log.purged().map(|(_, index)| index));
        self.options.tail_saver().truncate_after(self.log, keep).await?;
        self.log.purge(LogIndex(last.index), Term(last.term));
        flushed(self.log).await
    }

    fn term_of(&self, index: u64) -> Result<Option<Term>, String> {
        self.log.term_of(LogIndex(index)).map_err(|error| error.to_string())
    }
}

fn status_message(status: tonic::Status) -> String {
    status.message().to_owned()
}
