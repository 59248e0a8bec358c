//! The subscriptions to lite topics. They are not replicated: every node is told, and clients repeat them.
//!
//! Invariant: a subscriber's backlog of a partition holds each of its lite topics that has a new or pending message there.
//! A new backlog holds all its lite topics. A receive removes those that it finds finished, and apply adds them again. A
//! poll therefore costs nothing per idle lite topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_leader::pop::order_of;
use duolog_record::group::GroupId;
use duolog_record::light::LightQueue;
use duolog_types::{Offset, TopicId, TopicPartition, fnv1a};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::delivery::lite::sync::LiteStart;
use crate::error::{BrokerError, ItemResult};
use crate::replica::LightQueueListener;

/// Maximum subscriptions; about 150 bytes each.
const SUBSCRIPTIONS_MAX: usize = 1_000_000;
/// Maximum subscribers; about 1 KiB each.
const CLIENTS_MAX: usize = 100_000;
/// A subscriber is removed after this long without a sync or a receive, as in RocketMQ.
const IDLE_MAX: Duration = Duration::from_secs(180);
/// How long an applied start is remembered. Clients send one request to several nodes, and nodes retry it.
const REPETITION_MAX: Duration = Duration::from_secs(10);
/// Long polls share this many wakeups by hash, so they need no registration.
const WAKEUPS: u64 = 4_096;
/// The first offset of a lite topic that no receive has looked up yet.
const UNKNOWN: Offset = Offset(-1);

/// All subscriptions that this node knows.
pub(crate) struct LiteSubscriptions {
    topics: Mutex<Topics>,
    wakeups: Vec<Notify>,
}

type Topics = BTreeMap<TopicId, BTreeMap<GroupId, Group>>;

/// A consumer that polls a partition.
#[derive(Clone, Copy)]
pub(crate) struct Subscriber<'a> {
    pub(crate) group: &'a GroupId,
    pub(crate) client_id: &'a str,
    pub(crate) partition: TopicPartition,
    /// The lite epoch of the pop queue. A backlog of another epoch is replaced.
    pub(crate) epoch: u64,
}

/// A lite topic that was taken from a backlog.
pub(crate) struct Candidate {
    pub(crate) order: u64,
    pub(crate) name: Arc<str>,
    /// A lower bound of its new and pending messages, as an offset of the partition.
    pub(crate) first: Offset,
}

/// The subscriptions of a consumer group. Lite topics are identified by their ordering keys.
#[derive(Default)]
pub(super) struct Group {
    clients: BTreeMap<Arc<str>, Client>,
    /// An index of `clients`.
    subscribers: BTreeSet<(u64, Arc<str>)>,
    /// The recent resets, by lite topic and partition.
    resets: BTreeMap<(u64, u32), (Reset, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Reset {
    client_hash: u64,
    /// A reset that fails ends this epoch.
    epoch: u64,
    start: LiteStart,
}

struct Client {
    id: Arc<str>,
    names: BTreeMap<u64, Arc<str>>,
    backlogs: BTreeMap<u32, Backlog>,
    seen: Instant,
}

#[derive(Default)]
struct Backlog {
    epoch: Option<u64>,
    /// See [`Candidate::first`].
    firsts: BTreeMap<u64, Offset>,
    /// Where the next search starts, so that the lite topics take turns.
    turn: u64,
}

impl Default for LiteSubscriptions {
    fn default() -> Self {
        Self { topics: Mutex::default(), wakeups: (0..WAKEUPS).map(|_| Notify::new()).collect() }
    }
}

impl LiteSubscriptions {
    /// The wakeup of a subscriber's receives, by client id, or of a light queue's pulls, by name.
    pub(crate) fn wakeup(&self, key: &str) -> &Notify {
        &self.wakeups[(fnv1a(key.as_bytes()) % WAKEUPS) as usize]
    }

    /// Reads or changes the subscriptions of a group.
    pub(super) fn with_group<T>(&self, topic: TopicId, group: &GroupId, action: impl FnOnce(&mut Group) -> T) -> T {
        action(self.topics.lock().entry(topic).or_default().entry(group.clone()).or_default())
    }

    pub(super) fn count(&self) -> usize {
        self.sum(|group| group.subscribers.len())
    }

    /// Checks that there is room for more subscriptions. Concurrent requests may exceed the limits slightly.
    pub(super) fn check_capacity(&self, added: usize) -> ItemResult<()> {
        if added == 0
            || (self.count() + added <= SUBSCRIPTIONS_MAX && self.sum(|group| group.clients.len()) < CLIENTS_MAX)
        {
            return Ok(());
        }
        Err(BrokerError::PolicyViolation(format!(
            "the limit of {SUBSCRIPTIONS_MAX} subscriptions to lite topics or of {CLIENTS_MAX} subscribers is reached: \
             unsubscribe from unused lite topics"
        )))
    }

    /// The group and client id of each subscriber of a lite topic.
    pub(super) fn subscribers(&self, topic: TopicId, name: &str) -> Vec<(GroupId, String)> {
        let mut found = Vec::new();
        for (id, group) in self.topics.lock().get(&topic).into_iter().flatten() {
            let clients = subscribers_of(&group.subscribers, order_of(name.as_bytes()));
            found.extend(clients.map(|client_id| (id.clone(), client_id.to_string())));
        }
        found
    }

    pub(crate) fn remove_client(&self, client_id: &str) {
        self.remove_clients(|client| &*client.id == client_id);
    }

    /// Removes the idle subscribers, and those without a lite topic.
    pub(crate) fn expire(&self, now: Instant) {
        self.remove_clients(|client| client.names.is_empty() || now >= client.seen + IDLE_MAX);
    }

    /// Whether [`Self::take`] would return a lite topic.
    pub(crate) fn has_ready(&self, subscriber: Subscriber<'_>, is_ready: impl FnMut(u64) -> bool) -> bool {
        let mut topics = self.topics.lock();
        let Some(client) = find_client(&mut topics, subscriber) else { return false };
        client.seen = Instant::now();
        client.backlog(subscriber).find_ready(is_ready).is_some()
    }

    /// Removes the next ready lite topic from the backlog. Unless it is finished, the caller must put it back before it
    /// unlocks the pop queue.
    pub(crate) fn take(&self, subscriber: Subscriber<'_>, is_ready: impl FnMut(u64) -> bool) -> Option<Candidate> {
        let mut topics = self.topics.lock();
        let client = find_client(&mut topics, subscriber)?;
        let backlog = client.backlog(subscriber);
        let order = backlog.find_ready(is_ready)?;
        backlog.turn = order.wrapping_add(1);
        let first = backlog.firsts.remove(&order)?;
        Some(Candidate { order, name: client.names[&order].clone(), first })
    }

    pub(crate) fn put_back(&self, subscriber: Subscriber<'_>, unfinished: &[(u64, Offset)]) {
        let mut topics = self.topics.lock();
        let Some(client) = find_client(&mut topics, subscriber) else { return };
        for &(order, first) in unfinished {
            if client.names.contains_key(&order) {
                client.backlog(subscriber).add(order, first);
            }
        }
    }

    /// The lowest offset in a group's backlogs, at most `end`. `None` if it is unknown, or there is no subscriber.
    pub(super) fn progress(
        &self,
        group: &GroupId,
        partition: TopicPartition,
        epoch: u64,
        end: Offset,
        first_pending: impl Fn(u64) -> Option<Offset>,
    ) -> Option<Offset> {
        // A receive does not look up a lite topic that waits for a pending message.
        let first_of = |(order, first): (&u64, &Offset)| first_pending(*order).unwrap_or(*first);
        let lowest = |client: &Client| {
            let backlog = client.backlogs.get(&partition.partition).filter(|backlog| backlog.epoch == Some(epoch));
            backlog.map_or(UNKNOWN, |backlog| backlog.firsts.iter().map(first_of).fold(end, Offset::min))
        };
        let lowest = self.with_group(partition.topic, group, |group| group.clients.values().map(lowest).min());
        lowest.filter(|offset| *offset != UNKNOWN)
    }

    /// Records that a consumer resets its group in a lite topic, and adds that to the backlogs. Returns `false` for a
    /// repetition, which would skip or redeliver further messages. Call it with the pop queue locked.
    pub(super) fn note_reset(&self, subscriber: Subscriber<'_>, name: &str, start: LiteStart) -> bool {
        let Subscriber { group, client_id, partition, epoch } = subscriber;
        let reset = Reset { client_hash: fnv1a(client_id.as_bytes()), epoch, start };
        self.with_group(partition.topic, group, |group| {
            self.add_to_backlogs(group, partition, name, UNKNOWN);
            let key = (order_of(name.as_bytes()), partition.partition);
            group.resets.insert(key, (reset, Instant::now())).is_none_or(|(last, _)| last != reset)
        })
    }

    pub(crate) fn wake_subscribers(&self, topic: TopicId, group: &GroupId, orders: &[u64]) {
        if !orders.is_empty()
            && let Some(group) = find_group(&mut self.topics.lock(), topic, group)
        {
            let clients = orders.iter().flat_map(|order| subscribers_of(&group.subscribers, *order));
            clients.for_each(|client_id| self.wakeup(client_id).notify_waiters());
        }
    }

    pub(crate) fn wake_group(&self, topic: TopicId, group: &GroupId) {
        if let Some(group) = find_group(&mut self.topics.lock(), topic, group) {
            group.clients.keys().for_each(|client_id| self.wakeup(client_id).notify_waiters());
        }
    }

    fn wake_all(&self) {
        self.wakeups.iter().for_each(Notify::notify_waiters);
    }

    fn add_to_backlogs(&self, group: &mut Group, partition: TopicPartition, name: &str, first: Offset) {
        let order = order_of(name.as_bytes());
        for client_id in subscribers_of(&group.subscribers, order) {
            let client = group.clients.get_mut(client_id).expect("subscribers are clients");
            if let Some(backlog) = client.backlogs.get_mut(&partition.partition) {
                backlog.add(order, first);
            }
            self.wakeup(client_id).notify_waiters();
        }
    }

    fn sum(&self, count: fn(&Group) -> usize) -> usize {
        self.topics.lock().values().flat_map(BTreeMap::values).map(count).sum()
    }

    fn remove_clients(&self, is_removed: impl Fn(&Client) -> bool) {
        self.topics.lock().retain(|_, groups| {
            groups.retain(|_, group| {
                for (id, client) in group.clients.extract_if(.., |_, client| is_removed(client)) {
                    for order in client.names.into_keys() {
                        group.subscribers.remove(&(order, id.clone()));
                    }
                }
                group.resets.retain(|_, (_, at)| at.elapsed() < REPETITION_MAX);
                !group.clients.is_empty() || !group.resets.is_empty()
            });
            !groups.is_empty()
        });
    }
}

impl LightQueueListener for LiteSubscriptions {
    fn term_changed(&self) {
        self.wake_all();
    }

    fn light_message_added(&self, queue: &LightQueue, offset: Offset) {
        self.wakeup(&queue.name).notify_waiters();
        let Some(parent) = queue.parent else { return };
        for group in self.topics.lock().get_mut(&parent.topic).into_iter().flat_map(BTreeMap::values_mut) {
            self.add_to_backlogs(group, parent, &queue.name, offset);
        }
    }
}

impl Group {
    /// A consumer's lite topics; `None` if it is unknown.
    pub(super) fn names(&self, client_id: &str) -> Option<Vec<String>> {
        Some(self.clients.get(client_id)?.names.values().map(|name| name.to_string()).collect())
    }

    pub(super) fn has(&self, client_id: &str, name: &str) -> bool {
        self.clients.get(client_id).is_some_and(|client| client.names.contains_key(&order_of(name.as_bytes())))
    }

    /// The other subscribers of a lite topic.
    pub(super) fn others(&self, client_id: &str, name: &str) -> Vec<String> {
        let clients = subscribers_of(&self.subscribers, order_of(name.as_bytes()));
        clients.filter(|other| other.as_ref() != client_id).map(|other| other.to_string()).collect()
    }

    pub(super) fn subscribe(&mut self, client_id: &str, name: &str) {
        let order = order_of(name.as_bytes());
        let seen = Instant::now();
        let new = |id: &Arc<str>| Client { id: id.clone(), names: BTreeMap::new(), backlogs: BTreeMap::new(), seen };
        let client = self.clients.entry(client_id.into()).or_insert_with_key(new);
        client.seen = seen;
        if self.subscribers.insert((order, client.id.clone())) {
            client.names.insert(order, name.into());
            client.backlogs.values_mut().for_each(|backlog| backlog.add(order, UNKNOWN));
        }
    }

    /// Returns whether the consumer was subscribed.
    pub(super) fn unsubscribe(&mut self, client_id: &str, name: &str) -> bool {
        let (Some(client), order) = (self.clients.get_mut(client_id), order_of(name.as_bytes())) else { return false };
        client.names.remove(&order);
        self.resets.extract_if((order, 0)..=(order, u32::MAX), |_, _| true).for_each(drop);
        for backlog in client.backlogs.values_mut() {
            backlog.firsts.remove(&order);
        }
        self.subscribers.remove(&(order, client.id.clone()))
    }
}

impl Client {
    fn backlog(&mut self, subscriber: Subscriber<'_>) -> &mut Backlog {
        let backlog = self.backlogs.entry(subscriber.partition.partition).or_default();
        if backlog.epoch.replace(subscriber.epoch) != Some(subscriber.epoch) {
            backlog.firsts = self.names.keys().map(|order| (*order, UNKNOWN)).collect();
        }
        backlog
    }
}

impl Backlog {
    fn add(&mut self, order: u64, first: Offset) {
        self.firsts.entry(order).and_modify(|known| *known = first.min(*known)).or_insert(first);
    }

    fn find_ready(&self, mut is_ready: impl FnMut(u64) -> bool) -> Option<u64> {
        let in_turn = self.firsts.range(self.turn..).chain(self.firsts.range(..self.turn));
        in_turn.map(|(order, _)| *order).find(|order| is_ready(*order))
    }
}

fn find_group<'a>(topics: &'a mut Topics, topic: TopicId, group: &GroupId) -> Option<&'a mut Group> {
    topics.get_mut(&topic)?.get_mut(group)
}

fn find_client<'a>(topics: &'a mut Topics, subscriber: Subscriber<'_>) -> Option<&'a mut Client> {
    find_group(topics, subscriber.partition.topic, subscriber.group)?.clients.get_mut(subscriber.client_id)
}

fn subscribers_of(subscribers: &BTreeSet<(u64, Arc<str>)>, order: u64) -> impl Iterator<Item = &Arc<str>> {
    let from = subscribers.range((order, Arc::<str>::default())..);
    from.take_while(move |(known, _)| *known == order).map(|(_, client_id)| client_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    #[test]
    fn backlog_holds_only_lite_topics_with_work_until_the_subscriber_expires() {
        let subscriptions = LiteSubscriptions::default();
        let group = GroupId("g".to_owned());
        for name in ["a", "b"] {
            subscriptions.with_group(PARTITION.topic, &group, |group| group.subscribe("c", name));
        }
        let drain = |epoch| {
            let subscriber = Subscriber { group: &group, client_id: "c", partition: PARTITION, epoch };
            std::iter::from_fn(|| subscriptions.take(subscriber, |_| true)).count()
        };
        let progress = || subscriptions.progress(&group, PARTITION, 1, Offset(9), |_| None);
        assert_eq!((progress(), drain(1), drain(1), progress()), (None, 2, 0, Some(Offset(9))));
        for (name, offset) in [("other", 3), ("b", 4), ("b", 5)] {
            subscriptions.light_message_added(&LightQueue::lite(PARTITION, name), Offset(offset));
        }
        assert_eq!((progress(), drain(1), drain(2)), (Some(Offset(4)), 1, 2));

        subscriptions.expire(Instant::now());
        subscriptions.check_capacity(SUBSCRIPTIONS_MAX - 1).unwrap_err();
        subscriptions.expire(Instant::now() + IDLE_MAX);
        assert!(subscriptions.topics.lock().is_empty());
    }
}
