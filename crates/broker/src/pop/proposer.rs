//! The task that proposes queue updates, batched in order.
//!
//! One entry is in flight at a time. Later updates accumulate for the next one, because every entry costs a flush on
//! each replica.

use std::sync::Arc;
use std::time::Duration;

use duolog_coordinator::pop::PopUpdate;
use duolog_replication::{ProposeError, outcome};
use duolog_state::command::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::queues::{QueueEpoch, Submitted};
use crate::api::ItemResult;
use crate::error::BrokerError;
use crate::replica::Replica;

/// Maximum updates per entry; an update has at most as many messages.
const UPDATES_MAX: usize = 1_024;
/// How long a proposal is retried while the leader has no lease.
const RETRY_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

type Replies = Vec<oneshot::Sender<ItemResult<()>>>;

/// Runs until the replica stops.
pub(crate) async fn run(replica: Arc<Replica>, mut submitted: mpsc::UnboundedReceiver<Submitted>) {
    let (queues, mut left_over) = (replica.pop_queues(), None);
    while let Some(first) = next(&mut left_over, &mut submitted).await {
        let queue_epoch = first.queue_epoch;
        let (updates, replies) = gather(first, &mut left_over, &mut submitted);
        // A failed update ends its queue epoch: no update decided after it may be proposed.
        let is_applied = queues.is_alive(queue_epoch) && propose(&replica, queue_epoch, updates).await;
        queues.ended(queue_epoch, replies.len(), is_applied);
        respond(&replica, replies, is_applied);
    }
}

/// Returns whether the updates were applied; `false` as soon as the term ends.
async fn propose(replica: &Replica, queue_epoch: QueueEpoch, updates: Vec<PopUpdate>) -> bool {
    let proposal = replica.group().proposal(&Command::Pop(updates));
    let retry_until = Instant::now() + RETRY_MAX;
    loop {
        let Ok(receiver) = replica.group().propose_as(queue_epoch.term, proposal.clone()).await else { return false };
        if replica.group().injected_bugs().deliveries() {
            return true;
        }
        let mut serving = replica.subscribe_serving();
        let applied = tokio::select! {
            biased;
            applied = receiver => applied.map(outcome),
            _ = serving.wait_for(|serving| *serving != Some(queue_epoch.term)) => return false,
        };
        match applied {
            // The leader briefly lost its lease. Retry, because dropping the queues would lose their consumer state.
            Ok(Err(ProposeError::NotLeader { leader: None })) if Instant::now() < retry_until => {
                sleep(RETRY_PAUSE).await;
            }
            applied => return matches!(applied, Ok(Ok(_))),
        }
    }
}

async fn next(
    left_over: &mut Option<Submitted>,
    submitted: &mut mpsc::UnboundedReceiver<Submitted>,
) -> Option<Submitted> {
    match left_over.take() {
        Some(first) => Some(first),
        None => submitted.recv().await,
    }
}

/// Collects the queued updates with the same epoch as the first.
fn gather(
    first: Submitted,
    left_over: &mut Option<Submitted>,
    submitted: &mut mpsc::UnboundedReceiver<Submitted>,
) -> (Vec<PopUpdate>, Replies) {
    let queue_epoch = first.queue_epoch;
    let (mut updates, mut replies) = (vec![first.update], vec![first.reply]);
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

fn respond(replica: &Replica, replies: Replies, is_applied: bool) {
    for reply in replies {
        let result = if is_applied { Ok(()) } else { Err(unknown(replica)) };
        // The receiver may be gone.
        let _ = reply.send(result);
    }
}

/// The outcome is unknown: a consumer that retries gets the messages after their invisible time.
fn unknown(replica: &Replica) -> BrokerError {
    match replica.not_leader() {
        BrokerError::NotLeader { leader: Some(leader), epoch } => {
            BrokerError::NotLeader { leader: Some(leader), epoch }
        }
        _ => BrokerError::LeaderNotAvailable,
    }
}
