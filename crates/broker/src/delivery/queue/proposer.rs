//! The task that proposes queue updates, batched in order.
//!
//! One entry is in flight at a time. Later updates accumulate for the next one, because every entry costs a flush on
//! each replica.

use std::sync::Arc;
use std::time::Duration;

use duolog_leader::pop::PopUpdate;
use duolog_raft::group::proposals::ProposeError;
use duolog_state::command::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::replica::term::LeaderTerm;
use crate::replica::term::queues::QueueUpdate;

/// Maximum updates per entry; an update has at most as many messages.
const UPDATES_MAX: usize = 1_024;
/// How long a proposal is retried while the leader has no lease.
const RETRY_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

type Replies = Vec<oneshot::Sender<()>>;

/// Runs until the term ends.
pub(crate) async fn run(term: Arc<LeaderTerm>, mut submitted: mpsc::UnboundedReceiver<QueueUpdate>) {
    let queues = &term.queues;
    let mut left_over = None;
    while let Some(first) = next(&mut left_over, &mut submitted).await {
        let queue_epoch = first.queue_epoch;
        let (updates, mut replies) = gather(first, &mut left_over, &mut submitted);
        let count = replies.len();
        // A failed update ends its queue epoch: no update decided after it may be proposed.
        let is_applied = queues.is_alive(queue_epoch) && propose(&term, updates, &mut replies).await;
        queues.ended(queue_epoch, count, is_applied);
        for reply in replies.into_iter().filter(|_| is_applied) {
            // The receiver may be gone.
            let _ = reply.send(());
        }
    }
}

/// Returns whether the updates were applied. Those of partitions that a split has taken fail alone: their replies are dropped.
async fn propose(term: &LeaderTerm, updates: Vec<PopUpdate>, replies: &mut Replies) -> bool {
    let mut command = Command::Pop(updates);
    let retry_until = Instant::now() + RETRY_MAX;
    loop {
        let submitted = term.submit(term.replica.group().proposal(&command)).await;
        if term.replica.group().injected_bugs().deliveries() {
            return true;
        }
        match submitted.applied().await {
            // The leader briefly lost its lease, or its group has split. Retry, because dropping the queues would lose their consumer state.
            Err(ProposeError::NotLeader { leader: None }) if Instant::now() < retry_until => {
                if let Command::Pop(updates) = &mut command {
                    let all = std::mem::take(updates).into_iter().zip(std::mem::take(replies));
                    let kept: (Vec<PopUpdate>, Replies) =
                        all.filter(|(update, _)| !term.replica.has_moved(update.partition)).unzip();
                    (*updates, *replies) = kept;
                }
                if replies.is_empty() {
                    return true;
                }
                sleep(RETRY_PAUSE).await;
            }
            applied => return applied.is_ok(),
        }
    }
}

async fn next(
    left_over: &mut Option<QueueUpdate>,
    submitted: &mut mpsc::UnboundedReceiver<QueueUpdate>,
) -> Option<QueueUpdate> {
    match left_over.take() {
        Some(first) => Some(first),
        None => submitted.recv().await,
    }
}

/// Collects the queued updates with the same epoch as the first.
fn gather(
    first: QueueUpdate,
    left_over: &mut Option<QueueUpdate>,
    submitted: &mut mpsc::UnboundedReceiver<QueueUpdate>,
) -> (Vec<PopUpdate>, Replies) {
    let queue_epoch = first.queue_epoch;
    let mut updates = vec![first.update];
    let mut replies = vec![first.reply];
    while updates.len() < UPDATES_MAX {
        match submitted.try_recv() {
            Ok(more) if more.queue_epoch == queue_epoch => {
                updates.push(more.update);
                replies.push(more.reply);
            }
            Ok(other) => {
                *left_over = Some(other);
                break;
            }
            Err(_) => break,
        }
    }
    (updates, replies)
}
