//! The queue between the clients' threads and a broker group's sequencer.
//!
//! [`super::round_policy`] decides when the sequencer takes the new items. Those that find no room then move to the
//! [`Backlog`].

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use duolog_leader::sequencer::{Item, WaiterId};
use duolog_types::{AckPoint, TopicId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::error::ItemResult;
use crate::replica::Sequenced;
use crate::replica::leader_log::AckPoints;
use crate::replica::sequencer::backlog::Backlog;
use crate::replica::sequencer::round_policy::RoundTrigger;
use crate::replica::sequencer::window::Room;

/// Byte limit of the queued items. Front ends have a smaller limit for in-flight requests, so this bounds the abandoned
/// batches of a group without a quorum. Each holds at most about twice its size: see
/// [`crate::partition::produce::ProducePartition::records`].
const QUEUED_BYTES_MAX: usize = 66 << 20;
/// The end of that limit is for small items of topics without a backlog.
const RESERVED_BYTES: usize = 2 << 20;
const SMALL_ITEM_BYTES_MAX: usize = 64 << 10;
const SHARED_BYTES: usize = QUEUED_BYTES_MAX - RESERVED_BYTES;
/// Minimum size charged per item, for its queue slot.
const ITEM_BYTES_MIN: usize = 256;

/// An item to sequence.
pub(super) struct QueuedItem {
    pub(super) item: Item,
    pub(super) ack_point: AckPoint,
    pub(super) reply: oneshot::Sender<ItemResult<Sequenced>>,
    bytes: usize,
    /// The task of its connection or call.
    sender: Option<tokio::task::Id>,
}

#[derive(Default)]
struct Queue {
    /// The new items, which the trigger counts.
    items: VecDeque<QueuedItem>,
    trigger: RoundTrigger,
    backlog: Backlog<QueuedItem>,
    /// The topics with a rejected item, until half of the queue is free. Otherwise a later, smaller batch could succeed,
    /// and its producer would assume that all earlier ones did.
    rejected: BTreeSet<TopicId>,
    is_closed: bool,
}

impl Queue {
    /// Decides whether to queue an item. After a rejection it accepts only small topics, so that the queue shrinks.
    fn accept(&mut self, topic: TopicId, bytes: usize) -> bool {
        let queued_bytes = self.trigger.queued_bytes() + self.backlog.bytes();
        if queued_bytes <= SHARED_BYTES / 2 {
            self.rejected.clear();
        }
        let is_accepted = if bytes <= SMALL_ITEM_BYTES_MAX && !self.backlog.contains(topic) {
            !self.rejected.contains(&topic) && queued_bytes + bytes <= QUEUED_BYTES_MAX
        } else {
            self.rejected.is_empty() && queued_bytes + bytes <= SHARED_BYTES
        };
        if !is_accepted {
            self.rejected.insert(topic);
        }
        is_accepted
    }
}

/// The sequencer's queue.
#[derive(Default)]
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    changed: Notify,
    next_waiter: AtomicU64,
    has_command_note: AtomicBool,
}

impl Inbox {
    /// Allocates a unique waiter id for an item.
    pub(crate) fn waiter(&self) -> WaiterId {
        WaiterId(self.next_waiter.fetch_add(1, Ordering::Relaxed))
    }

    /// The number of queued items, and the most that fit.
    pub(crate) fn usage(&self) -> (usize, usize) {
        let queue = self.queue.lock();
        (queue.items.len() + queue.backlog.len(), QUEUED_BYTES_MAX / ITEM_BYTES_MIN)
    }

    /// Queues an item. Never waits, so that pipelined batches keep their order. `None` if the queue is full or closed.
    pub(crate) fn submit(&self, item: Item, size_bytes: usize) -> Option<oneshot::Receiver<ItemResult<Sequenced>>> {
        let ack_point = match &item {
            Item::Produce(item) => item.durability.ack_point(),
            Item::End(item) => item.durability.ack_point(),
            Item::Marker(_) | Item::Mirror(_) => AckPoint::Committed,
        };
        let bytes = size_bytes.clamp(ITEM_BYTES_MIN, SHARED_BYTES);
        let (reply, response) = oneshot::channel();
        let mut queue = self.queue.lock();
        let topic = item.partition().topic;
        if queue.is_closed || !queue.accept(topic, bytes) {
            return None;
        }
        if queue.backlog.is_new_beside_others(topic) {
            // The next flush begins before the next round of the backlog, so a held item would miss it.
            queue.trigger.expect(1);
        }
        queue.items.push_back(QueuedItem { item, ack_point, reply, bytes, sender: tokio::task::try_id() });
        if queue.trigger.add(ack_point, bytes, Instant::now) {
            drop(queue);
            self.changed.notify_one();
        }
        Some(response)
    }

    /// Notes that a client waits for a command. Commands bypass this queue, but share the flushes of the batches.
    pub(crate) fn note_command(&self) {
        self.has_command_note.store(true, Ordering::Relaxed);
    }

    /// Whether a command was noted since the last call.
    pub(super) fn take_command_note(&self) -> bool {
        self.has_command_note.swap(false, Ordering::Relaxed)
    }

    /// Resolves when a round may have become due.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// See [`RoundTrigger::hold`].
    pub(super) fn hold(&self, points: AckPoints) -> bool {
        self.queue.lock().trigger.hold(points, Instant::now)
    }

    /// See [`RoundTrigger::expect`].
    pub(super) fn expect(&self, count: usize) {
        self.queue.lock().trigger.expect(count);
    }

    /// See [`RoundTrigger::begin_round`].
    pub(super) fn begin_round(&self, linger_max: Duration) -> Duration {
        let Queue { items, trigger, .. } = &mut *self.queue.lock();
        trigger.begin_round(items.iter().map(|item| item.sender), linger_max)
    }

    /// The size of the items that wait for room.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.queue.lock().backlog.bytes()
    }

    /// Whether an item that has waited for room fits now.
    pub(super) fn is_backlog_ready(&self, room: Room) -> bool {
        self.queue.lock().backlog.is_ready(room)
    }

    /// Takes the next item that fits. After `None`, all other items are in the backlog.
    pub(super) fn take_item(&self, room: Room) -> Option<QueuedItem> {
        let mut queue = self.queue.lock();
        while let Some(item) = queue.items.pop_front() {
            let bytes = item.bytes;
            queue.trigger.remove(bytes);
            if let Some(item) = queue.backlog.admit_or_queue(item.item.partition().topic, item, bytes, room) {
                return Some(item);
            }
        }
        queue.backlog.take(room)
    }

    /// Drops the queued requests and rejects later ones.
    pub(super) fn close(&self) {
        *self.queue.lock() = Queue { is_closed: true, ..Queue::default() };
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use duolog_leader::sequencer::{DeferredEnd, EndItem};
    use duolog_record::entry::Address;
    use duolog_types::{Durability, FlushMode, FlushPolicy, LogIndex, Term, TimestampMs, TopicPartition};
    use futures_util::FutureExt;

    use super::*;
    use crate::replica::leader_log::position;
    use crate::replica::sequencer::round_policy::{
        LATE_AFTER, LATE_WAKE_UPS_MIN, LINGER_PER_SENDER, LINGER_SENDERS_MIN, ROUND_BYTES,
    };

    const LINGER_MAX: Duration = Duration::from_millis(5);

    fn submit(inbox: &Inbox, durability: Durability, bytes: usize) -> bool {
        submit_to(inbox, 1, durability, bytes)
    }

    fn submit_to(inbox: &Inbox, topic: u8, durability: Durability, bytes: usize) -> bool {
        let item = EndItem {
            waiter: inbox.waiter(),
            partition: TopicPartition { topic: TopicId([topic; 16]), partition: 0 },
            address: Address { index: LogIndex(1), slot: 0 },
            term: Term(1),
            end: DeferredEnd::Deliver,
            now: TimestampMs(0),
            keep_until: TimestampMs(0),
            durability,
            flush: FlushPolicy::Now,
            flush_records: None,
        };
        inbox.submit(item.into(), bytes).is_some()
    }

    fn only(point: AckPoint) -> AckPoints {
        std::array::from_fn(|at| at == position(point))
    }

    #[test]
    fn only_requests_for_a_held_point_wait() {
        for held in Durability::ALL {
            for requested in Durability::ALL {
                let inbox = Inbox::default();
                assert!(!inbox.hold(only(held.ack_point())));
                submit(&inbox, requested, 1);
                let is_woken = inbox.changed().now_or_never().is_some();
                assert_eq!((is_woken, inbox.hold(only(held.ack_point()))), (held != requested, held != requested));
                assert!(inbox.hold(AckPoints::default()));
                inbox.take_item(Room::UNLIMITED).unwrap();
                assert!(!inbox.hold(AckPoints::default()));
            }
        }
    }

    #[test]
    fn a_full_round_does_not_wait() {
        let inbox = Inbox::default();
        let held = only(AckPoint::Committed);
        inbox.hold(held);
        submit(&inbox, Durability::SYNC_SYNC, ROUND_BYTES - ITEM_BYTES_MIN);
        assert!(inbox.changed().now_or_never().is_none() && !inbox.hold(held));
        submit(&inbox, Durability::SYNC_SYNC, 1);
        assert!(inbox.changed().now_or_never().is_some() && inbox.hold(held));
        while inbox.take_item(Room::UNLIMITED).is_some() {}
        assert!(!inbox.hold(AckPoints::default()));
    }

    #[test]
    fn a_round_starts_when_the_expected_items_are_back() {
        let inbox = Inbox::default();
        let held = only(AckPoint::Committed);
        inbox.hold(held);
        submit(&inbox, Durability::SYNC_SYNC, 1);
        inbox.expect(2);
        for is_due in [false, true] {
            submit(&inbox, Durability::SYNC_SYNC, 1);
            assert_eq!((inbox.changed().now_or_never().is_some(), inbox.hold(held)), (is_due, is_due));
        }
        inbox.begin_round(LINGER_MAX);
        assert!(!inbox.hold(held), "the expectation ends with the round");
    }

    /// A round of eight items per sender, whose sequencer wakes up after `delay`. Returns its linger time.
    async fn round(inbox: &Arc<Inbox>, senders: u32, delay: Duration) -> Duration {
        for _ in 0..senders {
            let inbox = inbox.clone();
            tokio::spawn(async move { (0..8).all(|_| submit(&inbox, Durability::SYNC_SYNC, 1)) }).await.unwrap();
        }
        tokio::time::advance(delay).await;
        assert!(inbox.hold(AckPoints::default()));
        let linger = inbox.begin_round(LINGER_MAX);
        while inbox.take_item(Room::UNLIMITED).is_some() {}
        linger
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_senders_on_contended_cores_linger() {
        let inbox = Arc::default();
        for _ in 1..LATE_WAKE_UPS_MIN {
            assert_eq!(round(&inbox, 6, Duration::from_secs(1)).await, Duration::ZERO, "a few stalls");
        }
        assert_eq!(round(&inbox, 6, LATE_AFTER).await, 6 * LINGER_PER_SENDER);
        assert_eq!(round(&inbox, 100, LATE_AFTER).await, LINGER_MAX);
        submit(&inbox, Durability { flush: FlushMode::Async, ..Durability::SYNC_SYNC }, 1);
        assert_eq!(round(&inbox, 6, LATE_AFTER).await, Duration::ZERO, "two ack points");
        assert_eq!(round(&inbox, LINGER_SENDERS_MIN - 1, LATE_AFTER).await, Duration::ZERO);
        for _ in 0..u64::BITS {
            round(&inbox, 6, LATE_AFTER / 2).await;
        }
        assert_eq!(round(&inbox, 6, Duration::ZERO).await, Duration::ZERO, "the contention has ended");
    }

    #[tokio::test(start_paused = true)]
    async fn lingers_that_expire_end_the_contention() {
        let inbox = Arc::default();
        for _ in 0..u64::BITS {
            round(&inbox, 6, LATE_AFTER).await;
        }
        let mut lingers = Vec::new();
        for _ in 0..u64::BITS {
            inbox.hold(only(AckPoint::Committed));
            inbox.expect(1_000);
            lingers.push(round(&inbox, 6, LINGER_MAX).await);
        }
        assert_eq!((lingers[0], lingers[63]), (6 * LINGER_PER_SENDER, Duration::ZERO));
    }

    #[test]
    fn small_topic_beside_a_backlog_starts_one_round_per_turn() {
        let inbox = Inbox::default();
        let held = only(AckPoint::Committed);
        let round_is_due = |topic, bytes| {
            submit_to(&inbox, topic, Durability::SYNC_SYNC, bytes);
            let is_due = inbox.hold(held);
            inbox.begin_round(LINGER_MAX);
            inbox.take_item(Room::FULL);
            is_due
        };
        assert!(!round_is_due(1, 100 << 10) && !round_is_due(1, 1));
        assert_eq!([1, 1].map(|bytes| round_is_due(2, bytes)), [true, false]);
        inbox.take_item(Room::UNLIMITED).unwrap();
        assert!(round_is_due(2, 1));
    }

    #[test]
    fn topic_that_fills_the_queue_leaves_room_for_small_ones() {
        let inbox = Inbox::default();
        let submit = |topic, bytes| submit_to(&inbox, topic, Durability::SYNC_SYNC, bytes);
        while submit(1, 16 << 10) {
            inbox.take_item(Room::FULL);
        }
        assert_eq!(inbox.backlog_bytes(), SHARED_BYTES);
        assert!(submit(2, 1));
        assert_eq!(inbox.take_item(Room::FULL).unwrap().item.partition().topic, TopicId([2; 16]));
        assert!(!submit(3, 1 << 20));
        assert!(!submit(3, 1), "an earlier batch was rejected");
    }

    #[test]
    fn queue_is_bounded_by_bytes_and_count() {
        let inbox = Inbox::default();
        let submit = |bytes| submit(&inbox, Durability::SYNC_SYNC, bytes);
        let fill = |bytes| (0..).take_while(|_| submit(bytes)).count();
        let take = |count| (0..count).map_while(|_| inbox.take_item(Room::UNLIMITED)).count();
        assert_eq!(fill(1 << 20), 64);
        assert!(!submit(1), "not even a small one");
        take(31);
        assert!(!submit(1), "an earlier batch was rejected");
        take(1);
        assert!(submit(1));
        take(usize::MAX);
        assert_eq!(fill(1), QUEUED_BYTES_MAX / ITEM_BYTES_MIN);
        take(usize::MAX);
        assert!(submit(usize::MAX), "one alone always fits");
    }
}
