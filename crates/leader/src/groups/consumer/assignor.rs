//! The assignors. Each gives every partition of a subscribed topic to exactly one of the topic's subscribers, except
//! `simple`, which serves share groups.
//!
//! `uniform` balances all topics together. The others apply one of RocketMQ's allocation strategies to each topic.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::consumer_group::{Assignor, Partitions};
use duolog_types::{AssignmentStrategy, TopicId, TopicPartition, allocation};

use super::sharing;

/// A member as an assignor sees it.
pub(super) struct Subscriber<'a> {
    /// The instance id of a static member, otherwise the member id.
    pub name: &'a str,
    pub room: Option<usize>,
    /// Its part of the previous target assignment.
    pub target: &'a Partitions,
}

/// A topic with at least one subscriber.
pub(super) struct SubscribedTopic {
    pub id: TopicId,
    /// The machine room of each partition.
    pub rooms: Vec<Option<usize>>,
    /// Indexes of members.
    pub subscribers: BTreeSet<usize>,
}

impl SubscribedTopic {
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.rooms.len()).map(|number| self.partition(number))
    }

    fn partition(&self, number: usize) -> TopicPartition {
        TopicPartition { topic: self.id, partition: u32::try_from(number).expect("topics have few enough partitions") }
    }
}

/// The target of each member, in the order of `members`.
pub(super) fn assign(assignor: Assignor, members: &[Subscriber<'_>], topics: &[SubscribedTopic]) -> Vec<Partitions> {
    let strategy = match assignor {
        Assignor::Uniform => return uniform(members, topics),
        Assignor::Simple => return simple(members, topics),
        Assignor::Range => AssignmentStrategy::Averaging,
        Assignor::AveragingByCircle => AssignmentStrategy::AveragingByCircle,
        Assignor::ConsistentHashing => AssignmentStrategy::ConsistentHashing,
        Assignor::MachineRoom => AssignmentStrategy::MachineRoom,
    };
    let mut targets = vec![Partitions::new(); members.len()];
    for topic in topics {
        let subscribers = topic.subscribers.iter().map(|index| &members[*index]);
        let shares = if strategy == AssignmentStrategy::MachineRoom {
            let rooms: Vec<_> = subscribers.map(|member| member.room).collect();
            (0..rooms.len()).map(|own| allocation::nearby(&topic.rooms, &rooms, own)).collect()
        } else {
            allocation::shares(strategy, topic.rooms.len(), &subscribers.map(|member| member.name).collect::<Vec<_>>())
        };
        for (index, share) in topic.subscribers.iter().zip(shares) {
            targets[*index].extend(share.into_iter().map(|number| topic.partition(number)));
        }
    }
    targets
}

/// Spreads the topics that have the same subscribers together.
fn simple(members: &[Subscriber<'_>], topics: &[SubscribedTopic]) -> Vec<Partitions> {
    let mut pools: BTreeMap<&BTreeSet<usize>, Partitions> = BTreeMap::new();
    for topic in topics {
        pools.entry(&topic.subscribers).or_default().extend(topic.partitions());
    }
    let mut targets = vec![Partitions::new(); members.len()];
    for (subscribers, partitions) in pools {
        let kept = subscribers.iter().map(|index| members[*index].target & &partitions).collect();
        for (index, share) in subscribers.iter().zip(sharing::spread(&partitions, kept)) {
            targets[*index].extend(share);
        }
    }
    targets
}

/// Keeps the previous targets, gives the other partitions to the least loaded subscribers, and then evens out. In the end
/// no partition could move to a subscriber that has at least two partitions fewer than its owner.
fn uniform(members: &[Subscriber<'_>], topics: &[SubscribedTopic]) -> Vec<Partitions> {
    let by_id: BTreeMap<TopicId, &SubscribedTopic> = topics.iter().map(|topic| (topic.id, topic)).collect();
    let mut loads = Loads::new(members.len());
    let mut kept = Partitions::new();
    for (index, member) in members.iter().enumerate() {
        for at in member.target {
            let is_valid =
                |t: &&SubscribedTopic| t.subscribers.contains(&index) && (at.partition as usize) < t.rooms.len();
            if by_id.get(&at.topic).is_some_and(is_valid) && kept.insert(*at) {
                loads.give(index, *at);
            }
        }
    }
    // Topics with few subscribers leave the least choice, so they go first.
    let mut topics: Vec<_> = topics.iter().collect();
    topics.sort_by_key(|topic| topic.subscribers.len());
    for topic in topics {
        for at in topic.partitions().filter(|at| !kept.contains(at)) {
            let least = loads.order.iter().find(|(_, index)| topic.subscribers.contains(index));
            loads.give(least.expect("the topic has a subscriber").1, at);
        }
    }
    while loads.even_out(&by_id) {}
    let partitions = |(topic, numbers): (TopicId, Vec<u32>)| {
        numbers.into_iter().map(move |partition| TopicPartition { topic, partition })
    };
    loads.shares.into_iter().map(|share| share.into_iter().flat_map(partitions).collect()).collect()
}

/// An assignment under construction.
struct Loads {
    /// By member and topic.
    shares: Vec<BTreeMap<TopicId, Vec<u32>>>,
    counts: Vec<usize>,
    /// The count and index of every member.
    order: BTreeSet<(usize, usize)>,
}

impl Loads {
    fn new(members: usize) -> Self {
        let order = (0..members).map(|index| (0, index)).collect();
        Self { shares: vec![BTreeMap::new(); members], counts: vec![0; members], order }
    }

    fn give(&mut self, member: usize, at: TopicPartition) {
        self.shares[member].entry(at.topic).or_default().push(at.partition);
        self.set_count(member, self.counts[member] + 1);
    }

    fn set_count(&mut self, member: usize, count: usize) {
        self.order.remove(&(self.counts[member], member));
        self.order.insert((count, member));
        self.counts[member] = count;
    }

    /// Moves partitions away from the most loaded members, and returns whether any moved. Each move lowers the sum of the
    /// squared counts, so the moves end.
    fn even_out(&mut self, topics: &BTreeMap<TopicId, &SubscribedTopic>) -> bool {
        let mut donors = self.order.clone();
        let mut has_moved = false;
        while let Some((_, donor)) = donors.pop_last() {
            let mut receivers = self.order.iter().take_while(|(count, _)| count + 2 <= self.counts[donor]);
            let found = receivers.find_map(|(_, receiver)| {
                let shared = self.shares[donor]
                    .iter()
                    .filter(|(topic, numbers)| !numbers.is_empty() && topics[*topic].subscribers.contains(receiver));
                shared.max_by_key(|(_, numbers)| numbers.len()).map(|(topic, _)| (*receiver, *topic))
            });
            let Some((receiver, topic)) = found else { continue };
            let partition = self.shares[donor].get_mut(&topic).and_then(Vec::pop).expect("the share is not empty");
            self.set_count(donor, self.counts[donor] - 1);
            self.give(receiver, TopicPartition { topic, partition });
            donors.insert((self.counts[donor], donor));
            has_moved = true;
        }
        has_moved
    }
}
