//! One backup or collection at a time.
//!
//! Each raises the bucket epoch, and counts only if it commits in that epoch. Safety rests on this alone. Nodes also take turns,
//! so that a new leader does not fence a long backup of its predecessor.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use duolog_bucket::Objects;
use duolog_cluster::{Call, CallResult};
use duolog_types::bucket::BucketState;
use serde::{Deserialize, Serialize};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::service::BucketService;
use super::writers::Traces;
use crate::bucket::BackupError;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A split that takes longer probably lacks a quorum. A partial backup is still possible then.
const SPLIT_WAIT: Duration = Duration::from_secs(30);
/// How long a split keeps its precedence after it has stopped waiting, so that its request can be repeated.
const PRECEDENCE_TIME: Duration = Duration::from_secs(5);

/// While it exists, other backups and collections wait, and no split begins.
pub(crate) struct Turn<'a> {
    has_turn: &'a AtomicBool,
    _queue: MutexGuard<'a, ()>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.has_turn.store(false, Ordering::Relaxed);
    }
}

impl BucketService {
    /// Waits for the turn of a backup or a collection. A waiting split goes first.
    pub(super) async fn take_turn(&self) -> Turn<'_> {
        self.wait_while(|state| state.has_waiting_split).await;
        self.queue_for_turn().await
    }

    /// Waits for the turn of a split. Without its precedence, backups that follow each other would starve it.
    pub(crate) async fn take_turn_for_split(&self) -> Turn<'_> {
        let mut queued = std::pin::pin!(self.queue_for_turn());
        loop {
            *self.local.split_waited_at.lock() = Some(Instant::now());
            if let Ok(turn) = timeout(POLL_INTERVAL, &mut queued).await {
                *self.local.split_waited_at.lock() = None;
                return turn;
            }
        }
    }

    /// Waits until no node that responds has the turn.
    async fn queue_for_turn(&self) -> Turn<'_> {
        let queue = self.local.queue.lock().await;
        self.wait_while(|state| state.has_turn).await;
        self.local.has_turn.store(true, Ordering::Relaxed);
        Turn { has_turn: &self.local.has_turn, _queue: queue }
    }

    async fn wait_while(&self, is_busy: fn(TurnState) -> bool) {
        let calls = self.replicas.cluster.calls();
        while calls.call_each(self.live_nodes(), GetTurn).await.responses.into_values().any(is_busy) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The checks of the bucket that precede an epoch. It also waits for a split in progress.
    pub(super) async fn prepare_epoch(&self, _: &Turn<'_>) -> Result<(Objects, Traces), BackupError> {
        let (objects, _) = self.replicas.upload_target().await.map_err(BackupError::Failed)?;
        let mut topology = self.replicas.cluster.watch_topology();
        let _ = timeout(SPLIT_WAIT, topology.wait_for(|topology| topology.running_split().is_none())).await;
        Ok((objects, self.check_writers().await?))
    }

    /// Starts an epoch that belongs to the caller alone.
    pub(super) async fn raise_epoch(&self, traces: &Traces) -> Result<BucketState, BackupError> {
        let raise = |state: &mut BucketState| {
            state.epoch += 1;
            Ok(())
        };
        let state = self.replicas.update_bucket_state(&raise).await?;
        // A full bucket must not stop the collector, nor one that refuses deletions the backups.
        if let Err(error) = self.stamp_epoch(state.epoch, traces).await {
            tracing::warn!(%error, "failed to replace the stamp of the bucket epoch");
        }
        Ok(state)
    }

    /// Resolves when this node has seen the end of `epoch`.
    pub(super) async fn wait_fenced(&self, epoch: u64) {
        while !self.state().is_ok_and(|state| state.epoch > epoch) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) fn check_epoch(state: &BucketState, epoch: u64) -> Result<(), BackupError> {
    if state.epoch == epoch { Ok(()) } else { Err(fenced()) }
}

pub(super) fn overlaps_split() -> BackupError {
    BackupError::Failed(
        "the split of a broker group has interfered: retry after `duolog cluster balancer wait`".to_owned(),
    )
}

pub(super) fn fenced() -> BackupError {
    BackupError::Failed("other work on the bucket has taken over, for example after a leader change: retry".to_owned())
}

#[derive(Serialize, Deserialize)]
pub(super) struct TurnState {
    has_turn: bool,
    has_waiting_split: bool,
}

/// Asks whether a node has the turn, and whether a split waits for it there.
#[derive(Serialize, Deserialize)]
pub(super) struct GetTurn;

impl Call for GetTurn {
    const NAME: &'static str = "bucket.get_turn";
    type Service = BucketService;
    type Response = TurnState;

    async fn serve(self, service: &BucketService) -> CallResult<Self> {
        let has_waiting_split = service.local.split_waited_at.lock().is_some_and(|at| at.elapsed() < PRECEDENCE_TIME);
        let is_hidden = service.replicas.cluster.system().injected_bugs().bucket_turns();
        Ok(TurnState { has_turn: service.local.has_turn.load(Ordering::Relaxed) && !is_hidden, has_waiting_split })
    }
}
