//! A replica's part of a backup. The collecting node requests the steps on one stream.
//!
//! ```text
//!  begin ─▶ packs, in rounds ─▶ pause cleaner ─▶ checkpoint ─▶ finish: the last packs ─▶ the state files
//!                               └────────────── the cleaner waits ─────────────────┘
//! ```
//!
//! The cleaner resumes and the checkpoint is deleted when the stream ends, for whatever reason.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use duolog_node::blocking;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::copy::LiveBatches;
use duolog_raft::storage::snapshot::{Scratch, SnapshotSource};
use duolog_raft::transport::codec::proto::BackupMessage;
use duolog_raft::types::watermarks::Mark;
use duolog_types::split::Splits;
use duolog_types::{BrokerGroupId, LogIndex, Term};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{MutexGuard, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use super::draft::Base;
use super::upload::{Uploader, Work, file_sizes};
use super::{FilePart, GroupManifest, to_json};
use crate::admin::recovery::rules;
use crate::control::Shared;

/// Timeout for the replica to apply the entries that its checkpoint must cover.
const APPLY_LIMIT: Duration = Duration::from_secs(10);

pub(crate) type Messages = BoxStream<'static, Result<BackupMessage, Status>>;

/// The first message.
#[derive(Serialize, Deserialize)]
pub(super) struct Begin {
    pub(super) group: BrokerGroupId,
    pub(super) prefix: String,
    pub(super) epoch: u64,
    pub(super) with_uncommitted: bool,
    pub(super) urgent_after: Option<Duration>,
    pub(super) base: Base,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    /// Uploads the batches that are applied now.
    Packs,
    PauseCleaner,
    Checkpoint,
    /// Advances the checkpoint to this committed entry, or else to the end of the log, and uploads it.
    Finish {
        last: Option<LogIndex>,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Progress(Work),
    /// Ends a step. Only the last one has a result.
    Done(Option<Box<Uploaded>>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Uploaded {
    pub(super) manifest: GroupManifest,
    /// The number of broker groups in the state's topology.
    pub(super) broker_groups: u32,
    /// The splits in that topology.
    pub(super) splits: Splits,
    /// The child of the one in progress.
    pub(super) new_child: Option<BrokerGroupId>,
    /// The child of this group's last split.
    pub(super) last_child: Option<BrokerGroupId>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn encode(message: &impl Serialize) -> BackupMessage {
    BackupMessage { json: to_json(message) }
}

pub(super) async fn receive<T: DeserializeOwned>(messages: &mut Messages) -> Result<T, Status> {
    let message =
        messages.next().await.ok_or_else(|| Status::unavailable("the replica has stopped or moved; retry"))??;
    serde_json::from_slice(&message.json)
        .map_err(|_| Status::unimplemented("the nodes run different Duolog versions: finish the upgrade"))
}

/// Performs the steps that follow a [`Begin`]. An error ends the returned stream.
pub(crate) async fn serve(shared: &Shared, mut steps: Messages) -> Result<Messages, Status> {
    let Begin { group, prefix, epoch, with_uncommitted, urgent_after, base } = receive(&mut steps).await?;
    let group = shared.group(group).ok_or_else(|| Status::unavailable("the replica has moved; retry"))?;
    let bucket = shared.options.bucket.as_ref().ok_or_else(|| Status::failed_precondition(super::NO_BUCKET))?;
    // The collecting node reads all the time, and there is one reply per object.
    let (sender, receiver) = mpsc::unbounded_channel();
    let reports = sender.clone();
    let applied = *group.applied().borrow();
    let uploader = Uploader {
        node: group.node_id(),
        term: Term(applied.map_or(0, |mark| mark.term)),
        objects: bucket.objects(&prefix),
        epoch,
        turns: shared.backup_turns.clone(),
        report: Box::new(move |work| drop(reports.send(Ok(encode(&Reply::Progress(work)))))),
        packs: Vec::new(),
        packed_next: LogIndex(0),
        // This may be the last replica, so a backup without the batches that are lost is better than none.
        lost: with_uncommitted.then(Vec::new),
    };
    let urgent_at = urgent_after.and_then(|duration| Instant::now().checked_add(duration));
    let source = Source { group: group.clone(), with_uncommitted, urgent_at, uploader };
    group.tasks().spawn("backup", Some(group.id()), async move {
        // A send fails if the collecting node has closed the stream.
        let end_step = || drop(sender.send(Ok(encode(&Reply::Done(None)))));
        let result = tokio::select! {
            biased;
            () = sender.closed() => return,
            result = source.run(base, steps, end_step) => result,
        };
        let reply = result.map(|uploaded| encode(&Reply::Done(Some(Box::new(uploaded)))));
        let _ = sender.send(reply.map_err(|error| Status::unavailable(error.to_string())));
    });
    Ok(UnboundedReceiverStream::new(receiver).boxed())
}

struct Source {
    group: Arc<RaftGroup>,
    with_uncommitted: bool,
    urgent_at: Option<Instant>,
    uploader: Uploader,
}

struct Checkpoint {
    dir: Scratch,
    applied: Option<Mark>,
}

fn new_scratch(group: &RaftGroup) -> Scratch {
    Scratch(group.cell.scratch_dir().join(format!("outgoing-{}", uuid::Uuid::new_v4())))
}

impl Source {
    async fn run(mut self, mut base: Base, mut steps: Messages, end_step: impl Fn()) -> io::Result<Uploaded> {
        let group = self.group.clone();
        // A rebuild may have lost entries of the previous backup, and other entries then have their indexes.
        let term = group.current_leadership().term;
        if rules::is_between(base.term, term) {
            base = Base::default();
        }
        // An older state may point to batches that the reused packs lack.
        self.until_applied(base.applied_next).await?;
        self.uploader.reuse(&self.live_batches(), &group.maintenance.live_sizes(), base.packs).await?;
        let mut paused = None;
        let mut checkpoint = None;
        let last = loop {
            match receive(&mut steps).await.map_err(io::Error::other)? {
                Step::Packs => {
                    // Read this first: an entry must not be taken for dead because its rows do not exist yet.
                    let end = group.applied_next();
                    self.uploader.pack_below(&self.live_batches(), end).await?;
                }
                // The checkpoint needs its batches even if log start offsets advance meanwhile.
                Step::PauseCleaner => paused = Some(group.maintenance.cleaner.pause().await),
                Step::Checkpoint => checkpoint = Some(self.checkpoint().await?),
                Step::Finish { last } => break last,
            }
            end_step();
        };
        let log_end = match last {
            Some(last) => self.until_applied(last.0 + 1).await.map(|()| last.0 + 1)?,
            None => group.log().last().map_or(0, |(_, index)| index.0 + 1),
        };
        if rules::is_between(term, group.current_leadership().term) {
            return Err(io::Error::other("the broker group was rebuilt during the backup; retry"));
        }
        let (paused, checkpoint) =
            paused.zip(checkpoint).ok_or_else(|| io::Error::other("the backup has skipped a step"))?;
        self.finish(checkpoint, log_end, paused, base.parts).await
    }

    fn live_batches(&self) -> LiveBatches {
        let mut live = self.group.maintenance.live_batches(duolog_scheduler::Work::Upload);
        live.urgent_at = self.urgent_at;
        live
    }

    async fn until_applied(&self, applied_next: u64) -> io::Result<()> {
        self.group.note_read();
        let mut applied = self.group.applied();
        let reached = applied.wait_for(|mark| mark.map_or(0, |mark| mark.index + 1) >= applied_next);
        if !matches!(tokio::time::timeout(APPLY_LIMIT, reached).await, Ok(Ok(_))) {
            return Err(io::Error::other("the replica lags behind the leader; retry"));
        }
        Ok(())
    }

    async fn checkpoint(&self) -> io::Result<Checkpoint> {
        let group = self.group.clone();
        blocking(move || {
            let dir = new_scratch(&group);
            let applied = group.cell.copy_to(&dir.0)?;
            Ok(Checkpoint { dir, applied })
        })
        .await
    }

    async fn finish(
        mut self,
        Checkpoint { dir, applied }: Checkpoint,
        log_end: u64,
        paused: MutexGuard<'_, ()>,
        known: Vec<FilePart>,
    ) -> io::Result<Uploaded> {
        let group = self.group.clone();
        let open = move || {
            // An open state adds and compacts files. The next backup can reuse only those that the replica has too.
            let is_at_end = applied.is_some_and(|mark| mark.index + 1 >= log_end);
            let unopened = new_scratch(&group);
            if is_at_end {
                link(&dir, &unopened)?;
            }
            let state = group.cell.apply_to_copy(&dir.0, log_end)?;
            if !is_at_end {
                state.files().checkpoint(&unopened.0)?;
            }
            Ok((dir, unopened, state))
        };
        let (dir, unopened, state) = blocking(open).await?;
        let last = state.applied().ok_or_else(|| io::Error::other("the replica has applied nothing yet"))?;
        let broker_groups = state.topology().groups.len() as u32;
        let splits = state.topology().splits.clone();
        let new_child = state.topology().running_split().map(|(_, child)| child);
        let last_child = state.files().last_split()?.map(|(child, _)| child);
        // Repairs and the cleaning of a full disk wait for these reads, so they must not yield to clients.
        let live = LiveBatches::new(
            state.files(),
            self.group.maintenance.sources.clone(),
            duolog_scheduler::Work::UrgentCleaning,
        );
        if !self.group.injected_bugs().lost_last_pack() {
            self.uploader.pack_below(&live, LogIndex(last.index + 1)).await?;
        }
        let warnings = self.warnings(applied, last)?;
        drop(paused);
        let close = move || {
            // This reads a row per tiered run, so the cleaner must not wait for it.
            let tiered = state.tiered_objects();
            drop((live, state, dir));
            Ok((unopened, tiered?))
        };
        let (dir, tiered) = blocking(close).await?;
        let state = self.uploader.state(&dir.0, known).await?;
        let broker_group = self.group.id();
        let node_id = self.group.node_id();
        let Mark { term, index } = last;
        let manifest = GroupManifest { broker_group, node_id, term, index, state, packs: self.uploader.packs, tiered };
        Ok(Uploaded { manifest, broker_groups, splits, new_child, last_child, warnings })
    }

    fn warnings(&self, applied: Option<Mark>, last: Mark) -> io::Result<Vec<String>> {
        let id = self.group.id();
        let mut warnings = Vec::new();
        if self.with_uncommitted && applied != Some(last) {
            // Only a leader truncates entries, and its log is then the better backup.
            if !self.group.log().term_of(LogIndex(last.index)).is_ok_and(|term| term == Some(Term(last.term))) {
                return Err(io::Error::other(
                    "entries were truncated during the backup: another node is the leader, so back up committed entries only",
                ));
            }
            let count = last.index + 1 - applied.map_or(0, |mark| mark.index + 1);
            tracing::info!(broker_group = %id, count, "the backup includes entries that are not yet applied on this node");
        }
        let lost = self.uploader.lost.as_deref().unwrap_or_default();
        if let Some(first) = lost.iter().min() {
            warnings.push(format!(
                "broker group {id}: without {} corrupt or missing batches, starting at log index {first}, that no other node could provide",
                lost.len()
            ));
        }
        Ok(warnings)
    }
}

/// Fills a new directory with hard links to the files of another. Blocks.
fn link(from: &Scratch, to: &Scratch) -> io::Result<()> {
    fs::create_dir(&to.0)?;
    file_sizes(&from.0)?.keys().try_for_each(|name| fs::hard_link(from.0.join(name), to.0.join(name)))
}
