//! The task that drives a broker group's sequencer, and the one that releases producers by the watermarks.
//!
//! ```text
//!  produce ─▶ requests ─▶ [Sequencer] ─▶ proposals ─▶ Raft ─▶ log.append ─▶ Hook: check, LeaderLog ─▶ Appended event
//!                              ▲  │                                                                        │
//!                              │  └─ replies: "wait for (term, index, point)" ─▶ LeaderLog ─▶ released by watermarks
//!                              └──────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariant: only this task proposes batches, so their order in the log is the order in which they were sequenced.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use duolog_coordinator::sequencer::{
    Item, ItemOutcome, Output, ProduceError, Produced, Proposal as SequencerProposal, ProposedEntry, Reply, Sequencer,
    TableState, WaiterId,
};
use duolog_record::entry::EntryHeader;
use duolog_replication::{Leadership, Proposal, Watermarks, outcome};
use duolog_state::run::RunBarrier;
use duolog_state::{EntryKind, Response};
use duolog_types::{AckPoint, FlushPolicy, LogIndex, Term, TopicPartition, TransactionError};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::api::{AckLease, ItemResult};
use crate::error::BrokerError;
use crate::replica::{Replica, Sequenced, Waiter, outcome_unknown};

/// Byte limit of the task's queue. Front ends have a smaller limit for in-flight requests, so this bounds the abandoned
/// batches of a group without a quorum. Each holds at most about twice its size: see
/// [`crate::api::ProducePartition::records`].
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Minimum size charged per batch, for its queue slot.
const WAITING_BYTES_MIN: usize = 256;
/// Backoff after a rejected barrier: a new leader must first hear from a quorum.
const REOPEN_AFTER: Duration = Duration::from_millis(5);

/// An item to sequence.
pub(crate) struct SequenceRequest {
    /// Its waiter id comes from [`SequencerHandle::waiter`].
    pub(crate) item: Item,
    pub(crate) reply: oneshot::Sender<ItemResult<Sequenced>>,
    /// Its queue permit, held until the sequencer takes the item.
    pub(crate) room: OwnedSemaphorePermit,
}

/// Events from the log and the state.
#[derive(Debug)]
pub(crate) enum SequencerEvent {
    /// An entry was appended to this leader's log and accepted.
    Appended(EntryHeader, LogIndex),
    /// An entry was appended to this leader's log and skipped.
    Skipped(EntryHeader),
    /// Partitions were deleted.
    PartitionsDeleted(BTreeSet<TopicPartition>),
}

/// The senders of the task's queues.
pub(crate) struct SequencerHandle {
    /// Never blocks, so that pipelined batches keep their order; bounded by [`SequencerHandle::try_acquire`].
    pub(crate) requests: mpsc::UnboundedSender<SequenceRequest>,
    pub(crate) events: mpsc::UnboundedSender<SequencerEvent>,
    room: Arc<Semaphore>,
    /// Set when a batch is rejected, until half of the queue is free. Otherwise a later, smaller batch could succeed,
    /// and its producer would assume that all earlier ones did.
    is_full: AtomicBool,
    next_waiter: AtomicU64,
}

impl SequencerHandle {
    /// Allocates a unique waiter id.
    pub(crate) fn waiter(&self) -> WaiterId {
        WaiterId(self.next_waiter.fetch_add(1, Ordering::Relaxed))
    }

    /// Acquires a queue permit for a batch; `None` if the queue is full.
    pub(crate) fn try_acquire(&self, batch_bytes: usize) -> Option<OwnedSemaphorePermit> {
        if self.is_full.load(Ordering::Relaxed) {
            if self.room.available_permits() < WAITING_BYTES_MAX / 2 {
                return None;
            }
            self.is_full.store(false, Ordering::Relaxed);
        }
        let bytes = batch_bytes.clamp(WAITING_BYTES_MIN, WAITING_BYTES_MAX);
        let capacity = self.room.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)).ok();
        if capacity.is_none() {
            self.is_full.store(true, Ordering::Relaxed);
        }
        capacity
    }
}

pub(crate) struct SequencerQueues {
    requests: mpsc::UnboundedReceiver<SequenceRequest>,
    events: mpsc::UnboundedReceiver<SequencerEvent>,
}

/// The queues of one group's task. Events are bounded by what is in flight.
pub(crate) fn queues() -> (SequencerHandle, SequencerQueues) {
    let (requests, requests_rx) = mpsc::unbounded_channel();
    let (events, events_rx) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
    let handle =
        SequencerHandle { requests, events, room, is_full: AtomicBool::new(false), next_waiter: AtomicU64::new(0) };
    (handle, SequencerQueues { requests: requests_rx, events: events_rx })
}

/// A produce request that is not yet sequenced.
struct Unsequenced {
    reply: oneshot::Sender<ItemResult<Sequenced>>,
    stamps_time: bool,
}

/// How a proposal ended.
enum Outcome {
    Barrier(RunBarrier, bool),
    Batches(EntryHeader, bool),
}

struct Task {
    replica: Arc<Replica>,
    sequencer: Sequencer,
    leading: Option<Term>,
    waiting: HashMap<WaiterId, Unsequenced>,
    outcomes: FuturesUnordered<BoxFuture<'static, Outcome>>,
    reopen_at: Option<tokio::time::Instant>,
}

/// Runs until the broker group stops.
pub(crate) async fn run(replica: Arc<Replica>, mut queues: SequencerQueues) {
    let mut leadership = replica.group().leadership();
    let mut applied = replica.group().applied();
    let mut transferring_leadership = replica.group().transferring_leadership();
    let mut task = Task {
        replica,
        sequencer: Sequencer::new(),
        leading: None,
        waiting: HashMap::new(),
        outcomes: FuturesUnordered::new(),
        reopen_at: None,
    };
    loop {
        let now = *leadership.borrow_and_update();
        task.follow_leadership(now).await;
        let reopen_at = task.reopen_at.unwrap_or_else(|| tokio::time::Instant::now() + Duration::from_secs(3_600));
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { break },
            changed = transferring_leadership.changed() => if changed.is_err() { break },
            Some(event) = queues.events.recv() => task.on_event(event).await,
            Some(outcome) = task.outcomes.next(), if !task.outcomes.is_empty() => task.on_outcome(outcome).await,
            changed = applied.changed() => {
                if changed.is_err() { break }
                let mark = *applied.borrow_and_update();
                if let Some(mark) = mark { task.sequencer.applied(LogIndex(mark.index)); }
            }
            () = tokio::time::sleep_until(reopen_at), if task.reopen_at.is_some() => {
                task.reopen_at = None;
                let output = task.sequencer.reopen();
                task.execute(output).await;
            }
            request = queues.requests.recv(), if task.sequencer.has_capacity() => match request {
                Some(request) => {
                    task.submit(request).await;
                    // Tokio runs a woken task first. Without this yield, each message would get its own entry.
                    tokio::task::yield_now().await;
                    // Batch all queued requests into the same entries.
                    while task.sequencer.has_capacity() && let Ok(more) = queues.requests.try_recv() {
                        task.submit(more).await;
                    }
                }
                None => break,
            },
        }
        // During a leadership transfer, requests wait. They are then rejected with a definite failure.
        if !*transferring_leadership.borrow_and_update() {
            task.propose().await;
        }
    }
    task.follow_leadership(Leadership::default()).await;
}

impl Task {
    async fn follow_leadership(&mut self, now: Leadership) {
        let leading = now.is_self.then_some(now.term);
        if leading == self.leading {
            return;
        }
        if self.leading.is_some() {
            let output = self.sequencer.stop();
            self.execute(output).await;
            self.replica.end_term();
            self.reopen_at = None;
        }
        self.leading = leading;
        if let Some(term) = leading {
            tracing::info!(broker_group = %self.replica.id(), %term, "became leader");
            self.replica.elections_won.fetch_add(1, Ordering::Relaxed);
            let output = self.sequencer.start(term, 0);
            self.execute(output).await;
        }
    }

    async fn submit(&mut self, request: SequenceRequest) {
        drop(request.room);
        let SequenceRequest { item, reply, .. } = request;
        let stamps_time = matches!(&item, Item::Produce(item) if item.log_append_time.is_some());
        self.waiting.insert(item.waiter(), Unsequenced { reply, stamps_time });
        let output = self.sequencer.submit(item);
        self.execute(output).await;
    }

    async fn propose(&mut self) {
        while self.sequencer.ready_to_propose() {
            let tables = self.replica.tables();
            let output = self.sequencer.propose(&TableState(&*tables));
            let failed = output.failed.is_some();
            self.execute(output).await;
            if failed {
                return;
            }
        }
    }

    async fn on_event(&mut self, event: SequencerEvent) {
        let output = match event {
            SequencerEvent::Appended(header, index) => self.sequencer.proposal_appended(header, index),
            SequencerEvent::Skipped(header) => self.sequencer.proposal_rejected(header),
            SequencerEvent::PartitionsDeleted(partitions) => {
                self.sequencer.partitions_deleted(&partitions);
                return;
            }
        };
        self.execute(output).await;
    }

    async fn on_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Barrier(barrier, true) => {
                if self.leading == Some(barrier.term) {
                    self.replica.begin_term(barrier.term);
                }
                let output = self.sequencer.barrier_applied(barrier);
                self.execute(output).await;
            }
            Outcome::Barrier(barrier, false) => {
                self.sequencer.barrier_rejected(barrier);
                self.reopen_at = Some(tokio::time::Instant::now() + REOPEN_AFTER);
            }
            Outcome::Batches(_, true) => {}
            Outcome::Batches(header, false) => {
                let output = self.sequencer.proposal_rejected(header);
                self.execute(output).await;
            }
        }
    }

    /// Executes the sequencer's output in order.
    async fn execute(&mut self, output: Output) {
        for ahead in &output.ahead {
            self.replica.count_ahead();
            tracing::warn!(
                broker_group = %self.replica.id(), partition = %ahead.partition, producer_id = %ahead.producer_id,
                replicated = ahead.last, found = ahead.found,
                "accepted a batch ahead of the producer's replicated sequence: the mode allowed the loss of the batches in between"
            );
        }
        if let Some(error) = &output.failed {
            self.replica.fail(format!("the state of broker group {} cannot be read: {error}", self.replica.id()));
        }
        for proposal in output.proposals {
            match proposal {
                SequencerProposal::Barrier(barrier) => self.propose_barrier(barrier).await,
                SequencerProposal::Batches(entry) => self.propose_batches(entry).await,
            }
        }
        for reply in output.replies {
            self.reply(reply);
        }
    }

    async fn propose_barrier(&mut self, barrier: RunBarrier) {
        let proposal = Proposal { kind: EntryKind::RunBarrier, flush: FlushPolicy::Now, body: barrier.encode() };
        match self.replica.group().propose_as(barrier.term, proposal).await {
            Ok(receiver) => self.outcomes.push(Box::pin(async move {
                let opened = match receiver.await.map(outcome) {
                    Ok(Ok((_, response))) => response.0 == Response::RunOpened,
                    Ok(Err(_)) | Err(_) => false,
                };
                Outcome::Barrier(barrier, opened)
            })),
            Err(_) => self.outcomes.push(Box::pin(std::future::ready(Outcome::Barrier(barrier, false)))),
        }
    }

    async fn propose_batches(&mut self, entry: ProposedEntry) {
        let header = entry.header;
        let proposal = Proposal { kind: EntryKind::Batches, flush: entry.flush, body: entry.body };
        match self.replica.group().propose_as(header.run_term, proposal).await {
            Ok(receiver) => self.outcomes.push(Box::pin(async move {
                let kept = matches!(receiver.await.map(outcome), Ok(Ok(_)));
                Outcome::Batches(header, kept)
            })),
            Err(_) => self.outcomes.push(Box::pin(std::future::ready(Outcome::Batches(header, false)))),
        }
    }

    fn reply(&mut self, reply: Reply) {
        let Some(waiting) = self.waiting.remove(&reply.waiter) else { return };
        let to_sequenced = |produced: Produced, entry, lease| Sequenced {
            base_offset: produced.base_offset,
            log_append_time: waiting.stamps_time.then_some(produced.max_timestamp),
            lease,
            entry,
            deferred_slot: produced.deferred_slot,
        };
        match reply.answer {
            ItemOutcome::WaitFor { term, index, ack_point, produced } => {
                let lease = match ack_point {
                    AckPoint::Appended | AckPoint::Flushed => Some(AckLease { broker_group: self.replica.id(), term }),
                    AckPoint::Received | AckPoint::Committed => None,
                };
                let waiter =
                    Waiter { reply: waiting.reply, sequenced: to_sequenced(produced, Some((term, index)), lease) };
                let mut leader = self.replica.leader().lock();
                match leader.as_mut().filter(|log| log.term() == term) {
                    Some(log) => {
                        log.wait(index, ack_point, vec![waiter]);
                        let released = log.release();
                        drop(leader);
                        acknowledge_all(released);
                    }
                    None => {
                        drop(leader);
                        let _ = waiter.reply.send(Err(outcome_unknown()));
                    }
                }
            }
            ItemOutcome::Done(produced) => {
                let _ = waiting.reply.send(Ok(to_sequenced(produced, None, None)));
            }
            ItemOutcome::Rejected(rejection) => {
                // A paused leader may have stale state, and a non-retriable error would be fatal to the producer.
                let leads = self.leading.is_some_and(|term| self.replica.group().lease_is_valid(term));
                let error = if leads {
                    rejection_error(&self.replica, rejection)
                } else {
                    rejection_error_without_lease(&self.replica, rejection)
                };
                let _ = waiting.reply.send(Err(error));
            }
        }
    }
}

fn rejection_error(replica: &Replica, rejection: ProduceError) -> BrokerError {
    match rejection {
        ProduceError::Unknown => outcome_unknown(),
        ProduceError::NotLeading => replica.not_leader(),
        ProduceError::UnknownPartition => BrokerError::LeaderNotAvailable,
        ProduceError::NoSuchDeferred | ProduceError::ConflictingEnd => {
            BrokerError::InvalidReceipt(rejection.to_string())
        }
        ProduceError::OutOfOrderSequence { found, last } => {
            tracing::info!(broker_group = %replica.id(), found, last, "a producer's batch is out of order");
            BrokerError::OutOfOrderSequence { found, last }
        }
        ProduceError::TransactionEnded => TransactionError::Concurrent.into(),
        ProduceError::TransactionOpen => TransactionError::InvalidState.into(),
        ProduceError::StaleEpoch { found, current } => {
            BrokerError::InvalidProducerEpoch { found: found.0, current: current.0 }
        }
    }
}

fn rejection_error_without_lease(replica: &Replica, rejection: ProduceError) -> BrokerError {
    match rejection {
        ProduceError::Unknown => outcome_unknown(),
        ProduceError::NotLeading
        | ProduceError::UnknownPartition
        | ProduceError::NoSuchDeferred
        | ProduceError::ConflictingEnd
        | ProduceError::OutOfOrderSequence { .. }
        | ProduceError::TransactionEnded
        | ProduceError::TransactionOpen
        | ProduceError::StaleEpoch { .. } => replica.not_leader(),
    }
}

/// Acknowledges producers that have reached their ack point. Ignores closed connections.
fn acknowledge_all(waiters: Vec<Waiter>) {
    for waiter in waiters {
        let _ = waiter.reply.send(Ok(waiter.sequenced));
    }
}

/// Poll interval of a leader without a lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Follows the watermarks: releases acks, moves high watermarks, wakes long polls.
pub(crate) async fn release(replica: Arc<Replica>) {
    let mut watermarks = replica.group().watermarks();
    loop {
        let marks = *watermarks.borrow_and_update();
        let leased = replica.group().can_replicate(Term(marks.term));
        let marks = if leased { marks } else { without_lease(marks) };
        let released = replica.leader().lock().as_mut().map(|log| log.advance(marks));
        if let Some(released) = released {
            acknowledge_all(released.waiters);
            replica.purgatory().wake(&released.visible);
        }
        let open = if leased || marks.term == 0 {
            watermarks.changed().await.is_ok()
        } else {
            // A timeout rechecks the lease.
            tokio::time::timeout(LEASE_POLL_INTERVAL, watermarks.changed()).await.unwrap_or(Ok(())).is_ok()
        };
        if !open {
            return;
        }
    }
}

/// Caps the watermarks at what a quorum has received. Applies to a leader that may be deposed (paused or partitioned)
/// or whose followers accept no entries. Otherwise `async` topics could lose records acknowledged long after the lease
/// expired.
fn without_lease(marks: Watermarks) -> Watermarks {
    Watermarks {
        appended_next: marks.appended_next.min(marks.received_next),
        flushed_next: marks.flushed_next.min(marks.received_next),
        ..marks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_bounded_by_bytes_and_count() {
        let (handle, _queues) = queues();
        let mut large: Vec<_> = std::iter::from_fn(|| handle.try_acquire(1 << 20)).collect();
        assert_eq!(large.len(), 64);
        assert!(handle.try_acquire(1).is_none(), "not even a small one");
        large.truncate(33);
        assert!(handle.try_acquire(1).is_none(), "an earlier batch was rejected");
        large.truncate(32);
        assert!(handle.try_acquire(1).is_some());
        drop(large);
        assert_eq!(std::iter::from_fn(|| handle.try_acquire(1)).collect::<Vec<_>>().len(), WAITING_BYTES_MAX / 256);
        assert!(handle.try_acquire(usize::MAX).is_some(), "one alone always fits");
    }
}
