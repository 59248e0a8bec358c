//! The local replica of a broker group: applied state, leader log and waiting requests.

pub(crate) mod append_hook;
pub(crate) mod bucket;
pub(crate) mod catalog_journal;
pub(crate) mod disk_read;
mod expiry;
pub(crate) mod inbox;
pub(crate) mod leader_log;
mod log_starts;
pub(crate) mod manager;
pub(crate) mod open_transactions;
pub(crate) mod purgatory;
pub(crate) mod read;
pub(crate) mod scrubber;
pub(crate) mod sequencer;
pub(crate) mod service_shard;
pub(crate) mod store;

use std::any::Any;
use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::time::Instant;

use duolog_record::entry::Deferred;
use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_replication::{ClusterClock, Leadership, RaftGroup, ThreadSafe};
use duolog_state::keys::TimerKind;
use duolog_state::rows::TopicRow;
use duolog_state::run::EntryValidator;
use duolog_state::{StateEvent, reader};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, Offset, Term, TimestampMs, TopicPartition};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot, watch};

use crate::api::{AckLease, ItemResult};
use crate::error::BrokerError;
use crate::replica::catalog_journal::CatalogJournal;
use crate::replica::inbox::Inbox;
use crate::replica::leader_log::LeaderLog;
use crate::replica::log_starts::LogStarts;
use crate::replica::open_transactions::OpenTransactions;
use crate::replica::purgatory::FetchPurgatory;
use crate::replica::sequencer::SequencerEvent;
use crate::replica::store::{StateReader, StateSink};

/// Longest time that a request waits for a leader that is about to serve.
pub(crate) const PARK_MAX: Duration = Duration::from_millis(1_500);

/// The result of sequencing an item.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequenced {
    /// Offset of the first record.
    pub(crate) base_offset: Offset,
    /// The time that the leader stamped, if it did.
    pub(crate) log_append_time: Option<TimestampMs>,
    /// See [`crate::api::Produced::lease`].
    pub(crate) lease: Option<AckLease>,
    /// The entry that carries it; `None` when it was applied before.
    pub(crate) entry: Option<(Term, LogIndex)>,
    /// The slot of a deferred batch.
    pub(crate) deferred_slot: Option<u32>,
}

/// A producer that waits for its ack point.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) reply: oneshot::Sender<ItemResult<Sequenced>>,
    pub(crate) sequenced: Sequenced,
}

/// State that a service keeps per replica. Listeners are registered before recovery and are called synchronously, so they must not block.
pub(crate) trait ReplicaListener: Send + Sync {
    /// This node is about to serve a new term as leader.
    fn term_started(&self) {}
    /// This node has stopped serving as leader.
    fn term_ended(&self) {}
    /// A message with this offset in its partition was added to a light queue.
    fn light_message_added(&self, _: &LightQueue, _: Offset) {}
    /// A half or delayed message was applied.
    fn deferred_stored(&self, _: Deferred) {}
    /// A prepared record got a new timer.
    fn timer_set(&self, _: TimerKind, _: TimestampMs) {}
    /// The deletion of these partitions was applied.
    fn partitions_deleted(&self, _: &BTreeSet<TopicPartition>) {}
}

/// A broker group on this node.
pub(crate) struct Replica {
    id: BrokerGroupId,
    node_id: NodeId,
    started: Instant,
    tables: RwLock<Option<Arc<dyn StateReader>>>,
    group: ThreadSafe<OnceLock<Arc<RaftGroup>>>,
    leader: Mutex<Option<LeaderLog<Waiter>>>,
    purgatory: FetchPurgatory,
    log_starts: LogStarts,
    /// The term that this node serves: it is the leader and has applied all earlier terms.
    serving: watch::Sender<Option<Term>>,
    /// Change notifications of the applied state, by kind.
    catalog_changed: watch::Sender<u64>,
    topics_changed: watch::Sender<u64>,
    catalog_journal: Mutex<CatalogJournal>,
    inbox: Inbox,
    sequencer_events: mpsc::UnboundedSender<SequencerEvent>,
    validator: Mutex<EntryValidator>,
    listeners: Vec<Arc<dyn ReplicaListener>>,
    /// See [`Replica::state`]. None of them may hold the replica, or it would never be freed.
    service_states: Vec<Arc<dyn Any + Send + Sync>>,
    /// Terms in which this node became the leader since startup.
    elections_won: AtomicU64,
    /// The last entry that was logged as having a corrupt batch.
    logged_corrupt: Mutex<Option<LogIndex>>,
    /// Batches accepted ahead of the replicated sequence since startup.
    ahead: AtomicU64,
    /// Oversized records skipped since startup.
    unreadable: AtomicU64,
    /// Committed offsets and idle producers that expired while this node was the leader.
    expired_offsets: AtomicU64,
    expired_producers: AtomicU64,
    compaction_counts: CompactionCounts,
    /// The light queues that the last retention check of this node found.
    pub(crate) light_queue_count: AtomicU64,
    /// The newest catalog version of a topic that this broker group hosts.
    topics_version: AtomicU64,
    /// Consumer groups that have committed offsets since the coordinator last checked.
    committing: Mutex<HashSet<GroupId>>,
    /// Whether the last probes found too few voters with free disk space for a quorum.
    quorum_lacks_disk: AtomicBool,
}

/// What compaction has done in a broker group while this node was its leader.
#[derive(Debug, Default)]
pub(crate) struct CompactionCounts {
    pub(crate) passes: AtomicU64,
    pub(crate) read_bytes: AtomicU64,
    pub(crate) removed_bytes: AtomicU64,
    pub(crate) skipped_batches: AtomicU64,
}

impl Replica {
    /// Returns the replica and the events for its sequencer task.
    pub(crate) fn new(
        id: BrokerGroupId,
        node_id: NodeId,
        listeners: Vec<Arc<dyn ReplicaListener>>,
        service_states: Vec<Arc<dyn Any + Send + Sync>>,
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
            serving: watch::channel(None).0,
            catalog_changed: watch::channel(0).0,
            topics_changed: watch::channel(0).0,
            catalog_journal: Mutex::default(),
            inbox: Inbox::default(),
            sequencer_events,
            validator: Mutex::new(EntryValidator::default()),
            listeners,
            service_states,
            elections_won: AtomicU64::new(0),
            logged_corrupt: Mutex::new(None),
            ahead: AtomicU64::new(0),
            unreadable: AtomicU64::new(0),
            expired_offsets: AtomicU64::new(0),
            expired_producers: AtomicU64::new(0),
            compaction_counts: CompactionCounts::default(),
            light_queue_count: AtomicU64::new(0),
            topics_version: AtomicU64::new(0),
            committing: Mutex::default(),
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

    /// The volatile state that a service keeps for this replica. It is found by its type, because the services are above this module.
    pub(crate) fn state<T: Any>(&self) -> &T {
        self.service_states
            .iter()
            .find_map(|state| state.downcast_ref())
            .expect("every service adds its state to a new replica")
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

    /// The applied state.
    pub(crate) fn tables(&self) -> Arc<dyn StateReader> {
        self.tables.read().clone().expect("opened before requests come in")
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.group().current_leadership()
    }

    pub(crate) fn leader(&self) -> &Mutex<Option<LeaderLog<Waiter>>> {
        &self.leader
    }

    pub(crate) fn subscribe_serving(&self) -> watch::Receiver<Option<Term>> {
        self.serving.subscribe()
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
    pub(crate) fn begin_term(&self, term: Term) {
        let mut leader = self.leader.lock();
        if leader.as_ref().is_some_and(|log| log.term() == term) {
            return;
        }
        let mut log = LeaderLog::new(term);
        match reader::all_open_transactions(&*self.tables()) {
            Ok(_) if self.group.get().is_some_and(|group| group.injected_bugs().open_transactions()) => {}
            Ok(open) => log.transactions = OpenTransactions::new(open),
            Err(error) => return self.fail(format!("the state of broker group {} cannot be read: {error}", self.id)),
        }
        *leader = Some(log);
        drop(leader);
        self.listeners.iter().for_each(|listener| listener.term_started());
        self.serving.send_replace(Some(term));
        self.purgatory.wake_all();
    }

    /// Ends the term. All waiters get a retriable "outcome unknown", never a definite failure.
    pub(crate) fn end_term(&self) {
        self.serving.send_replace(None);
        let ended = self.leader.lock().take();
        if let Some(log) = ended {
            self.listeners.iter().for_each(|listener| listener.term_ended());
            for waiter in log.end() {
                // The connection may be closed.
                let _ = waiter.reply.send(Err(outcome_unknown()));
            }
        }
        self.purgatory.wake_all();
    }

    pub(crate) fn not_leader(&self) -> BrokerError {
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|leader| *leader != self.node_id);
        BrokerError::NotLeader { leader, epoch: leader.map(|_| leadership.term.leader_epoch()) }
    }

    /// Whether the replica has stopped. Its long polls are woken then and must end, because they delay its deletion.
    pub(crate) fn is_closed(&self) -> bool {
        self.inbox.is_closed()
    }

    /// Whether this node serves the present term.
    pub(crate) fn serves(&self) -> bool {
        self.serving_term().is_some()
    }

    fn serving_term(&self) -> Option<Term> {
        let leadership = self.leadership();
        (leadership.is_self && *self.serving.borrow() == Some(leadership.term)).then_some(leadership.term)
    }

    /// Waits until this node serves a term and returns it. Parked requests resume in any order.
    ///
    /// # Errors
    /// `NotLeader` if this node is not the leader or the deadline passes.
    pub(crate) async fn served_term(&self, deadline: tokio::time::Instant) -> Result<Term, BrokerError> {
        if let Some(term) = self.serving_term() {
            return Ok(term);
        }
        let mut serving = self.serving.subscribe();
        let mut leadership = self.group().leadership();
        loop {
            let now = *leadership.borrow_and_update();
            if !now.is_self {
                return Err(self.not_leader());
            }
            if *serving.borrow_and_update() == Some(now.term) {
                return Ok(now.term);
            }
            tokio::select! {
                changed = serving.changed() => changed.map_err(|_| self.not_leader())?,
                changed = leadership.changed() => changed.map_err(|_| self.not_leader())?,
                () = tokio::time::sleep_until(deadline) => return Err(self.not_leader()),
            }
        }
    }

    /// High watermark and log end of a partition that this node serves; `None` when it is not hosted here.
    pub(crate) fn ends(&self, partition: TopicPartition) -> Result<Option<(Offset, Offset)>, BrokerError> {
        let mut leader = self.leader.lock();
        let log = leader.as_mut().ok_or_else(|| self.not_leader())?;
        if let Some(ends) = log.ends(partition) {
            return Ok(Some(ends));
        }
        // Nothing was appended in this term and the lock prevents appends, so the applied end is the log end.
        let end = reader::log_end(&*self.tables(), partition).map_err(storage)?;
        if let Some(end) = end {
            log.learn(partition, end);
        }
        Ok(end.map(|end| (end, end)))
    }

    /// The applied log start offset of a partition; 0 when it is not hosted here. It may lag the tables during an apply.
    pub(crate) fn log_start(&self, partition: TopicPartition) -> ItemResult<Offset> {
        let read = || reader::partition_row(&*self.tables(), partition).map(|row| row.map(|row| row.log_start));
        Ok(self.log_starts.get_or_read(partition, read).map_err(storage)?.unwrap_or(Offset(0)))
    }

    /// The last stable offset of a partition that this node serves, for a high watermark that was read earlier. It is
    /// below the log start offset if records of an open transaction were deleted.
    pub(crate) fn last_stable_offset(&self, partition: TopicPartition, high_watermark: Offset) -> ItemResult<Offset> {
        let leader = self.leader.lock();
        let log = leader.as_ref().ok_or_else(|| self.not_leader())?;
        Ok(log.transactions.first_offset(partition).map_or(high_watermark, |first| first.min(high_watermark)))
    }

    /// The term in which this node serves as a coordinator now.
    ///
    /// # Errors
    /// `CoordinatorLoading`, `NotCoordinator`.
    pub(crate) async fn coordinator_term(&self) -> ItemResult<Term> {
        match self.served_term(tokio::time::Instant::now() + PARK_MAX).await {
            Ok(term) if self.group().lease_is_valid(term) => Ok(term),
            Err(_) if self.leadership().is_self => Err(BrokerError::CoordinatorLoading),
            Ok(_) | Err(_) => Err(BrokerError::NotCoordinator),
        }
    }

    /// Whether this node must list the broker group's consumer groups and transactional ids. If not, another node does.
    ///
    /// # Errors
    /// `CoordinatorLoading` while no node is known to serve them. `NotCoordinator` if this node resigns meanwhile.
    pub(crate) async fn lists_as_coordinator(&self) -> ItemResult<bool> {
        let is_led_elsewhere = || self.leadership().leader.is_some_and(|leader| leader != self.node_id);
        if is_led_elsewhere() {
            return Ok(false);
        }
        match self.coordinator_term().await {
            Ok(_) => Ok(true),
            // The successor may have answered the client before it took over, so a retry here would hide the gap.
            Err(_) if is_led_elsewhere() => Err(BrokerError::NotCoordinator),
            Err(_) => Err(BrokerError::CoordinatorLoading),
        }
    }

    /// The partitions that this replica hosts.
    pub(crate) fn hosted_partitions(&self) -> Vec<TopicPartition> {
        let Ok(topics) = reader::hosted_topics(&*self.tables()) else { return Vec::new() };
        topics
            .into_iter()
            .flat_map(|(topic, row)| match row {
                TopicRow::Live { partitions, .. } => {
                    partitions.into_iter().map(|partition| TopicPartition { topic, partition }).collect::<Vec<_>>()
                }
                TopicRow::Deleted { .. } => Vec::new(),
            })
            .collect()
    }

    pub(crate) fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    pub(crate) fn elections_won(&self) -> u64 {
        self.elections_won.load(Ordering::Relaxed)
    }

    /// Counts a batch that was accepted ahead of the replicated sequence.
    pub(crate) fn count_ahead(&self) {
        self.ahead.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn ahead(&self) -> u64 {
        self.ahead.load(Ordering::Relaxed)
    }

    /// Counts an oversized record that a consumer skipped.
    pub(crate) fn count_unreadable(&self) {
        self.unreadable.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn unreadable(&self) -> u64 {
        self.unreadable.load(Ordering::Relaxed)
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

    pub(crate) fn note_committing(&self, group: &GroupId) {
        if self.serving.borrow().is_some() {
            let mut committing = self.committing.lock();
            if !committing.contains(group) {
                committing.insert(group.clone());
            }
        }
    }

    /// Consumer groups that have committed offsets since the last call.
    pub(crate) fn take_committing(&self) -> HashSet<GroupId> {
        std::mem::take(&mut *self.committing.lock())
    }

    /// Only the leader counts, so that the sum over all nodes is correct.
    fn count_expired(&self, counter: &AtomicU64, count: usize) {
        if self.serving.borrow().is_some() {
            counter.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn expired_offsets(&self) -> u64 {
        self.expired_offsets.load(Ordering::Relaxed)
    }

    pub(crate) fn expired_producers(&self) -> u64 {
        self.expired_producers.load(Ordering::Relaxed)
    }

    pub(crate) fn compaction_counts(&self) -> &CompactionCounts {
        &self.compaction_counts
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
    BrokerError::RequestTimedOut("the leader's term has ended; the batch may have been kept".to_owned())
}

/// A failed read of the state.
pub(crate) fn storage(error: impl std::fmt::Display) -> BrokerError {
    BrokerError::Storage(error.to_string())
}

impl StateSink for Replica {
    fn opened(&self, tables: Arc<dyn StateReader>) {
        match reader::hosted_topics(&*tables) {
            Ok(topics) => {
                let versions = topics.iter().map(|(_, row)| match row {
                    TopicRow::Live { catalog_version, .. } | TopicRow::Deleted { catalog_version } => *catalog_version,
                });
                self.topics_version.fetch_max(versions.max().unwrap_or(0), Ordering::Relaxed);
            }
            Err(error) => tracing::error!(broker_group = %self.id, %error, "failed to read the hosted topics"),
        }
        *self.tables.write() = Some(tables);
        *self.catalog_journal.lock() = CatalogJournal::default();
        self.log_starts.invalidate_all();
        Self::bump(&self.catalog_changed);
        Self::bump(&self.topics_changed);
    }

    fn applied(&self, index: LogIndex, events: &[StateEvent]) {
        let mut touched = Vec::new();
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
                    deleted.insert(*partition);
                    changed.push(*partition);
                }
                StateEvent::CatalogChanged { version, change } => {
                    self.catalog_journal.lock().record(*version, *change);
                    catalog = true;
                }
                StateEvent::TopicUpserted { topic_id, catalog_version, partitions } => {
                    self.topics_version.fetch_max(*catalog_version, Ordering::Relaxed);
                    changed.extend(partitions.iter().map(|&partition| TopicPartition { topic: *topic_id, partition }));
                }
                StateEvent::OffsetPulledBack { group, partition, from, to } => {
                    tracing::warn!(
                        consumer_group = %group, %partition, %from, %to,
                        "truncated a committed offset that was beyond the log end after an allowed loss"
                    );
                }
                StateEvent::TimerSet { kind, time } => {
                    self.listeners.iter().for_each(|listener| listener.timer_set(*kind, *time));
                }
                StateEvent::DeferredStored { deferred, .. } => {
                    self.listeners.iter().for_each(|listener| listener.deferred_stored(*deferred));
                }
                StateEvent::LightMessageAdded { queue, offset } => {
                    self.listeners.iter().for_each(|listener| listener.light_message_added(queue, *offset));
                }
                StateEvent::OffsetsExpired { count, .. } => self.count_expired(&self.expired_offsets, *count),
                StateEvent::ProducersExpired { count, .. } => self.count_expired(&self.expired_producers, *count),
                StateEvent::OffsetsChanged { group, .. } => self.note_committing(group),
                StateEvent::LogStartAdvanced { partition, .. } => self.log_starts.invalidate(*partition),
                StateEvent::GroupChanged { .. } | StateEvent::GroupDeleted { .. } => {}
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
        if !deleted.is_empty() {
            self.listeners.iter().for_each(|listener| listener.partitions_deleted(&deleted));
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
