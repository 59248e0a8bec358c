//! The local replica of a broker group: applied state, leader log and waiting requests.

pub(crate) mod append_hook;
pub(crate) mod catalog_journal;
pub(crate) mod counters;
pub(crate) mod disk_read;
mod expiry;
pub(crate) mod leader_log;
mod live_topics;
mod log_starts;
pub(crate) mod manager;
pub(crate) mod open_transactions;
pub(crate) mod purgatory;
pub(crate) mod read;
pub(crate) mod read_failures;
pub(crate) mod scrubber;
pub(crate) mod sequencer;
pub(crate) mod store;
pub(crate) mod term;
pub(crate) mod unconfirmed;
mod view;
pub(crate) mod watermark_history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use duolog_node::ThreadSafe;
use duolog_node::clock::ClusterClock;
use duolog_raft::group::{Leadership, RaftGroup};
use duolog_record::light::LightQueue;
use duolog_state::rows::TopicRow;
use duolog_state::run::EntryValidator;
use duolog_state::{StateEvent, TableReader, reader};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, Offset, ProducerId, Term, TimestampMs, TopicPartition};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::{BrokerError, ItemResult, NotLeaderCause};
use crate::replica::catalog_journal::CatalogJournal;
use crate::replica::counters::Counters;
use crate::replica::leader_log::LeaderLog;
use crate::replica::live_topics::LiveTopics;
use crate::replica::log_starts::LogStarts;
use crate::replica::open_transactions::OpenTransactions;
use crate::replica::purgatory::FetchPurgatory;
use crate::replica::read_failures::ReadFailures;
use crate::replica::sequencer::SequencerEvent;
use crate::replica::sequencer::inbox::Inbox;
use crate::replica::store::StateReader;
use crate::replica::term::retention_timer::DueChecks;
use crate::replica::term::{LeaderTerm, StartTasks};
use crate::replica::unconfirmed::Unconfirmed;
use crate::replica::view::StateView;
use crate::replica::watermark_history::WatermarkHistory;

/// Longest time that a request waits for a leader that is about to serve.
pub(crate) const PARK_MAX: Duration = Duration::from_millis(1_500);

/// An acknowledgement under `async` replication is valid only while the acknowledging node is the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckLease {
    /// The partition's broker group.
    pub broker_group: BrokerGroupId,
    /// The term in which the records were appended.
    pub term: Term,
}

/// The result of sequencing an item.
#[derive(Debug, Clone, Copy)]
#[must_use = "an acknowledgement needs a confirmation"]
pub(crate) struct Sequenced {
    stored: Stored,
    /// Set if the ack point does not require a quorum.
    lease: Option<AckLease>,
    /// The entry that carries it; `None` when it was applied before.
    pub(crate) entry: Option<(Term, LogIndex)>,
}

impl Sequenced {
    /// What the writer may be told after the confirmation.
    pub(crate) fn stored(self) -> Unconfirmed<Stored> {
        Unconfirmed::new(self.stored, self.lease)
    }
}

/// Where and when an item was stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored {
    /// Offset of the first record.
    pub(crate) base_offset: Offset,
    /// The time that the leader stamped, if it did.
    pub(crate) log_append_time: Option<TimestampMs>,
    /// The slot of a deferred batch.
    pub(crate) deferred_slot: Option<u32>,
}

/// A producer that waits for its ack point.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) reply: oneshot::Sender<ItemResult<Sequenced>>,
    pub(crate) sequenced: Sequenced,
}

/// The node's subscriptions to light queues, which outlive terms. They are called synchronously, so they must not block.
pub(crate) trait LightQueueListener: Send + Sync {
    /// A leader term of this node has begun or ended.
    fn term_changed(&self);
    /// A message with this offset in its partition was added to a light queue.
    fn light_message_added(&self, queue: &LightQueue, offset: Offset);
}

/// Idle producers by partition, with base offset and last sequence of their last batch (deferred batches have no
/// offset).
pub(crate) type IdleProducers = BTreeMap<TopicPartition, Vec<(ProducerId, (Offset, i32))>>;

/// A broker group on this node.
pub(crate) struct Replica {
    id: BrokerGroupId,
    node_id: NodeId,
    started: Instant,
    tables: RwLock<Option<Arc<StateView>>>,
    group: ThreadSafe<OnceLock<Arc<RaftGroup>>>,
    /// It begins and ends with `term`. It has its own lock, which is all that an append takes.
    /// Only the append hook may read the tables under it.
    leader: Mutex<Option<LeaderLog<Waiter>>>,
    purgatory: FetchPurgatory,
    log_starts: LogStarts,
    live_topics: LiveTopics,
    due_checks: DueChecks,
    /// An earlier scan for idle producers, and the number of later terms that have scanned.
    pub(crate) producer_scan: Mutex<(IdleProducers, u32)>,
    /// The term in which sends to light message queues need not wait. A send can arrive before its [`LeaderTerm`] exists.
    pub(crate) light_admission: tokio::sync::RwLock<Option<Term>>,
    term: watch::Sender<Option<Arc<LeaderTerm>>>,
    /// Change notifications of the applied state, by kind.
    catalog_changed: watch::Sender<u64>,
    topics_changed: watch::Sender<u64>,
    catalog_journal: Mutex<CatalogJournal>,
    inbox: Inbox,
    sequencer_events: mpsc::UnboundedSender<SequencerEvent>,
    validator: Mutex<EntryValidator>,
    listener: Arc<dyn LightQueueListener>,
    pub(crate) counters: Counters,
    pub(crate) read_failures: ReadFailures,
    pub(crate) watermark_history: WatermarkHistory,
    /// The last entry that was logged as having a corrupt batch.
    logged_corrupt: Mutex<Option<LogIndex>>,
    /// The newest catalog version of a topic that this broker group hosts.
    topics_version: AtomicU64,
    /// Whether the last probes found too few voters with free disk space for a quorum.
    quorum_lacks_disk: AtomicBool,
}

impl Replica {
    /// Returns the replica and the events for its sequencer task.
    pub(crate) fn new(
        id: BrokerGroupId,
        node_id: NodeId,
        listener: Arc<dyn LightQueueListener>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<SequencerEvent>) {
        let (sequencer_events, events) = mpsc::unbounded_channel();
        let replica = Arc::new(Self {
            id,
            node_id,
            started: Instant::now(),
            tables: RwLock::new(None),
            group: ThreadSafe::new(OnceLock::new()),
            leader: Mutex::new(None),
            purgatory: FetchPurgatory::default(),
            log_starts: LogStarts::default(),
            live_topics: LiveTopics::default(),
            due_checks: DueChecks::default(),
            producer_scan: Mutex::default(),
            light_admission: tokio::sync::RwLock::default(),
            term: watch::channel(None).0,
            catalog_changed: watch::channel(0).0,
            topics_changed: watch::channel(0).0,
            catalog_journal: Mutex::default(),
            inbox: Inbox::default(),
            sequencer_events,
            validator: Mutex::new(EntryValidator::default()),
            listener,
            counters: Counters::default(),
            read_failures: ReadFailures::default(),
            watermark_history: WatermarkHistory::default(),
            logged_corrupt: Mutex::new(None),
            topics_version: AtomicU64::new(0),
            quorum_lacks_disk: AtomicBool::new(false),
        });
        (replica, events)
    }

    /// Connects the replica, once it is open.
    pub(crate) fn attach(&self, group: Arc<RaftGroup>) {
        assert!(self.group.set(group).is_ok(), "a runtime is attached once");
    }

    pub(crate) fn id(&self) -> BrokerGroupId {
        self.id
    }

    /// Milliseconds of a clock that only this runtime uses.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The replica.
    pub(crate) fn group(&self) -> &Arc<RaftGroup> {
        self.group.get().expect("attached before requests come in")
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        self.group().clock()
    }

    /// The applied state. A lookup in a partition that a split has moved fails, which clients see as `NotLeader`.
    pub(crate) fn tables(&self) -> Arc<dyn TableReader> {
        self.tables.read().clone().expect("opened before requests come in")
    }

    /// The applied state, in which a moved partition looks deleted. It is for the sequencer, and for scans that skip such partitions.
    pub(crate) fn unchecked_tables(&self) -> Arc<dyn StateReader> {
        self.tables.read().as_ref().expect("opened before requests come in").unchecked.clone()
    }

    fn set_tables(&self, unchecked: Arc<dyn StateReader>) {
        *self.tables.write() = Some(Arc::new(StateView { unchecked, rejections: self.counters.not_leader.clone() }));
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.group().current_leadership()
    }

    /// Whether this node leads and is not suspended. A new leader may still wait for its barrier.
    pub(crate) fn accepts_requests(&self) -> bool {
        self.leadership().is_self && !self.group().is_suspended()
    }

    pub(crate) fn leader(&self) -> &Mutex<Option<LeaderLog<Waiter>>> {
        &self.leader
    }

    /// The term that this node serves now.
    pub(crate) fn term(&self) -> Option<Arc<LeaderTerm>> {
        let term = self.term.borrow().clone();
        term.filter(|term| self.leads(term.number))
    }

    /// Watches the start and the end of terms, for a task of the node.
    pub(crate) fn subscribe_term(&self) -> watch::Receiver<Option<Arc<LeaderTerm>>> {
        self.term.subscribe()
    }

    pub(crate) fn subscribe_catalog(&self) -> watch::Receiver<u64> {
        self.catalog_changed.subscribe()
    }

    pub(crate) fn catalog_journal(&self) -> &Mutex<CatalogJournal> {
        &self.catalog_journal
    }

    pub(crate) fn subscribe_topics(&self) -> watch::Receiver<u64> {
        self.topics_changed.subscribe()
    }

    fn bump(sender: &watch::Sender<u64>) {
        sender.send_modify(|count| *count += 1);
    }

    /// The long polls of this broker group.
    pub(crate) fn purgatory(&self) -> &FetchPurgatory {
        &self.purgatory
    }

    /// Starts serving a term, once all earlier terms are applied. A later run of the same term is a no-op.
    fn begin_term(self: &Arc<Self>, term: Term, start_tasks: &StartTasks) {
        // Only the sequencer begins and ends terms, and it appends no batch before this returns.
        if self.leader.lock().as_ref().is_some_and(|log| log.term() == term) {
            return;
        }
        let mut log = LeaderLog::new(term);
        match reader::all_open_transactions(&*self.tables()) {
            Ok(_) if self.group.get().is_some_and(|group| group.injected_bugs().open_transactions()) => {}
            Ok(open) => log.transactions = OpenTransactions::new(open),
            Err(error) => return self.fail(format!("the state of broker group {} cannot be read: {error}", self.id)),
        }
        *self.leader.lock() = Some(log);
        let (term, receivers) = LeaderTerm::new(self.clone(), term);
        // Apply must see the term before its tasks read the state, or they could miss a timer.
        self.term.send_replace(Some(term.clone()));
        start_tasks(&term, receivers);
        self.listener.term_changed();
        self.purgatory.wake_all();
    }

    /// Ends the term. All waiters get a retriable "outcome unknown", never a definite failure.
    fn end_term(&self) {
        if let Some(term) = self.term.send_replace(None) {
            term.stop();
        }
        let ended = self.leader.lock().take();
        if ended.is_some() {
            self.listener.term_changed();
        }
        self.fail_waiters(ended.map(|mut log| log.take_waiters()));
    }

    /// Responds to producers whose batches may or may not be kept, and lets the long polls check the leader again.
    fn fail_waiters(&self, waiters: Option<Vec<Waiter>>) {
        for waiter in waiters.into_iter().flatten() {
            // The connection may be closed.
            let _ = waiter.reply.send(Err(outcome_unknown()));
        }
        self.purgatory.wake_all();
    }

    /// A `NotLeader` whose cause is the present state of the leadership.
    pub(crate) fn not_leader(&self) -> BrokerError {
        let leadership = self.leadership();
        let cause = if !leadership.is_self {
            NotLeaderCause::NotElected
        } else if self.group().is_suspended() {
            NotLeaderCause::Suspended
        } else if !self.group().lease_is_valid(leadership.term) {
            NotLeaderCause::NoLease
        } else {
            NotLeaderCause::NotReady
        };
        self.reject(cause)
    }

    /// Counts and returns a `NotLeader`.
    pub(crate) fn reject(&self, cause: NotLeaderCause) -> BrokerError {
        self.counters.not_leader.count(cause);
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|leader| *leader != self.node_id);
        BrokerError::NotLeader { leader, epoch: leader.map(|_| leadership.term.leader_epoch()), cause }
    }

    /// The leader log, if it serves the partition.
    fn serving<'a>(
        &self,
        log: Option<&'a LeaderLog<Waiter>>,
        partition: TopicPartition,
    ) -> ItemResult<&'a LeaderLog<Waiter>> {
        let log = log.ok_or_else(|| self.not_leader())?;
        if log.fenced.contains(&partition) { Err(self.reject(NotLeaderCause::PartitionMoved)) } else { Ok(log) }
    }

    /// Whether the replica has stopped. Its long polls are woken then and must end, because they delay its deletion.
    pub(crate) fn is_closed(&self) -> bool {
        self.inbox.is_closed()
    }

    /// Whether this node serves the present term.
    pub(crate) fn serves(&self) -> bool {
        let number = self.term.borrow().as_ref().map(|term| term.number);
        number.is_some_and(|number| self.leads(number))
    }

    /// A consumer must not stay at a follower that is cut off, lags or was removed.
    pub(crate) fn follows_leader(&self) -> bool {
        self.group().hears_leader() && self.group().is_in_sync()
    }

    /// The followers on these nodes to which this leader may direct a consumer.
    pub(crate) fn close_followers_among(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        if nodes.is_empty() {
            return Vec::new();
        }
        self.group().close_followers().into_iter().filter(|node| nodes.contains(node)).collect()
    }

    /// Raft knows of a new leader shortly before the term is stopped.
    pub(crate) fn leads(&self, term: Term) -> bool {
        let leadership = self.leadership();
        leadership.is_self && leadership.term == term
    }

    /// Waits until this node serves a term and returns it. Parked requests resume in any order.
    ///
    /// # Errors
    /// `NotLeader` if this node is not the leader, is suspended, or the deadline passes.
    pub(crate) async fn served_term(&self, deadline: tokio::time::Instant) -> ItemResult<Arc<LeaderTerm>> {
        if self.group().is_suspended() {
            return Err(self.not_leader());
        }
        if let Some(term) = self.term() {
            return Ok(term);
        }
        let mut serving = self.term.subscribe();
        let mut leadership = self.group().leadership();
        loop {
            let now = *leadership.borrow_and_update();
            if !now.is_self {
                return Err(self.not_leader());
            }
            if let Some(term) = serving.borrow_and_update().clone().filter(|term| term.number == now.term) {
                return Ok(term);
            }
            tokio::select! {
                changed = serving.changed() => changed.map_err(|_| self.not_leader())?,
                changed = leadership.changed() => changed.map_err(|_| self.not_leader())?,
                () = tokio::time::sleep_until(deadline) => return Err(self.not_leader()),
            }
        }
    }

    /// As [`Self::served_term`], and requires a valid lease. The wait for a renewal may outlast the deadline.
    pub(crate) async fn leased_term(&self, deadline: tokio::time::Instant) -> ItemResult<Arc<LeaderTerm>> {
        let term = self.served_term(deadline).await?;
        if term.await_lease().await { Ok(term) } else { Err(self.not_leader()) }
    }

    /// High watermark and log end of a partition that this node serves; `None` when it is not hosted here.
    pub(crate) fn ends(&self, partition: TopicPartition) -> Result<Option<(Offset, Offset)>, BrokerError> {
        let term = {
            let leader = self.leader.lock();
            let log = self.serving(leader.as_ref(), partition)?;
            if let Some(ends) = log.ends(partition) {
                return Ok(Some(ends));
            }
            log.term()
        };
        let end = reader::log_end(&*self.tables(), partition)?;
        let mut leader = self.leader.lock();
        let log = leader.as_mut().filter(|log| log.term() == term).ok_or_else(|| self.not_leader())?;
        if let Some(ends) = log.ends(partition) {
            return Ok(Some(ends));
        }
        // Only a deletion removes a partition from the leader log. Otherwise nothing was appended, so the applied end is the log end.
        if let Some(end) = end.filter(|_| !log.is_deleted(partition.topic)) {
            log.learn(partition, end);
        }
        Ok(end.map(|end| (end, end)))
    }

    /// The applied log start offset of a partition; 0 when it is not hosted here. It may lag the tables during an apply.
    pub(crate) fn log_start(&self, partition: TopicPartition) -> ItemResult<Offset> {
        let read = || reader::partition_row(&*self.tables(), partition).map(|row| row.map(|row| row.log_start));
        Ok(self.log_starts.get_or_read(partition, read)?.unwrap_or_default())
    }

    /// It rises when a log start moves, a partition is deleted or moved, or a snapshot replaces the state.
    pub(crate) fn log_starts_version(&self) -> u64 {
        self.log_starts.invalidations()
    }

    /// Stops serving partitions for the rest of a term. No batch of them follows an entry that is proposed after this returns.
    pub(crate) async fn fence(&self, term: Term, partitions: Vec<TopicPartition>) -> ItemResult<()> {
        let (reply, fenced) = oneshot::channel();
        // A failed send drops the reply.
        let _ = self.sequencer_events.send(SequencerEvent::Fence(term, partitions, reply));
        fenced.await.map_err(|_| self.not_leader())
    }

    pub(crate) fn is_fenced(&self, partition: TopicPartition) -> bool {
        self.leader.lock().as_ref().is_some_and(|log| log.fenced.contains(&partition))
    }

    pub(crate) fn fenced_count(&self) -> usize {
        self.leader.lock().as_ref().map_or(0, |log| log.fenced.len())
    }

    /// Whether an applied split has moved a partition. Apply then rejects every command that names it.
    pub(crate) fn has_moved(&self, partition: TopicPartition) -> bool {
        matches!(reader::moved_to(&*self.tables(), partition), Ok(Some(_)))
    }

    /// The last stable offset of a partition that this node serves, for a high watermark that was read earlier. It is
    /// below the log start offset if records of an open transaction were deleted.
    pub(crate) fn last_stable_offset(&self, partition: TopicPartition, high_watermark: Offset) -> ItemResult<Offset> {
        let leader = self.leader.lock();
        let log = self.serving(leader.as_ref(), partition)?;
        Ok(log.transactions.first_offset(partition).map_or(high_watermark, |first| first.min(high_watermark)))
    }

    /// The term in which this node serves as a coordinator now.
    ///
    /// # Errors
    /// `CoordinatorLoading`, `NotCoordinator`.
    pub(crate) async fn coordinator_term(&self) -> ItemResult<Arc<LeaderTerm>> {
        match self.served_term(tokio::time::Instant::now() + PARK_MAX).await {
            Ok(term) if term.await_lease().await => Ok(term),
            Err(_) if self.accepts_requests() => Err(BrokerError::CoordinatorLoading),
            Ok(_) | Err(_) => {
                self.wait_for_handover().await;
                Err(BrokerError::NotCoordinator)
            }
        }
    }

    /// Waits for the end of a leadership transfer that has ended this node's lease.
    ///
    /// A client that gets NOT_COORDINATOR earlier finds the old coordinator again. librdkafka 2.16 then backs off for up to 3 s.
    /// A suspension ends the wait: on a hung disk, the transfer lasts until its timeout, although the successor leads.
    pub(crate) async fn wait_for_handover(&self) {
        if self.term().is_none_or(|term| !term.has_lease()) {
            let mut transferring = self.group().transferring_leadership();
            self.group().unless_suspended(transferring.wait_for(|is_transferring| !is_transferring)).await;
        }
    }

    /// The term in which this node must list the broker group's consumer groups and transactional ids. `None` if another node does.
    ///
    /// # Errors
    /// `CoordinatorLoading` while no node is known to serve them. `NotCoordinator` if this node resigns meanwhile.
    pub(crate) async fn listing_term(&self) -> ItemResult<Option<Arc<LeaderTerm>>> {
        let is_led_elsewhere = || self.leadership().leader.is_some_and(|leader| leader != self.node_id);
        if is_led_elsewhere() {
            return Ok(None);
        }
        match self.coordinator_term().await {
            Ok(term) => Ok(Some(term)),
            // The successor may have answered the client before it took over, so a retry here would hide the gap.
            Err(_) if is_led_elsewhere() => Err(BrokerError::NotCoordinator),
            Err(_) => Err(BrokerError::CoordinatorLoading),
        }
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    pub(crate) fn topics_version(&self) -> u64 {
        self.topics_version.load(Ordering::Relaxed)
    }

    pub(crate) fn quorum_lacks_disk(&self) -> bool {
        self.quorum_lacks_disk.load(Ordering::Relaxed)
    }

    pub(crate) fn set_quorum_lacks_disk(&self, lacks_disk: bool) {
        self.quorum_lacks_disk.store(lacks_disk, Ordering::Relaxed);
    }

    /// Marks the replica as failed, which stops the node.
    pub(crate) fn fail(&self, reason: String) {
        self.group().fail(reason);
    }

    /// The entry validator of the append hook.
    pub(crate) fn validator(&self) -> &Mutex<EntryValidator> {
        &self.validator
    }
}

/// The error for a batch that may or may not be kept.
///
/// `NotLeader` would be wrong: clients treat it as a definite failure and reuse the sequences for other batches.
pub(crate) fn outcome_unknown() -> BrokerError {
    BrokerError::RequestTimedOut("the leader has lost its term or its quorum; the batch may have been kept".to_owned())
}

impl Replica {
    /// The state was opened or replaced by a snapshot; later reads must use `tables`.
    fn opened(&self, tables: Arc<dyn StateReader>) {
        let topics = reader::hosted_topics(&*tables);
        self.live_topics.load(topics.as_deref().ok());
        match topics {
            Ok(topics) => {
                if !topics.is_empty() {
                    self.due_checks.note_old_topics();
                }
                let versions = topics.iter().map(|(_, row)| match row {
                    TopicRow::Live { catalog_version, .. } | TopicRow::Deleted { catalog_version } => *catalog_version,
                });
                self.topics_version.fetch_max(versions.max().unwrap_or(0), Ordering::Relaxed);
            }
            Err(error) => tracing::error!(broker_group = %self.id, %error, "failed to read the hosted topics"),
        }
        self.set_tables(tables);
        *self.catalog_journal.lock() = CatalogJournal::default();
        self.log_starts.invalidate_all();
        Self::bump(&self.catalog_changed);
        Self::bump(&self.topics_changed);
    }

    /// Entries up to `index` were applied.
    fn applied(&self, index: LogIndex, events: &[StateEvent]) {
        let mut touched = Vec::with_capacity(events.len());
        let mut deleted = BTreeSet::new();
        // The partitions of the topics that were upserted or deleted.
        let mut changed = Vec::new();
        let mut catalog = false;
        for event in events {
            match event {
                StateEvent::BatchApplied { partition, .. } => touched.push(*partition),
                // The tail keeps batches that were applied before they were visible. Their bytes may be dead now.
                StateEvent::BatchesRewritten { partition } | StateEvent::LocalStartAdvanced { partition } => {
                    touched.push(*partition);
                }
                StateEvent::PartitionDeleted { partition } => {
                    self.log_starts.invalidate(*partition);
                    self.live_topics.remove(partition.topic);
                    deleted.insert(*partition);
                    changed.push(*partition);
                }
                StateEvent::PartitionMoved { partition } => {
                    self.log_starts.invalidate(*partition);
                    deleted.insert(*partition);
                    changed.push(*partition);
                }
                StateEvent::CatalogChanged { version, change } => {
                    self.catalog_journal.lock().record(*version, *change);
                    catalog = true;
                }
                StateEvent::TopicUpserted { topic_id, catalog_version, partitions } => {
                    self.live_topics.insert(*topic_id);
                    self.topics_version.fetch_max(*catalog_version, Ordering::Relaxed);
                    changed.extend(partitions.iter().map(|&partition| TopicPartition { topic: *topic_id, partition }));
                }
                StateEvent::OffsetPulledBack { group, partition, from, to } => {
                    tracing::warn!(
                        consumer_group = %group, %partition, %from, %to,
                        "truncated a committed offset that was beyond the log end after an allowed loss"
                    );
                }
                StateEvent::LightMessageAdded { queue, offset } => self.listener.light_message_added(queue, *offset),
                StateEvent::LogStartAdvanced { partition, .. } => self.log_starts.invalidate(*partition),
                StateEvent::TimerSet { .. }
                | StateEvent::DeferredStored { .. }
                | StateEvent::OffsetsExpired { .. }
                | StateEvent::ProducersExpired { .. }
                | StateEvent::OffsetsChanged { .. }
                | StateEvent::GroupChanged { .. }
                | StateEvent::GroupDeleted { .. } => {}
            }
        }
        let readable;
        if let Some(leader) = self.leader.lock().as_mut() {
            leader.applied(index, touched);
            for event in events {
                if let StateEvent::BatchesRewritten { partition }
                | StateEvent::LocalStartAdvanced { partition }
                | StateEvent::LogStartAdvanced { partition, .. } = event
                {
                    leader.invalidate_applied(*partition);
                }
            }
            readable = leader.transactions.applied(index);
            for partition in &deleted {
                leader.remove_partition(*partition);
            }
        } else {
            // A follower serves a batch once it is applied.
            readable = touched;
        }
        if !readable.is_empty() {
            self.purgatory.wake(&readable);
        }
        let term = self.term.borrow().clone();
        if let Some(term) = term {
            term.applied(events, &deleted);
        }
        if !deleted.is_empty() {
            // The send fails only when the replica stops.
            let _ = self.sequencer_events.send(SequencerEvent::PartitionsDeleted(deleted));
        }
        if catalog {
            Self::bump(&self.catalog_changed);
        }
        if !changed.is_empty() {
            Self::bump(&self.topics_changed);
            self.purgatory.wake_all_of(&changed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use duolog_state::rows::Applied;
    use duolog_state::tables::Row;
    use duolog_state::{StateError, TableId, TableReader};
    use duolog_types::TopicId;

    use super::*;

    struct NoListener;

    impl LightQueueListener for NoListener {
        fn term_changed(&self) {}
        fn light_message_added(&self, _: &LightQueue, _: Offset) {}
    }

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    /// Empty tables. During a read, the shard moves the end of the partition to 7.
    struct RacingTables(Weak<Replica>);

    impl TableReader for RacingTables {
        fn get(&self, _: TableId, _: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
            let replica = self.0.upgrade().unwrap();
            let mut leader = replica.leader.try_lock().expect("the shard does not wait for a read");
            leader.as_mut().unwrap().learn(PARTITION, Offset(7));
            Ok(None)
        }

        fn last(&self, _: TableId, _: &[u8], _: &[u8]) -> Result<Option<Row>, StateError> {
            Ok(None)
        }

        fn scan(&self, _: TableId, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Vec<Row>, StateError> {
            Ok(Vec::new())
        }
    }

    impl StateReader for RacingTables {
        fn state_hash(&self) -> Result<(Option<Applied>, u64), StateError> {
            Ok((None, 0))
        }
    }

    #[test]
    fn ends_are_read_without_the_lock_and_a_concurrent_append_wins() {
        let (replica, _events) = Replica::new(BrokerGroupId(1), NodeId(0), Arc::new(NoListener));
        replica.set_tables(Arc::new(RacingTables(Arc::downgrade(&replica))));
        *replica.leader.lock() = Some(LeaderLog::new(Term(1)));
        assert_eq!(replica.ends(PARTITION), Ok(Some((Offset(7), Offset(7)))));
    }
}
