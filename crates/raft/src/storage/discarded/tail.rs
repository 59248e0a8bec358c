//! The only way in which a replica drops entries that it has not applied: it saves them first.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use duolog_commit_log::{CommitLog, Recovered};
use duolog_node::blocking;
use duolog_node::clock::ClusterClock;
use duolog_record::entry::EntryView;
use duolog_state::EntryKind;
use duolog_types::{Durability, LogIndex};

use super::index::Index;
use super::{DiscardedEntries, Owner, Tail};
use crate::types::watermarks::Mark;

/// How much of a tail is read, from its end. A leader has less than this in flight, except beside one huge batch.
const TAIL_BYTES_MAX: usize = 32 << 20;

/// One replica's handle to [`DiscardedEntries`]. It ignores the system group, which has no records.
#[derive(Clone)]
pub(crate) struct TailSaver {
    pub(crate) store: Arc<DiscardedEntries>,
    pub(crate) owner: Owner,
    pub(crate) clock: Arc<ClusterClock>,
}

impl TailSaver {
    /// Notes that the replica is opened. `term` is that of its vote.
    pub(crate) async fn register(&self, term: Option<u64>, power_losses: u64, recovered: &Recovered) -> io::Result<()> {
        let is_truncated = recovered.torn.as_ref().is_some_and(|torn| torn.has_written_records);
        self.change(move |index, owner| index.register(owner, term.map(end_of), power_losses, is_truncated)).await
    }

    /// Notes that the log lacks files. `term` is that of its vote.
    pub(crate) async fn note_missing_files(&self, term: u64) -> io::Result<()> {
        self.change(move |index, owner| index.note_missing(owner, end_of(term))).await
    }

    /// Saves the entries after `keep`, and truncates them. A failed save is no error.
    pub(crate) async fn truncate_after(&self, log: &CommitLog, keep: Option<LogIndex>) -> io::Result<()> {
        self.save_after(log, keep).await?;
        log.truncate_after(keep).map_err(io::Error::other)
    }

    /// Saves the entries after `applied`, before the log is deleted.
    pub(crate) async fn retire(&self, log: &CommitLog, applied: Option<LogIndex>) -> io::Result<()> {
        self.save_after(log, applied).await?;
        self.change(Index::note_deleted).await
    }

    async fn save_after(&self, log: &CommitLog, keep: Option<LogIndex>) -> io::Result<()> {
        let keep = keep.max(log.purged().map(|(_, index)| index));
        let last = log.last().filter(|(_, index)| Some(*index) > keep && !self.owner.0.is_system());
        let Some((term, index)) = last else { return Ok(()) };
        let Self { store, owner, clock } = self.clone();
        let log = log.clone();
        blocking(move || store.save(owner, &read_tail(&log, keep, Mark { term: term.0, index: index.0 }), clock.now()))
            .await
    }

    async fn change(&self, change: impl FnOnce(&mut Index, Owner) + Send + 'static) -> io::Result<()> {
        let Self { store, owner, .. } = self.clone();
        if owner.0.is_system() {
            return Ok(());
        }
        blocking(move || store.change(|index| change(index, owner))).await
    }
}

fn end_of(term: u64) -> Mark {
    Mark { term, index: u64::MAX }
}

fn read_tail(log: &CommitLog, keep: Option<LogIndex>, last: Mark) -> Tail {
    let mut tail = Tail::default();
    let mut term = last.term;
    let mut read_bytes = 0;
    for index in (keep.map_or(0, |keep| keep.0 + 1)..=last.index).rev() {
        let entry = (read_bytes < TAIL_BYTES_MAX).then(|| log.read_any(LogIndex(index)));
        let Some(Ok(Some(entry))) = entry else {
            tail.unread = Some(Mark { term, index });
            break;
        };
        term = entry.term.0;
        read_bytes += entry.body.len();
        if may_be_acknowledged(entry.kind, &entry.body) {
            tail.by_term.entry(term).or_default().insert(entry.index, entry.body);
        }
    }
    tail
}

fn may_be_acknowledged(kind: u8, body: &Bytes) -> bool {
    kind == EntryKind::Batches.to_byte() && !EntryView::has_only(body, Durability::SYNC_SYNC)
}
