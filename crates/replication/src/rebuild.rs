//! A damaged state comes back from another replica. The log stays, with everything that this node has acknowledged.
//!
//! ```text
//!  own log    ─────────── shared ──────────┤─ tail ─┤        tail: entries that never counted, if the peer applied others there
//!  the peer   ─────────── shared ──────────┤──────────────┤ P
//!                                          state at P, and the entries that this log lacks up to P
//! ```
//!
//! What the peer has applied is committed. So an entry here at the same index with another term never was, nor was anything behind it, and
//! may be cut off. Where the terms are equal, everything before is equal, too.
//!
//! What was purged from the own log was applied here, so it is committed as well. A peer that has just started may not know that: it has the
//! entries, and waits for a vote of this node to hear that they count. So it is told, and its state goes on up to there.

use std::io;
use std::path::Path;
use std::sync::Arc;

use duolog_commit_log::CommitLog;
use duolog_types::{LogIndex, NodeId, Term};

use crate::group::GroupOptions;
use crate::log_store::truncate_durably;
use crate::peer::{Peer, Sources};
use crate::snapshot;
use crate::state_cell::{Received, StateCell};
use crate::type_config::{Member, term_of};
use crate::watermarks::Mark;
use crate::wire::proto;

/// Opens the state of a replica. A damaged one is copied from another node first; where no node can help now, and the log still has its
/// first entry, it is made anew from the log.
///
/// # Errors
/// Those of the state; damage where nothing can be done about it.
pub(crate) async fn open_state(dir: &Path, log: &CommitLog, options: &GroupOptions) -> io::Result<Arc<StateCell>> {
    let opened = StateCell::open(options.id, dir, log.clone(), options.factory.clone());
    let damage = match opened.and_then(|cell| not_behind(log, cell)) {
        Err(damage) if damage.kind() == io::ErrorKind::InvalidData => damage,
        opened => return opened,
    };
    tracing::warn!(broker_group = %options.id, %damage, "the state of this replica is damaged");
    let whole = Rebuild { log, scratch_dir: &dir.join("snapshot"), options }.run(&damage).await?;
    StateCell::replace_damaged(options.id, dir, log.clone(), options.factory.clone(), &whole)
}

/// What was purged from the log must be in the state. One whose directory is missing was opened as an empty one.
fn not_behind(log: &CommitLog, cell: Arc<StateCell>) -> io::Result<Arc<StateCell>> {
    let next = cell.applied().borrow().map_or(0, |mark| mark.index + 1);
    match log.purged() {
        Some((_, purged)) if next <= purged.0 => {
            let reason = format!(
                "the state goes on with log index {next}, and the log is purged up to {purged}: the state was lost, or is \
                 an old copy"
            );
            Err(io::Error::new(io::ErrorKind::InvalidData, reason))
        }
        _ => Ok(cell),
    }
}

/// A replica whose state is damaged.
struct Rebuild<'a> {
    log: &'a CommitLog,
    /// A directory for files under way.
    scratch_dir: &'a Path,
    options: &'a GroupOptions,
}

impl Rebuild<'_> {
    /// Gives a whole state, whose files are on disk. Without its log's beginning it waits for a node that has one.
    async fn run(&self, damage: &io::Error) -> io::Result<Received> {
        let broker_group = self.options.id;
        let mut sources = Sources::new(self.options);
        loop {
            let mut last = String::new();
            for (node, member) in sources.iter() {
                match self.copy(node, member).await {
                    Ok(received) => {
                        let log_index = received.last.map(|mark| mark.index);
                        tracing::info!(%broker_group, from = %node, log_index, "copied the state");
                        return Ok(received);
                    }
                    Err(reason) => last = format!("node {node}: {reason}"),
                }
            }
            // The others may wait for this node's vote.
            if self.log.purged().is_none() {
                tracing::info!(%broker_group, last, "no other node has the state now: makes it anew from the log");
                let empty = self.scratch_dir.join("empty");
                std::fs::create_dir_all(&empty)?;
                return Ok(Received { dir: empty, last: None });
            }
            if sources.is_empty() {
                let reason =
                    format!("{damage}. There is no other node to copy it from: restore a backup (duolog restore)");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            sources.next_round("the state", &last).await?;
        }
    }

    async fn copy(&self, node: NodeId, member: &Member) -> Result<Received, String> {
        let GroupOptions { hooks, identity, .. } = self.options;
        let mut peer = Peer::new(hooks, identity, self.options.id, (node, member))?;
        let purged = self.log.purged().map(|(term, index)| proto::LogId { term: term.0, index: index.0 });
        let applied_next = peer.applied().await.map_err(said)?.map_or(0, |mark| mark.index + 1);
        if purged.is_none_or(|purged| purged.index < applied_next) {
            self.cut_off(&mut peer, applied_next).await?;
        }
        if let Some(before_copy) = &hooks.before_copy {
            before_copy();
        }
        let next = self.log.last().map_or(0, |(_, index)| index.0 + 1);
        let request =
            peer.request(proto::FetchStateRequest { group: self.options.id.0, entries_from: next, committed: purged });
        let mut stream = peer.client.fetch_state(request).await.map_err(said)?.into_inner();
        let header = snapshot::receive_header(&mut stream).await.map_err(said)?;
        let arrived = snapshot::receive(header, stream, self.scratch_dir, self.log).await.map_err(said)?;
        let last = arrived.meta.last_log_id.ok_or("a state without a position")?;
        let last = Mark { term: term_of(&last), index: last.index };
        let is_shared = self.is_shared(&mut peer, last).await;
        if is_shared != Ok(true) {
            std::fs::remove_dir_all(&arrived.dir).map_err(|error| error.to_string())?;
            return Err(is_shared.err().unwrap_or_else(|| "it went on meanwhile".to_owned()));
        }
        Ok(Received { dir: arrived.dir, last: Some(last) })
    }

    /// Whether this log is the peer's up to where the shorter ends, of this log and the peer's state. The peer may have gone on since
    /// they were compared: what it applied then may differ from a tail that is still here, be that shorter or longer.
    async fn is_shared(&self, peer: &mut Peer<'_>, state: Mark) -> Result<bool, String> {
        match self.log.last() {
            None => Ok(true),
            // The entry may be deleted there, and openraft does not go on from a state of an older term than the log's end.
            Some((term, own_last)) if own_last.0 < state.index => {
                Ok(term.0 <= state.term && is_same(peer, own_last.0, Some(term)).await?)
            }
            Some(_) => Ok(self.term_of(state.index)? == Some(Term(state.term))),
        }
    }

    /// Cuts off a tail that differs from what the peer has applied.
    async fn cut_off(&self, peer: &mut Peer<'_>, applied_next: u64) -> Result<(), String> {
        let (Some((_, own_last)), Some(applied)) = (self.log.last(), applied_next.checked_sub(1)) else {
            return if applied_next == 0 { Err("it has nothing yet".to_owned()) } else { Ok(()) };
        };
        let first = own_last.0.min(applied);
        let mut shared = first;
        while !is_same(peer, shared, self.term_of(shared)?).await? {
            if self.log.purged().is_some_and(|(_, purged)| purged.0 >= shared) {
                return Err(format!("its log differs from this one's at {shared}, where this one's was applied"));
            }
            let Some(before) = shared.checked_sub(1) else {
                return Err("no entry of its log is the same here".to_owned());
            };
            shared = before;
        }
        if shared == first {
            return Ok(());
        }
        tracing::warn!(broker_group = %self.options.id, after = shared, "cuts off entries that were never committed");
        truncate_durably(self.log, Some(LogIndex(shared))).await.map_err(|error| error.to_string())
    }

    fn term_of(&self, index: u64) -> Result<Option<Term>, String> {
        self.log.term_of(LogIndex(index)).map_err(|error| error.to_string())
    }
}

/// Whether the peer has applied an entry of this term at `index`. What retention has deleted there, with everything before it, counts as
/// the same: the peer's state covers it, and nobody wants it any more.
async fn is_same(peer: &mut Peer<'_>, index: u64, term: Option<Term>) -> Result<bool, String> {
    let reply = peer.entry(index).await.map_err(said)?;
    match reply.entry {
        Some(entry) => Ok(term == Some(Term(entry.term))),
        None if reply.deleted => Ok(true),
        None => Err(format!("it has no entry {index} to compare with")),
    }
}

fn said(status: tonic::Status) -> String {
    status.message().to_owned()
}
