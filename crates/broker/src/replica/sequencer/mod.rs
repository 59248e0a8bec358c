//! The task that drives a broker group's sequencer and releases producers by the watermarks. It runs on the group's shard.
//!
//! ```text
//!  produce ─▶ Inbox ─▶ [Sequencer] ─▶ proposals ─▶ Raft ─▶ log.append ─▶ Hook: check, LeaderLog ─▶ Appended event
//!                           ▲  │                                                                        │
//!                           │  └─ replies: "wait for (term, index, point)" ─▶ LeaderLog ─▶ released by watermarks
//!                           └──────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariant: only this task proposes batches, so their order in the log is the order in which they were sequenced.

mod backlog;
pub(crate) mod inbox;
mod logged_modes;
mod round_policy;
mod window;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::sequencer::{
    Acknowledgement, Item, ItemOutcome, Output, ProduceError, ProposedEntry, Reply, Sequencer, SequencerProposal,
    TableState, WaiterId,
};
use duolog_raft::group::Leadership;
use duolog_raft::group::proposals::outcome;
use duolog_raft::types::type_config::Proposal;
use duolog_raft::types::watermarks::Watermarks;
use duolog_record::entry::EntryHeader;
use duolog_state::rows::TopicRow;
use duolog_state::run::RunBarrier;
use duolog_state::{Command, EntryKind, Response, reader};
use duolog_types::{AckPoint, Durability, FlushPolicy, LogIndex, Term, TopicId, TopicPartition, TransactionError};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::config::Settings;
use crate::error::{BrokerError, ItemResult, NotLeaderCause};
use crate::replica::leader_log::{AckPoints, LeaderLog, position};
use crate::replica::sequencer::inbox::QueuedWrite;
use crate::replica::sequencer::logged_modes::LoggedModes;
use crate::replica::sequencer::round_policy::RoundPolicy;
use crate::replica::sequencer::window::{RateSample, Room, Window};
use crate::replica::term::StartTasks;
use crate::replica::{AckLease, Replica, Sequenced, Stored, Waiter, outcome_unknown};

/// Backoff after a rejected barrier: a new leader must first hear from a quorum.
const REOPEN_AFTER: Duration = Duration::from_millis(5);
/// Poll interval of a leader without a lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Events from the log and the state.
#[derive(Debug)]
pub(crate) enum SequencerEvent {
    /// An entry was appended to this leader's log and accepted.
    Appended(EntryHeader, LogIndex),
    /// An entry was appended to this leader's log and skipped.
    Skipped(EntryHeader),
    /// Configs with these weakest modes were appended to this leader's log.
    Configured(Term, LogIndex, BTreeMap<TopicId, Durability>),
    /// Partitions were deleted here, or moved by a split.
    PartitionsDeleted(BTreeSet<TopicPartition>),
    /// See [`Replica::fence`].
    Fence(Term, Vec<TopicPartition>, oneshot::Sender<()>),
}

/// A produce request that is not yet sequenced.
struct Unsequenced {
    reply: oneshot::Sender<ItemResult<Sequenced>>,
    ack_point: AckPoint,
    stamps_time: bool,
    partition: TopicPartition,
}

/// How a proposal ended.
enum Outcome {
    Barrier(RunBarrier, bool),
    Applied(Option<RateSample>),
    Rejected(EntryHeader),
    /// See [`probe`].
    Probe(Option<Duration>),
}

struct Task {
    replica: Arc<Replica>,
    start_tasks: StartTasks,
    sequencer: Sequencer,
    leading: Option<Term>,
    is_suspended: bool,
    waiting: HashMap<WaiterId, Unsequenced>,
    /// The number of items in `waiting`, by ack point.
    in_flight: [usize; 4],
    outcomes: FuturesUnordered<BoxFuture<'static, Outcome>>,
    reopen_at: Option<Instant>,
    /// When to check the lease again, while it is not valid.
    lease_check_at: Option<Instant>,
    rounds: RoundPolicy,
    linger_max: Duration,
    window: Window,
    modes: LoggedModes,
    /// Whether a batch with a delayed flush waits for its commit.
    needs_flush: bool,
}

/// Runs until the broker group stops. `events` is bounded by what is in flight.
pub(crate) async fn run(
    replica: Arc<Replica>,
    mut events: mpsc::UnboundedReceiver<SequencerEvent>,
    start_tasks: StartTasks,
    settings: Settings,
) {
    let group = replica.group();
    let mut leadership = group.leadership();
    let mut watermarks = group.watermarks();
    let applied = group.applied();
    let mut transferring_leadership = group.transferring_leadership();
    let mut suspension = group.suspension();
    replica.inbox().fit_to(settings.in_flight_bytes_max);
    let mut task = Task {
        replica: replica.clone(),
        start_tasks,
        sequencer: Sequencer::with_cached_producers_max(settings.cached_producers_max),
        leading: None,
        is_suspended: false,
        waiting: HashMap::new(),
        in_flight: [0; 4],
        outcomes: FuturesUnordered::new(),
        reopen_at: None,
        lease_check_at: None,
        rounds: RoundPolicy::default(),
        linger_max: settings.produce_linger_max,
        modes: LoggedModes::default(),
        needs_flush: false,
        window: Window::new(settings.in_flight_bytes_max, Instant::now()),
    };
    let mut timer = std::pin::pin!(sleep_until(Instant::now()));
    loop {
        let now = *leadership.borrow_and_update();
        task.follow_leadership(now).await;
        let is_suspended = *suspension.borrow_and_update();
        task.follow_suspension(is_suspended).await;
        // The outcome of a proposal follows its apply, and wakes this task.
        if let Some(mark) = *applied.borrow() {
            task.sequencer.applied(LogIndex(mark.index));
            task.modes.applied(LogIndex(mark.index));
        }
        // During a leadership transfer, items wait. They are then rejected with a definite failure.
        let is_paused = *transferring_leadership.borrow_and_update();
        let is_holding = task.run_rounds(is_paused).await;
        let hold_until = task.rounds.deadline().filter(|_| is_holding);
        let deadlines = [task.reopen_at, task.lease_check_at, hold_until];
        let deadline = deadlines.into_iter().flatten().min();
        if let Some(deadline) = deadline.filter(|deadline| *deadline != timer.deadline()) {
            timer.as_mut().reset(deadline);
        }
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { break },
            changed = transferring_leadership.changed(), if is_paused => if changed.is_err() { break },
            Some(event) = events.recv() => task.on_event(event).await,
            changed = watermarks.changed() => {
                if changed.is_err() { break }
                task.release(*watermarks.borrow_and_update());
            }
            Some(outcome) = task.outcomes.next() => {
                task.on_outcome(outcome).await;
                // A run of entries is applied at once.
                while let Some(Some(outcome)) = task.outcomes.next().now_or_never() {
                    task.on_outcome(outcome).await;
                }
            }
            () = &mut timer, if deadline.is_some() => {
                task.release(*watermarks.borrow_and_update());
                task.on_timer().await;
            }
            () = replica.inbox().changed() => {}
            _ = suspension.changed() => {}
        }
    }
    task.follow_leadership(Leadership::default()).await;
}

/// The task also ends with its runtime. No request may then wait for it.
impl Drop for Task {
    fn drop(&mut self) {
        self.replica.inbox().close();
        self.fail_unsequenced();
        self.replica.end_term();
    }
}

impl Task {
    /// Proposes the requests that are due. Returns whether further ones are held.
    async fn run_rounds(&mut self, is_paused: bool) -> bool {
        loop {
            if self.is_suspended {
                self.reject_unproposed().await;
            } else if !is_paused {
                self.propose().await;
            }
            let now = Instant::now();
            if self.replica.inbox().take_command_note() {
                self.window.on_command(now);
            }
            if self.window.begin_probe(now, || self.replica.inbox().backlog_bytes() > 0) {
                self.outcomes.push(Box::pin(probe(self.replica.clone()).map(Outcome::Probe)));
            }
            let held = self.rounds.held(|| self.awaited());
            if !self.replica.inbox().hold(held) && !self.replica.inbox().is_backlog_ready(self.room(now)) {
                return held.contains(&true);
            }
            if !self.sequencer.has_capacity() {
                return false;
            }
            let linger = self.replica.inbox().begin_round(self.linger_max);
            let mut is_empty = true;
            while self.sequencer.has_capacity()
                && let Some(item) = self.replica.inbox().take_item(self.room(now))
            {
                is_empty = false;
                self.window.on_item(now, item.topic, item.ack_point);
                self.submit(item).await;
            }
            if !is_empty {
                self.rounds.on_round(now, linger, self.replica.group().quorum_round_trip());
            }
        }
    }

    fn room(&self, now: Instant) -> Room {
        if self.is_suspended || self.leading.is_none() {
            return Room::UNLIMITED;
        }
        self.window.room(now, self.sequencer.in_flight_bytes() + self.sequencer.queued_bytes())
    }

    /// The ack points for which earlier requests still wait.
    fn awaited(&self) -> AckPoints {
        let appended = self.replica.leader().lock().as_ref().map(LeaderLog::awaited).unwrap_or_default();
        std::array::from_fn(|point| appended[point] || self.in_flight[point] > 0)
    }

    async fn on_timer(&mut self) {
        let now = Instant::now();
        let group = self.replica.group();
        let is_flushed = group.log().last() == group.log().flushed();
        self.rounds.on_timer(now, group.quorum_round_trip(), self.awaited(), is_flushed);
        if self.reopen_at.take_if(|at| *at <= now).is_some() {
            let output = self.sequencer.reopen();
            self.execute(output).await;
        }
    }

    /// Follows the watermarks: releases acks, moves high watermarks, wakes long polls.
    fn release(&mut self, marks: Watermarks) {
        let leased = self.replica.group().can_replicate(Term(marks.term));
        self.lease_check_at = (!leased && marks.term != 0).then(|| Instant::now() + LEASE_POLL_INTERVAL);
        let marks = if leased { marks } else { without_lease(marks) };
        let released = self.replica.leader().lock().as_mut().map(|log| log.advance(marks));
        if let Some(mut released) = released {
            if !leased {
                // A quorum has received these entries, so their acknowledgements rely on no lease.
                released.waiters.iter_mut().for_each(|waiter| waiter.sequenced.lease = None);
            }
            if self.rounds.on_acks(Instant::now(), released.shared_points) {
                self.replica.inbox().expect(released.waiters.len());
            }
            // A fetch session that follows an acknowledgement must find the partition marked.
            self.replica.purgatory().wake(&released.visible);
            acknowledge_all(released.waiters);
        }
    }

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
            self.modes = LoggedModes::default();
        }
        self.leading = leading;
        if let Some(term) = leading {
            tracing::info!(broker_group = %self.replica.id(), %term, "became leader");
            self.replica.counters.elections_won.inc();
            let output = self.sequencer.start(term, 0);
            self.execute(output).await;
        }
    }

    /// Ends all waits when a suspension begins. The term and its entries stay, because the quorum may return.
    async fn follow_suspension(&mut self, is_suspended: bool) {
        let was_suspended = std::mem::replace(&mut self.is_suspended, is_suspended);
        if is_suspended && !was_suspended {
            self.reject_unproposed().await;
            self.fail_unsequenced();
            let waiters = self.replica.leader().lock().as_mut().map(LeaderLog::take_waiters);
            self.replica.fail_waiters(waiters);
        }
    }

    async fn reject_unproposed(&mut self) {
        let output = self.sequencer.reject_unproposed();
        self.execute(output).await;
    }

    /// Responds to the items that have no log index yet. Raft may still append them.
    fn fail_unsequenced(&mut self) {
        self.in_flight = [0; 4];
        self.waiting.drain().for_each(|(_, waiting)| drop(waiting.reply.send(Err(outcome_unknown()))));
    }

    async fn submit(&mut self, QueuedWrite { items, ack_point, .. }: QueuedWrite) {
        self.in_flight[position(ack_point)] += items.len();
        let output = self.sequencer.submit_together(items.into_iter().map(|(item, reply)| {
            let stamps_time = matches!(&item, Item::Produce(item) if item.log_append_time.is_some());
            let waiting = Unsequenced { reply, ack_point, stamps_time, partition: item.partition() };
            let replaced = self.waiting.insert(item.waiter(), waiting);
            assert!(replaced.is_none(), "waiter {} was submitted twice, and would get one response", item.waiter().0);
            item
        }));
        self.execute(output).await;
    }

    async fn propose(&mut self) {
        while self.sequencer.ready_to_propose() {
            let tables = self.replica.unchecked_tables();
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
            SequencerEvent::Configured(term, index, modes) => {
                if self.leading == Some(term) {
                    self.modes.appended(index, modes);
                }
                return;
            }
            SequencerEvent::Fence(term, partitions, reply) => {
                if let Some(log) = self.replica.leader().lock().as_mut().filter(|log| log.term() == term) {
                    self.sequencer.fence(&partitions);
                    log.fenced.extend(partitions);
                    let _ = reply.send(());
                }
                return;
            }
            SequencerEvent::PartitionsDeleted(partitions) => {
                self.sequencer.partitions_deleted(&partitions);
                partitions.iter().for_each(|partition| self.modes.evict(partition.topic));
                return;
            }
        };
        self.execute(output).await;
    }

    async fn on_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Barrier(barrier, true) => {
                if self.leading == Some(barrier.term) {
                    self.replica.begin_term(barrier.term, &self.start_tasks);
                }
                let output = self.sequencer.barrier_applied(barrier);
                self.execute(output).await;
            }
            Outcome::Barrier(barrier, false) => {
                self.sequencer.barrier_rejected(barrier);
                self.reopen_at = Some(tokio::time::Instant::now() + REOPEN_AFTER);
            }
            Outcome::Applied(None) => {}
            Outcome::Applied(Some(sample)) => {
                self.window.on_applied(Instant::now(), &sample, self.replica.group().quorum_round_trip());
            }
            Outcome::Probe(took) => {
                let round_trip = self.replica.group().quorum_round_trip();
                self.window.end_probe(Instant::now(), self.replica.clock().now(), took, round_trip);
            }
            Outcome::Rejected(header) => {
                let output = self.sequencer.proposal_rejected(header);
                self.execute(output).await;
            }
        }
    }

    /// Executes the sequencer's output in order.
    async fn execute(&mut self, output: Output) {
        for ahead in &output.ahead {
            self.replica.counters.batches_ahead.inc();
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
        if std::mem::take(&mut self.needs_flush)
            && let Some(term) = self.leading
        {
            let group = self.replica.group();
            // Its flush covers the earlier entries.
            drop(group.propose_as(term, group.proposal(&Command::PartitionsBatch(Vec::new()))).await);
        }
    }

    async fn propose_barrier(&mut self, barrier: RunBarrier) {
        let proposal = Proposal {
            kind: EntryKind::RunBarrier,
            flush: FlushPolicy::Now,
            body: barrier.encode(self.replica.group().feature_level()),
        };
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
        let in_flight_bytes = self.sequencer.in_flight_bytes();
        let sample = self.window.on_entry(Instant::now(), entry.flush, entry.body.len(), in_flight_bytes);
        let flush = if sample.is_some() { FlushPolicy::Now } else { entry.flush };
        let proposal = Proposal { kind: EntryKind::Batches, flush, body: entry.body };
        match self.replica.group().propose_as(header.run_term, proposal).await {
            Ok(receiver) => self.outcomes.push(Box::pin(async move {
                let kept = matches!(receiver.await.map(outcome), Ok(Ok(_)));
                if kept { Outcome::Applied(sample) } else { Outcome::Rejected(header) }
            })),
            Err(_) => self.outcomes.push(Box::pin(std::future::ready(Outcome::Rejected(header)))),
        }
    }

    /// `point` if a gap would report the loss of an appended batch, and else the commit.
    fn reportable_point(&mut self, term: Term, topic: TopicId, point: AckPoint) -> AckPoint {
        let read = || match reader::hosted_topic(&*self.replica.unchecked_tables(), topic) {
            Ok(Some(TopicRow::Live { config, .. })) => config.weakest_durability(),
            Ok(Some(TopicRow::Deleted { .. }) | None) | Err(_) => Durability::SYNC_SYNC,
        };
        if point == AckPoint::Committed
            || self.replica.group().is_unsealed(term) && self.modes.permits(topic, point, read)
        {
            return point;
        }
        self.needs_flush = true;
        AckPoint::Committed
    }

    fn reply(&mut self, reply: Reply) {
        let Some(waiting) = self.waiting.remove(&reply.waiter) else { return };
        self.in_flight[position(waiting.ack_point)] -= 1;
        let to_sequenced = |produced: Acknowledgement, entry, lease| Sequenced {
            stored: Stored {
                base_offset: produced.base_offset,
                log_append_time: waiting.stamps_time.then_some(produced.max_timestamp),
                deferred_slot: produced.deferred_slot,
            },
            lease,
            entry,
        };
        match reply.outcome {
            ItemOutcome::WaitFor { term, index, ack_point, produced } => {
                let ack_point = self.reportable_point(term, waiting.partition.topic, ack_point);
                let lease = match ack_point {
                    AckPoint::Appended | AckPoint::Flushed => Some(AckLease { broker_group: self.replica.id(), term }),
                    AckPoint::Received | AckPoint::Committed => None,
                };
                let waiter =
                    Waiter { reply: waiting.reply, sequenced: to_sequenced(produced, Some((term, index)), lease) };
                let mut leader = self.replica.leader().lock();
                match leader.as_mut().filter(|log| log.term() == term) {
                    Some(log) => {
                        let released = log.wait(index, ack_point, waiter);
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
                    rejection_error(&self.replica, waiting.partition, rejection)
                } else {
                    rejection_error_without_lease(&self.replica, rejection)
                };
                let _ = waiting.reply.send(Err(error));
            }
        }
    }
}

/// Waits for all entries in flight, and then returns the time of an empty one. `None` if the term ends first.
async fn probe(replica: Arc<Replica>) -> Option<Duration> {
    let term = replica.term()?;
    let mut leadership = replica.group().leadership();
    let measure = async {
        let empty = Command::PartitionsBatch(Vec::new());
        term.propose(&empty).await.ok()?;
        let started_at = Instant::now();
        term.propose(&empty).await.ok()?;
        Some(started_at.elapsed())
    };
    tokio::select! {
        biased;
        took = measure => took,
        _ = leadership.wait_for(|now| now.term != term.number) => None,
    }
}

fn rejection_error(replica: &Replica, partition: TopicPartition, rejection: ProduceError) -> BrokerError {
    match rejection {
        ProduceError::Unknown => outcome_unknown(),
        ProduceError::NotLeading if replica.is_fenced(partition) => replica.reject(NotLeaderCause::PartitionMoved),
        ProduceError::NotLeading => replica.not_leader(),
        ProduceError::UnknownPartition => BrokerError::LeaderNotAvailable,
        ProduceError::IdDecided { .. } | ProduceError::IdInUse { .. } => {
            BrokerError::InvalidRecord(rejection.to_string())
        }
        ProduceError::NoSuchDeferred | ProduceError::ConflictingEnd if replica.has_moved(partition) => {
            replica.reject(NotLeaderCause::PartitionMoved)
        }
        ProduceError::NoSuchDeferred | ProduceError::ConflictingEnd => {
            BrokerError::InvalidReceipt(rejection.to_string())
        }
        ProduceError::OutOfOrderSequence { found, last } => {
            tracing::info!(broker_group = %replica.id(), found, last, "a producer's batch is out of order");
            BrokerError::OutOfOrderSequence { found, last }
        }
        ProduceError::NotCopying | ProduceError::WrongOffset { .. } => {
            BrokerError::InvalidRequest(rejection.to_string())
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
        | ProduceError::NotCopying
        | ProduceError::WrongOffset { .. }
        | ProduceError::NoSuchDeferred
        | ProduceError::ConflictingEnd
        | ProduceError::IdDecided { .. }
        | ProduceError::IdInUse { .. }
        | ProduceError::OutOfOrderSequence { .. }
        | ProduceError::TransactionEnded
        | ProduceError::TransactionOpen
        | ProduceError::StaleEpoch { .. } => replica.not_leader(),
    }
}

/// Acknowledges producers that have reached their ack point. Ignores closed connections.
fn acknowledge_all(waiters: impl IntoIterator<Item = Waiter>) {
    for waiter in waiters {
        let _ = waiter.reply.send(Ok(waiter.sequenced));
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
