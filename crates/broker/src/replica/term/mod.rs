//! The leader term: the state and the tasks that exist while this node leads a broker group.
//!
//! ```text
//!  elected ──▶ barrier is applied ──▶ LeaderTerm::new ──▶ tasks start ──▶ … ──▶ deposed ──▶ LeaderTerm::stop
//! ```
//!
//! A term starts empty, and its tasks load what they need from the applied state. This folder holds only the data that requests
//! and tasks share. The rules are in the services, and `node/leader_tasks.rs` lists the tasks.
//!
//! Each feature has a typed field, so a reader sees what a leader holds. A map of terms in each service would need its
//! own lookup and cleanup.

mod acked;
mod deletion;
pub(crate) mod groups;
pub(crate) mod locks;
mod offsets_feed;
pub(crate) mod published;
pub(crate) mod pulls;
pub(crate) mod queues;
pub(crate) mod retention_timer;
pub(crate) mod tiering;
pub(crate) mod timers;
pub(crate) mod transactions;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use duolog_node::Tasks;
use duolog_raft::group::proposals::{ProposalResult, ProposeError, outcome};
use duolog_raft::types::type_config::Proposal;
use duolog_state::{Command, Response, StateEvent};
use duolog_types::loss::LossStatus;
use duolog_types::{Term, TimestampMs, TopicPartition};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};

use self::groups::{GroupRequest, Groups};
use self::locks::LockRequest;
use self::offsets_feed::OffsetsFeed;
use self::pulls::Pulls;
use self::queues::{QueueUpdate, Queues, ShareTimers};
use self::tiering::{LocalRetention, Uploads};
use self::timers::Timers;
use self::transactions::{QueuedUpdate, Transactions};
use crate::replica::Replica;

/// How long requests wait for an expired lease. Followers that are running have begun an election by then.
const RENEWAL_WAIT_MS: u64 = 500;
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(10);
const NO_DEADLINE: u64 = u64::MAX;

/// One term in which this node leads a broker group and has applied all earlier terms.
///
/// A request may still hold it after it has stopped. Raft then rejects its proposals, and its channels are closed.
pub(crate) struct LeaderTerm {
    pub(crate) number: Term,
    /// The replica holds the term too, until the term stops.
    pub(crate) replica: Arc<Replica>,
    pub(crate) groups: Groups,
    pub(crate) offsets_feed: OffsetsFeed,
    pub(crate) transactions: Transactions,
    pub(crate) locks: mpsc::Sender<LockRequest>,
    pub(crate) queues: Queues,
    pub(crate) pulls: Pulls,
    pub(crate) share_timers: ShareTimers,
    /// The timers of deferred messages.
    pub(crate) timers: Timers,
    pub(crate) uploads: Uploads,
    pub(crate) local_retention: LocalRetention,
    /// The light queues that the last retention check found.
    pub(crate) light_queue_count: AtomicU64,
    /// The status of each loss report that needs an operator.
    pub(crate) open_losses: parking_lot::Mutex<Vec<(LossStatus, TimestampMs)>>,
    /// It keeps an older count of them from replacing a newer one.
    pub(crate) counting_losses: tokio::sync::Mutex<()>,
    /// Until when reads wait for the lease, by [`Replica::now_ms`]. The first read without a lease sets it.
    renewal_deadline_ms: AtomicU64,
    tasks: Tasks,
}

/// The receiving ends of a term's channels. Each belongs to one task.
pub(crate) struct Receivers {
    pub(crate) groups: mpsc::Receiver<GroupRequest>,
    pub(crate) transactions: mpsc::Receiver<QueuedUpdate>,
    pub(crate) locks: mpsc::Receiver<LockRequest>,
    pub(crate) queues: mpsc::UnboundedReceiver<QueueUpdate>,
}

/// Starts the tasks of a new term. It is called on the shard thread, so it must not block.
pub(crate) type StartTasks = Box<dyn Fn(&Arc<LeaderTerm>, Receivers) + Send>;

impl LeaderTerm {
    pub(super) fn new(replica: Arc<Replica>, number: Term) -> (Arc<Self>, Receivers) {
        let (groups, group_requests) = Groups::new();
        let (transactions, transaction_updates) = Transactions::new();
        let (locks, lock_requests) = mpsc::channel(locks::REQUESTS_MAX);
        let (queues, queue_updates) = Queues::new();
        let term = Self {
            number,
            tasks: replica.group().tasks().scope(),
            replica,
            groups,
            offsets_feed: OffsetsFeed::default(),
            transactions,
            locks,
            queues,
            pulls: Pulls::default(),
            share_timers: ShareTimers::default(),
            timers: Timers::default(),
            uploads: Uploads::default(),
            local_retention: LocalRetention::default(),
            light_queue_count: AtomicU64::new(0),
            open_losses: parking_lot::Mutex::default(),
            counting_losses: tokio::sync::Mutex::default(),
            renewal_deadline_ms: AtomicU64::new(NO_DEADLINE),
        };
        let receivers = Receivers {
            groups: group_requests,
            transactions: transaction_updates,
            locks: lock_requests,
            queues: queue_updates,
        };
        (Arc::new(term), receivers)
    }

    /// Cancels the tasks, which fails the requests that wait for them.
    pub(super) fn stop(self: Arc<Self>) {
        self.queues.close();
        self.transactions.retain_markers(|_| false);
        let tasks = self.tasks.clone();
        // The last handle is then that of a task, so the sequencer does not wait until large queues are freed.
        drop(self);
        tasks.cancel();
    }

    /// Follows the applied state. `deleted` has the partitions that the events delete or move.
    pub(super) fn applied(&self, events: &[StateEvent], deleted: &BTreeSet<TopicPartition>) {
        let counters = &self.replica.counters;
        for event in events {
            match event {
                StateEvent::TimerSet { kind, time } => self.timers.timer_set(*kind, *time),
                StateEvent::DeferredStored { deferred, .. } => self.timers.deferred_stored(*deferred),
                StateEvent::OffsetsChanged { group, .. } => {
                    self.groups.note_committing(group);
                    self.offsets_feed.note_change(group);
                }
                StateEvent::GroupChanged { group } | StateEvent::GroupDeleted { group } => {
                    self.offsets_feed.note_change(group);
                }
                StateEvent::OffsetsExpired { count, .. } => _ = counters.expired_offsets.inc_by(*count as u64),
                StateEvent::ProducersExpired { count, .. } => _ = counters.expired_producers.inc_by(*count as u64),
                _ => {}
            }
        }
        if !deleted.is_empty() {
            self.queues.remove_partitions(deleted);
        }
    }

    /// Whether no other leader can have been elected.
    pub(crate) fn has_lease(&self) -> bool {
        self.replica.group().lease_is_valid(self.number)
    }

    /// As [`Self::has_lease`], but it waits briefly for a renewal. On busy cores, a lease can expire without an election.
    ///
    /// All requests share one deadline per expiry, so a leader that is cut off soon rejects them at once.
    pub(super) async fn await_lease(&self) -> bool {
        while !self.has_lease() {
            let group = self.replica.group();
            let now_ms = self.replica.now_ms();
            let deadline_ms = self.renewal_deadline_ms.fetch_min(now_ms + RENEWAL_WAIT_MS, Ordering::Relaxed);
            let is_transferring = *group.transferring_leadership().borrow();
            if now_ms >= deadline_ms || is_transferring || group.is_suspended() || !self.replica.leads(self.number) {
                return false;
            }
            sleep(RENEWAL_POLL_INTERVAL).await;
        }
        if self.renewal_deadline_ms.load(Ordering::Relaxed) != NO_DEADLINE {
            self.renewal_deadline_ms.store(NO_DEADLINE, Ordering::Relaxed);
        }
        true
    }

    /// Proposes a command in this term, and waits until it is applied. Without a quorum, that wait has no limit.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Response, ProposeError> {
        let group = self.replica.group();
        Submitted(group.propose_as(self.number, group.proposal(command)).await).applied().await
    }

    /// The first half of [`Self::propose`], for a task with several entries in flight. It fixes their order in the log.
    /// Such a task serves clients, so a bulk topic gives way to its entries.
    pub(crate) async fn submit(&self, proposal: Proposal) -> Submitted {
        self.replica.inbox().note_command();
        Submitted(self.replica.group().propose_as(self.number, proposal).await)
    }

    /// Starts a task on the current runtime. The end of the term cancels it at any `await`.
    pub(crate) fn spawn<F>(self: &Arc<Self>, name: &'static str, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(name, Some(self.replica.id()), task(self.clone()));
    }

    /// As [`Self::spawn`], for background work whose panic does not stop the node.
    pub(crate) fn spawn_optional<F>(self: &Arc<Self>, name: &'static str, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_optional(name, Some(self.replica.id()), task(self.clone()));
    }

    /// As [`Self::spawn`], on the broker group's shard thread. The task must never block.
    pub(crate) fn spawn_on_shard<F>(self: &Arc<Self>, name: &'static str, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.replica.group().spawn_in(&self.tasks, name, task(self.clone()));
    }

    /// Starts an optional task that runs `check` at each of the [`Self::ticks`].
    pub(crate) fn every<S, F>(
        self: &Arc<Self>,
        name: &'static str,
        period: Duration,
        service: &S,
        check: fn(S, Arc<Self>) -> F,
    ) where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let service = service.clone();
        let mut ticks = self.ticks(period);
        self.spawn_optional(name, |term| async move {
            loop {
                ticks.tick().await;
                check(service.clone(), term.clone()).await;
            }
        });
    }

    /// The timer of a periodic check. It counts from the start of the replica. So an election starts no scan, and a series
    /// of short terms does not postpone one for ever.
    pub(crate) fn ticks(&self, period: Duration) -> Interval {
        let period = period.max(Duration::from_millis(1));
        let passed = Duration::from_millis((u128::from(self.replica.now_ms()) % period.as_millis()) as u64);
        let mut ticks = interval_at(Instant::now() + (period - passed), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    }

    #[cfg(feature = "test-util")]
    pub(crate) fn running_tasks(&self) -> Vec<&'static str> {
        self.tasks.running()
    }
}

/// A proposal whose outcome is pending. Dropping it does not withdraw the proposal.
pub(crate) struct Submitted(Result<oneshot::Receiver<ProposalResult>, ProposeError>);

impl Submitted {
    /// Waits until the proposal is applied on this node.
    pub(crate) async fn applied(self) -> Result<Response, ProposeError> {
        let result = self.0?.await.map_err(|_| ProposeError::Unknown("the Raft core has stopped".to_owned()))?;
        match outcome(result)?.1.0 {
            // It has changed nothing, as if Raft had rejected it.
            Response::Moved => Err(ProposeError::NotLeader { leader: None }),
            response => Ok(response),
        }
    }
}
