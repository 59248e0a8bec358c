//! A replica's part of a backup. The collecting node requests three steps on one stream, and each ends with a `BackupProgress`.
//!
//! ```text
//!  prepare: pause the cleaner ─▶ checkpoint: only hard links ─▶ send: packs, state files, end marker
//! ```
//!
//! The cleaner resumes and the checkpoint is deleted when the stream ends, for whatever reason.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{LogIndex, Term};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::model::watermarks::Mark;
use crate::raft::group::RaftGroup;
use crate::storage::copy::LiveBatches;
use crate::storage::snapshot::{Feed, Scratch, SnapshotSource};
use crate::transport::codec::proto::snapshot_chunk::Kind;
use crate::transport::codec::proto::{self, BackupProgress, BackupStep};
use crate::util::blocking::blocking;
use crate::util::files;

/// Timeout for the replica to apply the entries that its checkpoint must cover.
const APPLY_LIMIT: Duration = Duration::from_secs(10);

pub(crate) type Steps = BoxStream<'static, Result<BackupStep, Status>>;
pub(crate) type Chunks = BoxStream<'static, Result<proto::SnapshotChunk, Status>>;

/// Performs the first step, and the others when `steps` yields them. An error ends the returned stream.
pub(crate) fn serve(group: Arc<RaftGroup>, with_uncommitted: bool, steps: Steps) -> Chunks {
    let (sender, receiver) = mpsc::channel(4);
    tokio::spawn(async move {
        let source = Source { group, with_uncommitted, feed: Feed { sender: sender.clone(), pacer: None } };
        let result = tokio::select! {
            biased;
            () = sender.closed() => return,
            result = source.run(steps) => result,
        };
        if let Err(error) = result {
            // The collecting node may have closed the stream.
            let _ = sender.send(Err(Status::unavailable(error.to_string()))).await;
        }
    });
    ReceiverStream::new(receiver).boxed()
}

struct Source {
    group: Arc<RaftGroup>,
    with_uncommitted: bool,
    feed: Feed,
}

struct Checkpoint {
    dir: Scratch,
    applied: Option<Mark>,
    /// The entries below this index are still to be applied to it.
    log_end: u64,
}

impl Source {
    async fn run(&self, mut steps: Steps) -> io::Result<()> {
        let group = &self.group;
        let packs = group.live_batches().measure(LogIndex(0)..group.applied_next(), u64::MAX).await?;
        let bytes = packs.file_bytes() + files::dir_bytes(&group.cell.scratch_dir().with_file_name("state"))?;
        // The checkpoint needs its batches even if log start offsets advance meanwhile.
        let _files = group.cleaner.files.lock().await;
        self.feed.put(Kind::Backup(BackupProgress { bytes, ..Default::default() })).await?;

        let Some(Ok(step)) = steps.next().await else { return Ok(()) };
        let checkpoint = self.checkpoint(step.applied_next).await?;
        self.feed.put(Kind::Backup(BackupProgress::default())).await?;

        let Some(Ok(_)) = steps.next().await else { return Ok(()) };
        let sent = self.send(checkpoint).await?;
        self.feed.put(Kind::Backup(sent)).await
    }

    async fn checkpoint(&self, applied_next: u64) -> io::Result<Checkpoint> {
        let mut applied = self.group.applied();
        let reached = applied.wait_for(|mark| mark.map_or(0, |mark| mark.index + 1) >= applied_next);
        if !matches!(tokio::time::timeout(APPLY_LIMIT, reached).await, Ok(Ok(_))) {
            return Err(io::Error::other("the replica lags behind the leader; retry"));
        }
        let (group, with_uncommitted) = (self.group.clone(), self.with_uncommitted);
        blocking(move || {
            let dir = Scratch(group.cell.scratch_dir().join(format!("outgoing-{}", uuid::Uuid::new_v4())));
            let applied = group.cell.copy_to(&dir.0)?;
            let log_end = group.log().last().filter(|_| with_uncommitted).map_or(0, |(_, index)| index.0 + 1);
            Ok(Checkpoint { dir, applied, log_end })
        })
        .await
    }

    async fn send(&self, Checkpoint { dir, applied, log_end }: Checkpoint) -> io::Result<BackupProgress> {
        let cell = self.group.cell.clone();
        let (dir, state) = blocking(move || cell.apply_to_copy(&dir.0, log_end).map(|state| (dir, state))).await?;
        let last = state.applied().ok_or_else(|| io::Error::other("the replica has applied nothing yet"))?;
        let broker_groups = state.topology().groups.len() as u32;
        let live = LiveBatches { state: state.files(), sources: self.group.sources.clone() };
        // This may be the last replica, so a backup without the batches that are lost is better than none.
        let mut lost = self.with_uncommitted.then(Vec::new);
        self.feed.packs(&live, LogIndex(0)..LogIndex(last.index + 1), &mut lost).await?;
        // The files of an open state may change.
        blocking(move || {
            drop((live, state));
            Ok(())
        })
        .await?;
        self.feed.finish(&dir.0, 0).await?;
        let mut remarks = if self.with_uncommitted { self.describe_uncommitted(applied, last)? } else { String::new() };
        let lost = lost.unwrap_or_default();
        if let Some(first) = lost.iter().map(|location| location.index).min() {
            remarks += &format!(
                "; without {} corrupt or missing batches, starting at log index {first}, that no other node could provide",
                lost.len()
            );
        }
        let last = Some(proto::LogId { term: last.term, index: last.index });
        Ok(BackupProgress { bytes: 0, last, broker_groups, remarks })
    }

    fn describe_uncommitted(&self, applied: Option<Mark>, last: Mark) -> io::Result<String> {
        // Only a leader truncates entries, and its log is then the better backup.
        let is_current = self.group.log().term_of(LogIndex(last.index)).is_ok_and(|term| term == Some(Term(last.term)));
        if applied != Some(last) && !is_current {
            return Err(io::Error::other(
                "entries were truncated during the backup: another node is the leader, so back up committed entries only",
            ));
        }
        let uncommitted = last.index + 1 - applied.map_or(0, |mark| mark.index + 1);
        Ok(format!(", {uncommitted} entries not yet applied on this node"))
    }
}
