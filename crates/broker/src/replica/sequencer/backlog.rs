//! The items that wait for room in the window. Their topics take turns, by deficit round robin.
//!
//! Invariants:
//! - The items of a topic keep their order.
//! - Only a limited number of bytes overtakes the backlog before its next item leaves, so no topic starves.

use std::collections::{BTreeMap, VecDeque};

use duolog_types::TopicId;

use super::window::Room;

/// The bytes that a topic earns per turn.
const QUANTUM_BYTES: usize = 64 << 10;

/// Queues of items by topic.
pub(super) struct Backlog<T> {
    /// No queue is empty.
    topics: BTreeMap<TopicId, TopicQueue<T>>,
    /// Each topic with a queue. It is the turn of the first.
    turns: VecDeque<TopicId>,
    items: usize,
    bytes: usize,
    /// The bytes that have overtaken since an item last took its turn.
    overtaken_bytes: usize,
    overtaken_bytes_by_topic: BTreeMap<TopicId, usize>,
}

struct TopicQueue<T> {
    /// Each with its size.
    items: VecDeque<(T, usize)>,
    credit_bytes: usize,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self {
            topics: BTreeMap::new(),
            turns: VecDeque::new(),
            items: 0,
            bytes: 0,
            overtaken_bytes: 0,
            overtaken_bytes_by_topic: BTreeMap::new(),
        }
    }
}

impl<T> Backlog<T> {
    pub(super) fn len(&self) -> usize {
        self.items
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, topic: TopicId) -> bool {
        self.topics.contains_key(&topic)
    }

    /// Whether other topics wait, and this one has neither waited nor overtaken them since the last turn.
    pub(super) fn is_new_beside_others(&self, topic: TopicId) -> bool {
        self.items > 0 && !self.contains(topic) && !self.overtaken_bytes_by_topic.contains_key(&topic)
    }

    /// Returns a new item if it need not wait, and queues it otherwise.
    pub(super) fn admit_or_queue(&mut self, topic: TopicId, item: T, bytes: usize, room: Room) -> Option<T> {
        if self.items == 0 && room.fits(bytes) {
            self.reset_overtaken();
            return Some(item);
        }
        if !self.contains(topic) {
            let of_topic = self.overtaken_bytes_by_topic.get(&topic).map_or(bytes, |earlier| earlier + bytes);
            if room.reserve_fits(of_topic, self.overtaken_bytes + bytes) {
                self.overtaken_bytes += bytes;
                self.overtaken_bytes_by_topic.insert(topic, of_topic);
                return Some(item);
            }
            self.turns.push_back(topic);
        }
        let empty = TopicQueue { items: VecDeque::new(), credit_bytes: QUANTUM_BYTES };
        self.topics.entry(topic).or_insert(empty).items.push_back((item, bytes));
        self.items += 1;
        self.bytes += bytes;
        None
    }

    /// Drops the items that fail a check.
    pub(super) fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.topics.retain(|_, queue| {
            queue.items.retain(|(item, _)| keep(item));
            !queue.items.is_empty()
        });
        self.turns.retain(|topic| self.topics.contains_key(topic));
        let sizes = self.topics.values().flat_map(|queue| &queue.items).map(|(_, bytes)| bytes);
        (self.items, self.bytes) = sizes.fold((0, 0), |(items, total), bytes| (items + 1, total + bytes));
    }

    /// Whether [`Self::take`] would return an item. It passes the turn on until a topic has the credit for its next item.
    pub(super) fn is_ready(&mut self, room: Room) -> bool {
        while let Some(queue) = self.turns.front().and_then(|topic| self.topics.get_mut(topic)) {
            let (_, bytes) = queue.items[0];
            if bytes <= queue.credit_bytes {
                return room.fits(bytes);
            }
            queue.credit_bytes += QUANTUM_BYTES;
            self.turns.rotate_left(1);
        }
        false
    }

    /// Takes the item whose turn it is, if it fits.
    pub(super) fn take(&mut self, room: Room) -> Option<T> {
        if !self.is_ready(room) {
            return None;
        }
        let topic = self.turns[0];
        let queue = self.topics.get_mut(&topic).expect("a topic with a turn has a queue");
        let (item, bytes) = queue.items.pop_front().expect("no queue is empty");
        queue.credit_bytes -= bytes;
        if queue.items.is_empty() {
            self.topics.remove(&topic);
            self.turns.pop_front();
        }
        self.items -= 1;
        self.bytes -= bytes;
        self.reset_overtaken();
        Some(item)
    }

    fn reset_overtaken(&mut self) {
        if std::mem::take(&mut self.overtaken_bytes) > 0 {
            self.overtaken_bytes_by_topic.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    /// Offers numbered items at a full window. Returns how many of them overtake.
    fn offer(backlog: &mut Backlog<(u8, usize)>, topic: u8, count: usize, bytes: usize) -> usize {
        let id = TopicId([topic; 16]);
        (0..count).filter_map(|number| backlog.admit_or_queue(id, (topic, number), bytes, Room::FULL)).count()
    }

    #[test]
    fn topics_get_equal_bytes_and_keep_their_order() {
        let mut backlog = Backlog::default();
        let sizes = [1_000 * KIB, 100 * KIB, 10 * KIB];
        let mut next = [0, 1, 2].map(|topic| offer(&mut backlog, topic, 5_000, sizes[usize::from(topic)]));
        assert_eq!(backlog.take(Room::FULL), None);
        let mut taken_bytes = [0; 3];
        for _ in 0..5_000 {
            let (topic, number) = backlog.take(Room::UNLIMITED).unwrap();
            let topic = usize::from(topic);
            assert_eq!(number, next[topic]);
            next[topic] += 1;
            taken_bytes[topic] += sizes[topic];
            let spread = taken_bytes.iter().max().unwrap() - taken_bytes.iter().min().unwrap();
            assert!(spread <= sizes[0] + QUANTUM_BYTES, "{taken_bytes:?}");
        }
        while backlog.take(Room::UNLIMITED).is_some() {}
        assert_eq!((backlog.len(), backlog.bytes(), backlog.topics.len(), backlog.turns.len()), (0, 0, 0, 0));
    }

    #[test]
    fn small_topics_overtake_within_the_reserve() {
        let mut backlog = Backlog::default();
        assert_eq!(offer(&mut backlog, 0, 2, 100 * KIB), 0);
        assert_eq!(offer(&mut backlog, 0, 1, KIB), 0, "no item overtakes its own topic");
        assert_eq!(offer(&mut backlog, 1, 100, KIB), 64);
        assert_eq!((2..100).map(|topic| offer(&mut backlog, topic, 1, 32 * KIB)).sum::<usize>(), 30);
        backlog.take(Room::UNLIMITED).unwrap();
        assert_eq!(offer(&mut backlog, 2, 1, 64 * KIB), 1, "each turn renews the reserve");
    }

    #[test]
    fn new_room_goes_to_the_backlog_first() {
        let mut backlog = Backlog::default();
        offer(&mut backlog, 0, 1, 100 * KIB);
        assert_eq!(backlog.admit_or_queue(TopicId([1; 16]), (1, 0), 100 * KIB, Room::UNLIMITED), None);
        assert_eq!(backlog.take(Room::UNLIMITED), Some((0, 0)));
    }
}
