//! The queues of the partitions that a broker group leads, one per consumer group and partition.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use duolog_leader::pop::{PopQueue, PopUpdate, QueueKind};
use duolog_record::group::GroupId;
use duolog_types::{DeliveryId, Offset, TimestampMs, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::acked::AckedReceipts;
use super::published::PublishedOffset;
use crate::error::{BrokerError, ItemResult};
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};

/// Bounds of the per-queue response cache for retries with the same attempt id. A response is kept while any of its
/// messages is in flight. The cache is pruned when it has doubled, starting at the lower bound.
const ATTEMPTS_REMEMBERED: std::ops::RangeInclusive<usize> = 64..=1_024;

/// Most RocketMQ groups, and most share groups, that a term serves in one partition. Their progress never expires, and any reader can invent groups.
const GROUPS_MAX: usize = 10_000;

/// Most deliveries of a queue. Each failed message that awaits its redelivery is a delivery of its own.
const DELIVERIES_MAX: usize = 1_000_000;

/// The epoch of a term's queues. It ends when an update fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueEpoch(u64);

/// An update waiting to be proposed.
pub(crate) struct QueueUpdate {
    pub(crate) queue_epoch: QueueEpoch,
    pub(crate) update: PopUpdate,
    /// It is dropped unless the update is applied.
    pub(crate) reply: oneshot::Sender<()>,
}

/// The pop state of one consumer group in one partition, plus leader-only state.
pub(crate) struct Queue {
    pub(crate) pop: PopQueue,
    queue_epoch: QueueEpoch,
    /// [`Inner::submitted`] just after this queue's last [`Queues::submit`].
    last_update: AtomicU64,
    /// The queue's share of the node's deliveries, while the node has too many.
    pub(crate) fair_share: Option<usize>,
    delivery_of_attempt: VecDeque<(String, DeliveryId)>,
    /// The cache size that triggers pruning.
    prune_at: usize,
    /// The offset sync state.
    pub(crate) published: PublishedOffset,
    /// The pending result of a seek to an external commit.
    pub(crate) seeking: Option<oneshot::Receiver<()>>,
    /// Whether a consumer has polled since the last refresh.
    pub(crate) is_used: bool,
    /// In a LITE topic: whether the newest catalog confirmed that the group does not consume by lite topic.
    pub(crate) is_unbound: bool,
    /// In a share group: the time for which its timer is set.
    pub(crate) timer: Option<TimestampMs>,
    /// In a share group: whether dead letters are being stored.
    pub(crate) is_storing: bool,
}

impl Queue {
    fn new(
        pop: PopQueue,
        queue_epoch: QueueEpoch,
        published: PublishedOffset,
        seeking: Option<oneshot::Receiver<()>>,
    ) -> Self {
        Self {
            pop,
            queue_epoch,
            last_update: AtomicU64::new(0),
            fair_share: None,
            delivery_of_attempt: VecDeque::new(),
            prune_at: *ATTEMPTS_REMEMBERED.start(),
            published,
            seeking,
            is_used: false,
            is_unbound: false,
            timer: None,
            is_storing: false,
        }
    }

    /// Whether new messages must wait until deliveries are settled.
    pub(crate) fn is_full(&self) -> bool {
        self.pop.deliveries().len() >= self.fair_share.map_or(DELIVERIES_MAX, |share| share.min(DELIVERIES_MAX))
    }

    /// The delivery that was returned for this attempt id.
    pub(crate) fn delivery_of_attempt(&self, attempt_id: &str) -> Option<DeliveryId> {
        self.delivery_of_attempt.iter().find(|(known, _)| known == attempt_id).map(|(_, delivery)| *delivery)
    }

    /// Evicts a delivery that the consumer rejected in whole or in part, so that no retry gets it.
    pub(crate) fn remove_attempt(&mut self, delivery: DeliveryId) {
        self.delivery_of_attempt.retain(|(_, known)| *known != delivery);
    }

    /// Caches the delivery for an attempt id, replacing any earlier one.
    pub(crate) fn remember(&mut self, attempt_id: String, delivery: DeliveryId) {
        self.delivery_of_attempt.retain(|(known, _)| *known != attempt_id);
        if self.delivery_of_attempt.len() >= self.prune_at {
            self.delivery_of_attempt.retain(|(_, known)| !self.pop.delivery(*known).is_empty());
            if self.delivery_of_attempt.len() >= *ATTEMPTS_REMEMBERED.end() {
                self.delivery_of_attempt.pop_front();
            }
            self.prune_at =
                (2 * self.delivery_of_attempt.len()).clamp(*ATTEMPTS_REMEMBERED.start(), *ATTEMPTS_REMEMBERED.end());
        }
        self.delivery_of_attempt.push_back((attempt_id, delivery));
    }
}

pub(crate) type QueueHandle = Arc<tokio::sync::Mutex<Queue>>;

type QueueKey = (QueueKind, GroupId, TopicPartition);

/// All queues of a term.
///
/// A queue runs ahead of the applied state by its proposed updates. If a proposal fails within a term (a full disk), no
/// dependent update may follow, or the cursor would pass undelivered messages. The epoch of all queues therefore ends:
/// unproposed updates are rejected, and the queues are reloaded once nothing is in flight.
pub(crate) struct Queues {
    /// The shard takes this lock, so no queue is loaded or freed under it.
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// `None` once the term has stopped.
    proposer: Option<mpsc::UnboundedSender<QueueUpdate>>,
    queue_epoch: QueueEpoch,
    queues: HashMap<QueueKey, QueueHandle>,
    /// The queues that are being loaded. The channel closes when the load ends.
    loading: HashMap<QueueKey, watch::Sender<()>>,
    /// The idle queues that were unloaded. They still count towards [`GROUPS_MAX`].
    unloaded: HashSet<QueueKey>,
    /// All updates of this term. They end in the order of their submission.
    submitted: u64,
    /// Updates of all epochs of this term that are queued or in flight.
    in_flight: usize,
    has_failed: bool,
    /// Receipts settled in this epoch, including unapplied ones.
    acknowledged: AckedReceipts,
}

impl Inner {
    fn send(&mut self, queue_epoch: QueueEpoch, update: PopUpdate) -> oneshot::Receiver<()> {
        let (reply, response) = oneshot::channel();
        if let Some(proposer) = self.proposer.as_ref().filter(|_| self.queue_epoch == queue_epoch) {
            self.submitted += 1;
            self.in_flight += 1;
            // A closed channel drops the reply, and the waiter sees that.
            let _ = proposer.send(QueueUpdate { queue_epoch, update, reply });
        }
        response
    }
}

/// The exclusive right to load a queue. Nothing updates the queue's rows meanwhile.
struct LoadGuard<'a> {
    queues: &'a Queues,
    key: &'a QueueKey,
}

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.queues.inner.lock().loading.remove(self.key);
    }
}

/// The last handle of a term may be dropped on the shard.
impl Drop for Queues {
    fn drop(&mut self) {
        free(std::mem::take(&mut self.inner.get_mut().queues));
    }
}

/// Frees queues on a blocking thread, because each delivery is an allocation. A simulation allows no other threads.
fn free(queues: HashMap<QueueKey, QueueHandle>) {
    if !queues.is_empty()
        && let Ok(runtime) = Handle::try_current()
        && duolog_node::allows_threads(&runtime)
    {
        runtime.spawn_blocking(move || drop(queues));
    }
}

impl Queues {
    /// Returns the queues and the receiver of their updates.
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<QueueUpdate>) {
        let (proposer, updates) = mpsc::unbounded_channel();
        (Self { inner: Mutex::new(Inner { proposer: Some(proposer), ..Inner::default() }) }, updates)
    }

    /// Rejects all later updates.
    pub(super) fn close(&self) {
        self.inner.lock().proposer = None;
    }

    pub(super) fn remove_partitions(&self, deleted: &BTreeSet<TopicPartition>) {
        let mut inner = self.inner.lock();
        inner.unloaded.retain(|(.., known)| !deleted.contains(known));
        free(inner.queues.extract_if(|(.., known), _| deleted.contains(known)).collect());
    }

    /// The queue of a RocketMQ group in a partition, when it is loaded.
    pub(crate) fn find(&self, group: &GroupId, partition: TopicPartition) -> Option<QueueHandle> {
        self.inner.lock().queues.get(&(QueueKind::Pop, group.clone(), partition)).cloned()
    }

    /// Checks that a partition has room for a group. Concurrent requests may exceed the limit slightly.
    pub(crate) fn check_capacity(&self, kind: QueueKind, group: &GroupId, partition: TopicPartition) -> ItemResult<()> {
        let inner = self.inner.lock();
        let groups =
            inner.queues.keys().chain(&inner.unloaded).filter(|(of, _, known)| (*of, *known) == (kind, partition));
        if inner.queues.len() + inner.unloaded.len() < GROUPS_MAX
            || inner.queues.contains_key(&(kind, group.clone(), partition))
            || groups.count() < GROUPS_MAX
        {
            return Ok(());
        }
        Err(BrokerError::PolicyViolation(format!(
            "the queue has reached its limit of {GROUPS_MAX} consumer groups: delete unused ones with `duolog group delete`"
        )))
    }

    /// The queue of a group in a partition. If it is not loaded, `load` returns
    /// its state and the update to replicate first. It runs as a cold read, and only requests for this queue wait for it.
    pub(crate) async fn queue(
        &self,
        kind: QueueKind,
        group: &GroupId,
        partition: TopicPartition,
        load: impl FnOnce() -> ItemResult<(PopQueue, PublishedOffset, Option<PopUpdate>)>,
    ) -> ItemResult<QueueHandle> {
        let key = (kind, group.clone(), partition);
        let queue_epoch = loop {
            let mut other_load = {
                let mut inner = self.inner.lock();
                if inner.has_failed {
                    return Err(BrokerError::LeaderNotAvailable);
                }
                if let Some(queue) = inner.queues.get(&key) {
                    return Ok(queue.clone());
                }
                let Some(other_load) = inner.loading.get(&key).map(watch::Sender::subscribe) else {
                    inner.loading.insert(key.clone(), watch::Sender::new(()));
                    break inner.queue_epoch;
                };
                other_load
            };
            // Nothing is sent, so this returns when the channel closes.
            let _ = other_load.changed().await;
        };
        let _guard = LoadGuard { queues: self, key: &key };
        let (pop, published, first) = disk_read::cold(load).await?;
        // Declared last, so it is released before the guard or a rejected queue is dropped.
        let mut inner = self.inner.lock();
        if inner.queue_epoch != queue_epoch {
            return Err(BrokerError::LeaderNotAvailable);
        }
        // A failure ends the queue's epoch.
        let seeking = first.map(|update| inner.send(queue_epoch, update));
        let queue = Arc::new(tokio::sync::Mutex::new(Queue::new(pop, queue_epoch, published, seeking)));
        inner.unloaded.remove(&key);
        inner.queues.insert(key.clone(), queue.clone());
        Ok(queue)
    }

    /// Unloads the locked queue of a RocketMQ group, unless another task holds it or it is ahead of the applied state.
    /// The caller must not update it afterwards. The next request loads it as a new leader would.
    pub(crate) fn unload(&self, handle: &QueueHandle, queue: &Queue) {
        let key = (QueueKind::Pop, queue.pop.group().clone(), queue.pop.partition());
        let mut inner = self.inner.lock();
        let is_applied = queue.seeking.is_none()
            && queue.last_update.load(Ordering::Relaxed) + inner.in_flight as u64 <= inner.submitted;
        // The two handles are the caller's and the map's. A third can be made only under the lock.
        let is_unshared =
            Arc::strong_count(handle) == 2 && inner.queues.get(&key).is_some_and(|known| Arc::ptr_eq(known, handle));
        if is_applied && is_unshared {
            inner.queues.remove(&key);
            inner.unloaded.insert(key);
        }
    }

    /// Every loaded queue of a RocketMQ group in the term.
    pub(crate) fn all(&self) -> Vec<QueueHandle> {
        let inner = self.inner.lock();
        let queues = inner.queues.iter().filter(|((kind, ..), _)| *kind == QueueKind::Pop);
        queues.map(|(_, queue)| queue.clone()).collect()
    }

    /// See [`LeaderTerm::update_queue`].
    pub(crate) fn submit(&self, queue: &Queue, update: PopUpdate) -> oneshot::Receiver<()> {
        let mut inner = self.inner.lock();
        let response = inner.send(queue.queue_epoch, update);
        queue.last_update.store(inner.submitted, Ordering::Relaxed);
        response
    }

    /// Remembers receipts that a locked queue has just settled.
    pub(crate) fn record_acked(&self, queue: &Queue, receipts: impl Iterator<Item = (DeliveryId, Offset)>) {
        let mut inner = self.inner.lock();
        if inner.queue_epoch == queue.queue_epoch {
            receipts.for_each(|receipt| inner.acknowledged.insert(receipt));
        }
    }

    /// Whether this receipt was settled recently. That is committed once a change that is submitted after this call is applied.
    pub(crate) fn was_acked(&self, receipt: (DeliveryId, Offset)) -> bool {
        self.inner.lock().acknowledged.contains(receipt)
    }

    /// Whether updates of this epoch may still be proposed.
    pub(crate) fn is_alive(&self, queue_epoch: QueueEpoch) -> bool {
        self.inner.lock().queue_epoch == queue_epoch
    }

    /// Records that updates were applied or have failed.
    pub(crate) fn ended(&self, queue_epoch: QueueEpoch, count: usize, is_applied: bool) {
        let mut inner = self.inner.lock();
        inner.in_flight = inner.in_flight.saturating_sub(count);
        if !is_applied && inner.queue_epoch == queue_epoch {
            free(std::mem::take(&mut inner.queues));
            inner.acknowledged = AckedReceipts::default();
            inner.has_failed = true;
            inner.queue_epoch = QueueEpoch(queue_epoch.0 + 1);
        }
        if inner.in_flight == 0 {
            inner.has_failed = false;
        }
    }
}

impl LeaderTerm {
    /// Submits an update of one of this term's queues. Call it with the queue locked, to keep updates in order. Await the result unlocked.
    pub(crate) fn update_queue(&self, queue: &Queue, update: PopUpdate) -> Commit {
        Commit { applied: self.queues.submit(queue, update), replica: self.replica.clone() }
    }

    /// Deletes a group's state in a partition. Current holders of the queue are rejected and start fresh on retry.
    pub(super) async fn delete_queue(&self, queue: &mut Queue) -> ItemResult<()> {
        let group = queue.pop.group().clone();
        let partition = queue.pop.partition();
        let mut update = PopUpdate::new(group.clone(), partition);
        update.delete = true;
        self.update_queue(queue, update).outcome().await?;
        let mut inner = self.queues.inner.lock();
        if inner.queue_epoch == queue.queue_epoch {
            inner.queues.remove(&(QueueKind::Pop, group, partition));
        }
        queue.queue_epoch = QueueEpoch(u64::MAX);
        Ok(())
    }
}

/// A submitted update. Once it is applied, so are all earlier changes of its queue.
pub(crate) struct Commit {
    applied: oneshot::Receiver<()>,
    replica: Arc<Replica>,
}

impl Commit {
    /// After an error the outcome is unknown: a consumer that retries gets the messages after their invisible time.
    pub(crate) async fn wait(self) -> ItemResult<()> {
        let replica = self.replica.clone();
        replica.group().unless_suspended(self.outcome()).await.unwrap_or(Err(BrokerError::LeaderNotAvailable))
    }

    /// As [`Self::wait`], but it also waits while the leader is suspended. After an error, the queue has been discarded.
    pub(crate) async fn outcome(self) -> ItemResult<()> {
        self.applied.await.map_err(|_| match self.replica.not_leader() {
            moved @ BrokerError::NotLeader { leader: Some(_), .. } => moved,
            _ => BrokerError::LeaderNotAvailable,
        })
    }
}

/// When the share queues of a broker group need work without a request.
#[derive(Default)]
pub(crate) struct ShareTimers {
    pub(crate) due: Mutex<BTreeSet<(TimestampMs, GroupId, TopicPartition)>>,
    pub(crate) changed: Notify,
}

impl ShareTimers {
    pub(crate) fn set(&self, due: TimestampMs, group: GroupId, partition: TopicPartition) {
        self.due.lock().insert((due, group, partition));
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use duolog_leader::pop::NewDelivery;
    use duolog_state::reader;
    use duolog_types::TopicId;
    use futures_util::FutureExt;

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    fn queue(queue_epoch: QueueEpoch) -> Queue {
        let pop = PopQueue::load(GroupId("g".to_owned()), PARTITION, Offset(0), reader::PopState::default());
        Queue::new(pop, queue_epoch, PublishedOffset::nothing(TimestampMs(0), None, TimestampMs(0)), None)
    }

    #[test]
    fn last_response_to_attempt_is_cached_while_in_flight() {
        let mut queue = queue(QueueEpoch(0));
        let response = |queue: &mut Queue, attempt: &str, id: u128| {
            let mut acquisition = queue.pop.take(TimestampMs(1), 1, 9);
            let offset = queue.pop.cursor();
            queue.pop.offer(&mut acquisition, offset, None, true);
            let due = TimestampMs(9);
            queue
                .pop
                .deliver(
                    acquisition,
                    NewDelivery { id: DeliveryId(id), due, renewer: None },
                    DeliveryId(1),
                    due,
                    DeliveryId(2),
                )
                .unwrap();
            queue.remember(attempt.to_owned(), DeliveryId(id));
            (DeliveryId(id), offset)
        };
        response(&mut queue, "again", 10);
        let last = response(&mut queue, "again", 11);
        for id in 100..5_000 {
            assert_eq!(queue.delivery_of_attempt("again"), Some(last.0), "{id}");
            let acknowledged = response(&mut queue, &id.to_string(), id);
            queue.pop.acknowledge(&[acknowledged]);
        }
        assert!(
            queue.delivery_of_attempt.len() <= 2 * ATTEMPTS_REMEMBERED.start(),
            "{}",
            queue.delivery_of_attempt.len()
        );
        queue.pop.acknowledge(&[last]);
        for id in 5_000..5_100 {
            response(&mut queue, &id.to_string(), id);
        }
        assert_eq!(queue.delivery_of_attempt("again"), None);
    }

    #[test]
    fn changes_depending_on_failed_proposal_are_dropped() {
        let (queues, mut submitted) = Queues::new();
        let first = QueueEpoch(0);
        let mut queue = queue(first);
        let take = |queue: &mut Queue, id| {
            let mut acquisition = queue.pop.take(TimestampMs(1), 1, 9);
            let cursor = queue.pop.cursor();
            queue.pop.offer(&mut acquisition, cursor, None, true);
            let due = TimestampMs(9);
            let update = queue
                .pop
                .deliver(
                    acquisition,
                    NewDelivery { id: DeliveryId(id), due, renewer: None },
                    DeliveryId(id + 1),
                    due,
                    DeliveryId(id + 2),
                )
                .unwrap();
            queues.submit(queue, update)
        };
        let mut one = take(&mut queue, 10);
        let mut two = take(&mut queue, 20);
        let epochs: Vec<QueueEpoch> =
            std::iter::from_fn(|| submitted.try_recv().ok()).map(|change| change.queue_epoch).collect();
        assert_eq!(epochs, [first, first]);
        queues.ended(first, 1, false);
        assert!(!queues.is_alive(first), "the second one must not be proposed");
        let mut three = take(&mut queue, 30);
        assert!(submitted.try_recv().is_err() && three.try_recv().is_err(), "an update of a stale queue is dropped");
        assert!(queues.inner.lock().has_failed, "an update is still in flight");
        queues.ended(first, 1, false);
        let inner = queues.inner.lock();
        assert_eq!((inner.has_failed, inner.queue_epoch), (false, QueueEpoch(1)));
        drop(inner);
        assert!(one.try_recv().is_err() && two.try_recv().is_err());
    }

    /// Gets the queue of a group. `during_load` runs if it has to be loaded.
    async fn open(queues: &Queues, group: &str, during_load: impl FnOnce()) -> ItemResult<QueueHandle> {
        let group = GroupId(group.to_owned());
        let load = || {
            assert!(!queues.inner.is_locked(), "the shard would wait for the load");
            during_load();
            let pop = PopQueue::load(group.clone(), PARTITION, Offset(0), reader::PopState::default());
            Ok((pop, PublishedOffset::nothing(TimestampMs(0), None, TimestampMs(0)), None))
        };
        queues.queue(QueueKind::Pop, &group, PARTITION, load).await
    }

    #[tokio::test]
    async fn only_requests_for_the_same_queue_wait_for_a_load() {
        let (queues, _updates) = Queues::new();
        let mut second = Box::pin(open(&queues, "g", || panic!("the queue was loaded twice")));
        let during_load = || {
            assert!(second.as_mut().now_or_never().is_none());
            assert!(matches!(open(&queues, "other", || {}).now_or_never(), Some(Ok(_))));
        };
        let first = open(&queues, "g", during_load).await.unwrap();
        let second = second.await.unwrap();
        assert!(Arc::ptr_eq(&first, &second));
    }

    #[tokio::test]
    async fn load_that_overlaps_a_failed_proposal_is_rejected() {
        let (queues, _updates) = Queues::new();
        assert!(open(&queues, "g", || queues.ended(QueueEpoch(0), 0, false)).await.is_err());
        let handle = open(&queues, "g", || {}).await.unwrap();
        assert_eq!(handle.lock().await.queue_epoch, QueueEpoch(1));
    }

    #[tokio::test]
    async fn queue_stays_loaded_while_it_is_held_or_has_an_update_in_flight() {
        let (queues, _updates) = Queues::new();
        let handle = open(&queues, "g", || {}).await.unwrap();
        let mut queue = handle.lock().await;
        let update = queue.pop.touch(TimestampMs(1));
        drop(queues.submit(&queue, update));
        let is_unloaded = || {
            queues.unload(&handle, &queue);
            queues.all().is_empty()
        };
        assert!(!is_unloaded());
        queues.ended(QueueEpoch(0), 1, true);
        let held = queues.all();
        assert!(!is_unloaded());
        drop(held);
        assert!(is_unloaded());
    }

    #[test]
    fn groups_are_limited_per_partition() {
        let (queues, _updates) = Queues::new();
        let handle = Arc::new(tokio::sync::Mutex::new(queue(QueueEpoch(0))));
        let check =
            |group: &str, partition| queues.check_capacity(QueueKind::Pop, &GroupId(group.to_owned()), partition);
        for group in 0..GROUPS_MAX {
            assert_eq!(check("new", PARTITION), Ok(()));
            queues.inner.lock().queues.insert((QueueKind::Pop, GroupId(group.to_string()), PARTITION), handle.clone());
        }
        assert_eq!(check("0", PARTITION), Ok(()));
        assert!(matches!(check("new", PARTITION), Err(BrokerError::PolicyViolation(_))));
        assert_eq!(check("new", TopicPartition { partition: 1, ..PARTITION }), Ok(()));
        let keys = queues.inner.lock().queues.drain().map(|(key, _)| key).collect();
        queues.inner.lock().unloaded = keys;
        assert!(matches!(check("new", PARTITION), Err(BrokerError::PolicyViolation(_))));
    }
}
