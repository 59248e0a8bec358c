//! Recovery of a corrupt state from another replica. The local log is kept, with all acknowledged entries.
//!
//! ```text
//!  own log    ─────────── shared ──────────┤─ tail ─┤        tail: never committed, if the peer applied other entries there
//!  the peer   ─────────── shared ──────────┤──────────────┤ P
//!                                          state at P, and the entries that this log lacks up to P
//! ```
//!
//! Entries that the peer has applied are committed. A local entry with the same index and a different term was
//! therefore never committed, and is truncated with all later entries. If the terms match, all earlier entries match
//! too.
//!
//! Entries purged from the local log were applied, so they are also committed. A peer that has just restarted may have
//! them but need this node's vote to learn that. The request therefore carries the purge mark, and the peer's copy of
//! the state is advanced to it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use duolog_commit_log::CommitLog;
use duolog_types::{LogIndex, NodeId, Term};

use crate::model::type_config::{Member, term_of};
use crate::model::watermarks::Mark;
use crate::raft::group::GroupOptions;
use crate::raft::repair_source::{Peer, Sources};
use crate::storage::log_store::truncate_durably;
use crate::storage::snapshot;
use crate::storage::state_dir::{Received, StateDir};
use crate::transport::codec::proto;

/// Opens a replica's state. A corrupt state is first copied from another node. If no node can provide it and the log
/// still has its first entry, the state is rebuilt from the log.
///
/// # Errors
/// The state cannot be opened, or it is corrupt and cannot be recovered.
pub(crate) async fn open_state(dir: &Path, log: &CommitLog, options: &GroupOptions) -> io::Result<Arc<StateDir>> {
    let opened = StateDir::open(options.id, dir, log.clone(), options.factory.clone());
    let damage = match opened.and_then(|cell| not_behind(log, cell)) {
        Err(damage) if damage.kind() == io::ErrorKind::InvalidData => damage,
        opened => return opened,
    };
    tracing::warn!(broker_group = %options.id, %damage, "replica state is corrupt; starting state recovery");
    let intact = Rebuild { log, scratch_dir: &dir.join("snapshot"), options }.run(&damage).await?;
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
                    Err(reason) => last = format!("node {node}: {reason}"),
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
                let reason =
                    format!("{corruption}. There is no other node to copy it from: restore a backup (duolog restore)");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            sources.next_round("the state", &last).await?;
        }
    }

    async fn copy(&self, node: NodeId, member: &Member) -> Result<Received, String> {
        let GroupOptions { hooks, identity, .. } = self.options;
        let mut peer = Peer::new(hooks, identity, self.options.id, (node, member))?;
        let purged = self.log.purged().map(|(term, index)| proto::LogId { term: term.0, index: index.0 });
        let applied_next = peer.applied().await.map_err(status_message)?.map_or(0, |mark| mark.index + 1);
        if purged.is_none_or(|purged| purged.index < applied_next) {
            self.truncate_conflicts(&mut peer, applied_next).await?;
        }
        if let Some(before_copy) = &hooks.before_copy {
            before_copy();
        }
        let next = self.log.last().map_or(0, |(_, index)| index.0 + 1);
        let request =
            peer.request(proto::FetchStateRequest { group: self.options.id.0, entries_from: next, committed: purged });
        let mut stream = peer.client.fetch_state(request).await.map_err(status_message)?.into_inner();
        let header = snapshot::receive_header(&mut stream).await.map_err(status_message)?;
        let arrived = snapshot::receive(header, stream, self.scratch_dir, self.log).await.map_err(status_message)?;
        let last = arrived.meta.last_log_id.ok_or("the received state has no log id")?;
        let last = Mark { term: term_of(&last), index: last.index };
        let is_shared = self.is_shared(&mut peer, last).await;
        if is_shared != Ok(true) {
            std::fs::remove_dir_all(&arrived.dir).map_err(|error| error.to_string())?;
            return Err(is_shared.err().unwrap_or_else(|| "its log changed during the copy".to_owned()));
        }
        Ok(Received { dir: arrived.dir, last: Some(last) })
    }

    /// Whether the local log matches the peer's, up to the end of the local log or of the state, whichever is earlier.
    /// The peer may have applied more entries since the first comparison, and they may conflict with the local tail.
    async fn is_shared(&self, peer: &mut Peer<'_>, state: Mark) -> Result<bool, String> {
        match self.log.last() {
            None => Ok(true),
            // The peer may have deleted the entry, and openraft rejects a state whose term is older than the end of the
            // log.
            Some((term, own_last)) if own_last.0 < state.index => {
                Ok(term.0 <= state.term && is_same(peer, own_last.0, Some(term)).await?)
            }
            Some(_) => Ok(self.term_of(state.index)? == Some(Term(state.term))),
        }
    }

    /// Truncates a tail that conflicts with the peer's applied entries.
    async fn truncate_conflicts(&self, peer: &mut Peer<'_>, applied_next: u64) -> Result<(), String> {
        let (Some((_, own_last)), Some(applied)) = (self.log.last(), applied_next.checked_sub(1)) else {
            return if applied_next == 0 { Err("it has applied nothing yet".to_owned()) } else { Ok(()) };
        };
        let first = own_last.0.min(applied);
        let mut shared = first;
        while !is_same(peer, shared, self.term_of(shared)?).await? {
            if self.log.purged().is_some_and(|(_, purged)| purged.0 >= shared) {
                return Err(format!("its log conflicts with the locally applied entry at index {shared}"));
            }
            let Some(before) = shared.checked_sub(1) else {
                return Err("its log has no entry in common with the local log".to_owned());
            };
            shared = before;
        }
        if shared == first {
            return Ok(());
        }
        tracing::warn!(broker_group = %self.options.id, after = shared, "truncating uncommitted entries");
        truncate_durably(self.log, Some(LogIndex(shared))).await.map_err(|error| error.to_string())
    }

    fn term_of(&self, index: u64) -> Result<Option<Term>, String> {
        self.log.term_of(LogIndex(index)).map_err(|error| error.to_string())
    }
}

/// Whether the peer has applied an entry of this term at `index`. An entry that its retention has deleted counts as a
/// match: the peer's state covers it and no longer needs it.
async fn is_same(peer: &mut Peer<'_>, index: u64, term: Option<Term>) -> Result<bool, String> {
    let reply = peer.entry(index).await.map_err(status_message)?;
    match reply.entry {
        Some(entry) => Ok(term == Some(Term(entry.term))),
        None if reply.deleted => Ok(true),
        None => Err(format!("it has no entry {index} to compare with")),
    }
}

fn status_message(status: tonic::Status) -> String {
    status.message().to_owned()
}
