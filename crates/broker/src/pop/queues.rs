//! The queues of the partitions that a broker group leads, one per consumer group and partition.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use duolog_coordinator::pop::{PopQueue, PopUpdate};
use duolog_record::group::GroupId;
use duolog_types::{DeliveryId, Offset, Term, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::progress::Told;
use super::settled::Settled;
use super::start;
use crate::api::ItemResult;
use crate::broker::Broker;
use crate::error::BrokerError;
use crate::runtime::GroupRuntime;

/// Answers that are remembered for a retry with the same id, per queue, as long as something of them is out; looked through when there are
/// twice as many as the last time, from the first number on.
const ATTEMPTS_REMEMBERED: std::ops::RangeInclusive<usize> = 64..=1_024;

/// The life of a set of queues: it ends with the term, or when a change of one of them has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Life {
    pub(crate) term: Term,
    number: u64,
}

/// A change on its way to the log.
pub(crate) struct Submitted {
    pub(crate) life: Life,
    pub(crate) update: PopUpdate,
    pub(crate) reply: oneshot::Sender<ItemResult<()>>,
}

/// What one consumer group has taken of one partition, with what only the leader remembers.
pub(crate) struct Queue {
    pub(crate) pop: PopQueue,
    life: Life,
    answered: VecDeque<(String, DeliveryId)>,
    /// So many answers are looked through.
    crowd: usize,
    /// What was told of its progress.
    pub(super) told: Told,
    /// The answer to a change that takes the group where somebody else has set it.
    pub(super) seeking: Option<oneshot::Receiver<ItemResult<()>>>,
    /// Whether a consumer has asked since the queue was touched last.
    pub(super) is_used: bool,
}

impl Queue {
    fn new(pop: PopQueue, life: Life, told: Told, seeking: Option<oneshot::Receiver<ItemResult<()>>>) -> Self {
        Self {
            pop,
            life,
            answered: VecDeque::new(),
            crowd: *ATTEMPTS_REMEMBERED.start(),
            told,
            seeking,
            is_used: false,
        }
    }

    /// The delivery that a request with this id was answered with.
    pub(crate) fn answered(&self, attempt_id: &str) -> Option<DeliveryId> {
        self.answered.iter().find(|(known, _)| known == attempt_id).map(|(_, delivery)| *delivery)
    }

    /// The consumer does not want a delivery, or a part of it: no retry gets it.
    pub(super) fn forget_answer(&mut self, delivery: DeliveryId) {
        self.answered.retain(|(_, known)| *known != delivery);
    }

    /// A request with this id was answered with this delivery, whatever it was answered with before.
    pub(crate) fn remember(&mut self, attempt_id: String, delivery: DeliveryId) {
        self.answered.retain(|(known, _)| *known != attempt_id);
        if self.answered.len() >= self.crowd {
            self.answered.retain(|(_, known)| !self.pop.delivery(*known).is_empty());
            if self.answered.len() >= *ATTEMPTS_REMEMBERED.end() {
                self.answered.pop_front();
            }
            self.crowd = (2 * self.answered.len()).clamp(*ATTEMPTS_REMEMBERED.start(), *ATTEMPTS_REMEMBERED.end());
        }
        self.answered.push_back((attempt_id, delivery));
    }
}

pub(crate) type QueueHandle = Arc<tokio::sync::Mutex<Queue>>;

/// All queues of a broker group. They live for a term at most.
///
/// A queue runs ahead of the applied state by what is proposed. When a proposal fails without an end of the term (a full disk),
/// nothing that rests on it may follow: a later change would move the cursor past what was never delivered. So the life of all
/// queues ends; what they have not proposed yet is refused, and they are loaded anew once nothing is under way any more.
pub(crate) struct PopQueues {
    inner: Mutex<Inner>,
    submit: mpsc::UnboundedSender<Submitted>,
}

#[derive(Default)]
struct Inner {
    life: Option<Life>,
    queues: HashMap<(GroupId, TopicPartition), QueueHandle>,
    /// Changes of this and earlier lives of the term that were handed to Raft or wait for it.
    under_way: usize,
    has_failed: bool,
    /// Of this life, including what is proposed and not applied yet.
    settled: Settled,
}

impl Inner {
    fn send(
        &mut self,
        submit: &mpsc::UnboundedSender<Submitted>,
        life: Life,
        update: PopUpdate,
        reply: oneshot::Sender<ItemResult<()>>,
    ) {
        self.under_way += 1;
        // A closed channel drops the reply, which the waiter sees: the node ends.
        let _ = submit.send(Submitted { life, update, reply });
    }
}

impl PopQueues {
    /// The queues, and where their changes come out.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<Submitted>) {
        let (submit, submitted) = mpsc::unbounded_channel();
        (Self { inner: Mutex::new(Inner::default()), submit }, submitted)
    }

    /// The queue of a group in a partition, when it is loaded.
    pub(super) fn find(&self, term: Term, group: &GroupId, partition: TopicPartition) -> Option<QueueHandle> {
        let inner = self.inner.lock();
        let is_current = !inner.has_failed && inner.life.is_some_and(|life| life.term == term);
        if is_current { inner.queues.get(&(group.clone(), partition)).cloned() } else { None }
    }

    /// The queue of a group in a partition that this node serves in `term`; loaded, if need be: see [`start::queue`].
    pub(super) fn queue(
        &self,
        broker: &Broker,
        runtime: &GroupRuntime,
        term: Term,
        group: &GroupId,
        partition: TopicPartition,
    ) -> ItemResult<QueueHandle> {
        let mut inner = self.inner.lock();
        if inner.life.is_some_and(|life| life.term > term) {
            return Err(runtime.not_leader());
        }
        if inner.life.is_none_or(|life| life.term < term) {
            // Everything of earlier terms is applied, or never will be.
            *inner = Inner { life: Some(Life { term, number: 0 }), ..Inner::default() };
        }
        if inner.has_failed {
            return Err(BrokerError::LeaderNotAvailable);
        }
        let life = inner.life.unwrap_or(Life { term, number: 0 });
        if let Some(queue) = inner.queues.get(&(group.clone(), partition)) {
            return Ok(queue.clone());
        }
        let (pop, told, first) = start::load(broker, runtime, group, partition)?;
        // When it fails, the life of the queue ends.
        let seeking = first.map(|update| {
            let (reply, answer) = oneshot::channel();
            inner.send(&self.submit, life, update, reply);
            answer
        });
        let queue = Arc::new(tokio::sync::Mutex::new(Queue::new(pop, life, told, seeking)));
        inner.queues.insert((group.clone(), partition), queue.clone());
        Ok(queue)
    }

    /// Every queue of the term.
    pub(crate) fn all(&self, term: Term) -> Vec<QueueHandle> {
        let inner = self.inner.lock();
        let is_current = inner.life.is_some_and(|life| life.term == term);
        if is_current { inner.queues.values().cloned().collect() } else { Vec::new() }
    }

    /// Hands a change of a queue to the proposer. The queue is locked, so that changes come in their order; the answer is waited for
    /// without.
    pub(crate) fn submit(&self, queue: &Queue, update: PopUpdate) -> oneshot::Receiver<ItemResult<()>> {
        let (reply, answer) = oneshot::channel();
        let mut inner = self.inner.lock();
        if inner.life == Some(queue.life) {
            inner.send(&self.submit, queue.life, update, reply);
        }
        answer
    }

    /// Remembers receipts that a locked queue has just settled.
    pub(super) fn remember_settled(&self, queue: &Queue, receipts: impl Iterator<Item = (DeliveryId, Offset)>) {
        let mut inner = self.inner.lock();
        if inner.life == Some(queue.life) {
            receipts.for_each(|receipt| inner.settled.insert(receipt));
        }
    }

    /// Whether this receipt was settled recently. That is committed once a change that is submitted after this call is applied.
    pub(super) fn was_settled(&self, receipt: (DeliveryId, Offset)) -> bool {
        self.inner.lock().settled.contains(receipt)
    }

    /// Whether changes of this life may still be proposed.
    pub(crate) fn is_alive(&self, life: Life) -> bool {
        self.inner.lock().life == Some(life)
    }

    /// Changes were applied, or failed.
    pub(crate) fn ended(&self, life: Life, count: usize, is_applied: bool) {
        let mut inner = self.inner.lock();
        if inner.life.is_none_or(|current| current.term != life.term) {
            return;
        }
        inner.under_way = inner.under_way.saturating_sub(count);
        if !is_applied && inner.life == Some(life) {
            inner.queues.clear();
            inner.settled = Settled::default();
            inner.has_failed = true;
            inner.life = Some(Life { number: life.number + 1, ..life });
        }
        if inner.under_way == 0 {
            inner.has_failed = false;
        }
    }

    /// Forgets a group in a partition. Whoever has this queue yet is refused, and begins anew when he comes again.
    pub(super) async fn forget(&self, queue: &mut Queue) -> ItemResult<()> {
        let (group, partition) = (queue.pop.group().clone(), queue.pop.partition());
        let mut update = PopUpdate::new(group.clone(), partition);
        update.forget = true;
        let applied = self.submit(queue, update);
        applied.await.map_err(|_| BrokerError::LeaderNotAvailable)??;
        let mut inner = self.inner.lock();
        if inner.life == Some(queue.life) {
            inner.queues.remove(&(group, partition));
        }
        queue.life.number = u64::MAX;
        Ok(())
    }

    pub(crate) fn forget_partitions(&self, deleted: &BTreeSet<TopicPartition>) {
        self.inner.lock().queues.retain(|(_, known), _| !deleted.contains(known));
    }
}

#[cfg(test)]
mod tests {
    use duolog_state::reader;
    use duolog_types::{TimestampMs, TopicId};

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    fn queue(life: Life) -> Queue {
        let pop = PopQueue::load(GroupId("g".to_owned()), PARTITION, Offset(0), reader::PopState::default());
        Queue::new(pop, life, Told::nothing(TimestampMs(0), None), None)
    }

    #[test]
    fn the_last_answer_to_an_attempt_is_remembered_as_long_as_it_is_out() {
        let mut queue = queue(Life { term: Term(3), number: 0 });
        let answer = |queue: &mut Queue, attempt: &str, id: u128| {
            let mut taking = queue.pop.take(TimestampMs(1), 1, 9);
            let offset = queue.pop.cursor();
            queue.pop.offer(&mut taking, offset, None, true);
            let due = TimestampMs(9);
            queue.pop.deliver(taking, (DeliveryId(id), due, None), (DeliveryId(1), due), DeliveryId(2)).unwrap();
            queue.remember(attempt.to_owned(), DeliveryId(id));
            (DeliveryId(id), offset)
        };
        answer(&mut queue, "again", 10);
        let last = answer(&mut queue, "again", 11);
        for id in 100..5_000 {
            assert_eq!(queue.answered("again"), Some(last.0), "{id}");
            let settled = answer(&mut queue, &id.to_string(), id);
            queue.pop.settle(&[settled]);
        }
        assert!(queue.answered.len() <= 2 * ATTEMPTS_REMEMBERED.start(), "{}", queue.answered.len());
        queue.pop.settle(&[last]);
        for id in 5_000..5_100 {
            answer(&mut queue, &id.to_string(), id);
        }
        assert_eq!(queue.answered("again"), None);
    }

    #[test]
    fn nothing_is_proposed_that_rests_on_a_change_that_failed() {
        let (queues, mut submitted) = PopQueues::new();
        let first = Life { term: Term(3), number: 0 };
        queues.inner.lock().life = Some(first);
        let mut queue = queue(first);
        let take = |queue: &mut Queue, id| {
            let mut taking = queue.pop.take(TimestampMs(1), 1, 9);
            let cursor = queue.pop.cursor();
            queue.pop.offer(&mut taking, cursor, None, true);
            let due = TimestampMs(9);
            let update = queue
                .pop
                .deliver(taking, (DeliveryId(id), due, None), (DeliveryId(id + 1), due), DeliveryId(id + 2))
                .unwrap();
            queues.submit(queue, update)
        };
        let (mut one, mut two) = (take(&mut queue, 10), take(&mut queue, 20));
        let handed_over: Vec<Life> =
            std::iter::from_fn(|| submitted.try_recv().ok()).map(|change| change.life).collect();
        assert_eq!(handed_over, [first, first]);
        queues.ended(first, 1, false);
        assert!(!queues.is_alive(first), "the second one must not be proposed");
        let mut three = take(&mut queue, 30);
        assert!(submitted.try_recv().is_err() && three.try_recv().is_err(), "a change of a dead queue goes nowhere");
        assert!(queues.inner.lock().has_failed, "something is under way yet");
        queues.ended(first, 1, false);
        let inner = queues.inner.lock();
        assert_eq!((inner.has_failed, inner.life), (false, Some(Life { term: Term(3), number: 1 })));
        drop(inner);
        assert!(one.try_recv().is_err() && two.try_recv().is_err());
    }
}
