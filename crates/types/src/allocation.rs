//! RocketMQ's queue allocation strategies, for RocketMQ push consumers and for the assignors of Kafka consumer groups.
//! The functions are pure: nodes that know the same consumers compute the same result.

use std::ops::Range;

use crate::{AssignmentStrategy, SplitMix64, fnv1a, fnv1a_extend};

/// Virtual nodes per consumer on the hash ring.
const VIRTUAL_NODES: u32 = 16;

/// Returns the ids, out of `0..queues`, allocated to `consumer`. `consumers` must be sorted and unique.
///
/// `Shared` returns all queues.
#[must_use]
pub fn assigned(strategy: AssignmentStrategy, queues: usize, consumers: &[String], consumer: &str) -> Vec<usize> {
    let Some(own) = consumers.iter().position(|other| other == consumer) else { return Vec::new() };
    let names: Vec<&str> = consumers.iter().map(String::as_str).collect();
    shares(strategy, queues, &names).swap_remove(own)
}

/// Returns the queue ids of each consumer, in the order of `consumers`.
///
/// # Panics
/// If there are queues and no consumers.
#[must_use]
pub fn shares(strategy: AssignmentStrategy, queues: usize, consumers: &[&str]) -> Vec<Vec<usize>> {
    let count = consumers.len();
    let owners: Vec<usize> = match strategy {
        AssignmentStrategy::Shared => return vec![(0..queues).collect(); count],
        // Without configured machine rooms, everything is in the same room.
        AssignmentStrategy::Averaging | AssignmentStrategy::MachineRoom => {
            return (0..count).map(|own| part(queues, count, own).collect()).collect();
        }
        AssignmentStrategy::AveragingByCircle => (0..queues).map(|queue| queue % count).collect(),
        AssignmentStrategy::ConsistentHashing => {
            let ring = Ring::new(consumers);
            (0..queues).map(|queue| ring.owner(queue)).collect()
        }
        AssignmentStrategy::Sticky => sticky(queues, consumers),
    };
    let mut shares = vec![Vec::new(); count];
    for (queue, owner) in owners.into_iter().enumerate() {
        shares[owner].push(queue);
    }
    shares
}

/// Returns consumer `own`'s contiguous range of `count` items. Range sizes differ by at most one.
fn part(count: usize, consumers: usize, own: usize) -> Range<usize> {
    let each = count / consumers;
    let more = count % consumers;
    let first = own * each + own.min(more);
    first..first + each + usize::from(own < more)
}

/// Machine-room allocation for consumer `own`. It shares the queues of its room with the other consumers there. Queues
/// in no room, or in a room without consumers, are shared by all. `rooms` holds the room of each queue's leader,
/// `consumers` the room of each consumer.
#[must_use]
pub fn nearby(rooms: &[Option<usize>], consumers: &[Option<usize>], own: usize) -> Vec<usize> {
    let has_consumer = |room: &Option<usize>| room.is_some() && consumers.contains(room);
    let in_room = |room: &Option<usize>| room.is_some() && *room == consumers[own];
    let queues = |is_it: &dyn Fn(&Option<usize>) -> bool| -> Vec<usize> {
        rooms.iter().enumerate().filter(|(_, room)| is_it(room)).map(|(queue, _)| queue).collect()
    };
    let near = queues(&in_room);
    let others = queues(&|room| !has_consumer(room));
    let neighbours = consumers.iter().filter(|room| in_room(room)).count().max(1);
    let index_in_room = consumers[..own].iter().filter(|room| in_room(room)).count();
    let near = &near[part(near.len(), neighbours, index_in_room)];
    let far = &others[part(others.len(), consumers.len(), own)];
    near.iter().chain(far).copied().collect()
}

/// Consistent hash ring. A queue belongs to the next virtual node.
struct Ring(Vec<(u64, usize)>);

impl Ring {
    fn new(consumers: &[&str]) -> Self {
        let point = |own: usize, number: u32| (hash(consumers[own].as_bytes(), u64::from(number)), own);
        let mut ring: Vec<_> =
            (0..consumers.len()).flat_map(|own| (0..VIRTUAL_NODES).map(move |number| point(own, number))).collect();
        ring.sort_unstable();
        Self(ring)
    }

    fn owner(&self, queue: usize) -> usize {
        let at = (hash(b"queue", queue as u64), 0);
        let next = self.0.partition_point(|point| *point < at);
        self.0[next % self.0.len()].1
    }
}

/// Gives each queue to its highest-ranked consumer with spare capacity. Counts differ by at most one, and a membership
/// change moves few queues unnecessarily.
fn sticky(queues: usize, consumers: &[&str]) -> Vec<usize> {
    let mut ranked: Vec<(u64, usize, usize)> = (0..queues)
        .flat_map(|queue| {
            (0..consumers.len()).map(move |own| (hash(consumers[own].as_bytes(), queue as u64), queue, own))
        })
        .collect();
    ranked.sort_unstable_by(|one, other| other.cmp(one));
    let each = queues / consumers.len();
    let mut more = queues % consumers.len();
    let mut counts = vec![0; consumers.len()];
    let mut owners = vec![None; queues];
    for (_, queue, own) in ranked {
        let has_capacity = counts[own] < each || (counts[own] == each && more > 0);
        if owners[queue].is_none() && has_capacity {
            more -= usize::from(counts[own] == each);
            counts[own] += 1;
            owners[queue] = Some(own);
        }
    }
    owners.into_iter().map(|owner| owner.expect("capacity covers every queue")).collect()
}

/// FNV-1a with a final mix, so that names that differ only in the last character hash far apart.
fn hash(name: &[u8], number: u64) -> u64 {
    SplitMix64::mix(fnv1a_extend(fnv1a(name), &number.to_le_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [AssignmentStrategy; 4] = [
        AssignmentStrategy::Averaging,
        AssignmentStrategy::AveragingByCircle,
        AssignmentStrategy::ConsistentHashing,
        AssignmentStrategy::Sticky,
    ];

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("host-{number}@1@x")).collect()
    }

    fn owners(strategy: AssignmentStrategy, queues: usize, consumers: &[String]) -> Vec<String> {
        let mut owners = vec![None; queues];
        for consumer in consumers {
            for queue in assigned(strategy, queues, consumers, consumer) {
                assert_eq!(owners[queue].replace(consumer.clone()), None, "{strategy:?}: queue {queue} twice");
            }
        }
        owners.into_iter().map(|owner| owner.expect("every queue has a consumer")).collect()
    }

    #[test]
    fn every_queue_has_exactly_one_consumer() {
        for strategy in ALL {
            for (queues, consumers) in [(1, 1), (8, 3), (3, 8), (16, 4), (100, 7), (0, 2)] {
                assert_eq!(owners(strategy, queues, &names(consumers)).len(), queues);
            }
        }
    }

    #[test]
    fn averaging_and_circle_match_rocketmq() {
        let consumers = names(3);
        let of = |strategy, at: usize| assigned(strategy, 8, &consumers, &consumers[at]);
        assert_eq!(of(AssignmentStrategy::Averaging, 0), [0, 1, 2]);
        assert_eq!(of(AssignmentStrategy::Averaging, 2), [6, 7]);
        assert_eq!(of(AssignmentStrategy::AveragingByCircle, 1), [1, 4, 7]);
    }

    #[test]
    fn all_but_consistent_hashing_are_even() {
        for strategy in [ALL[0], ALL[1], ALL[3]] {
            let consumers = names(5);
            let counts = consumers.iter().map(|name| assigned(strategy, 52, &consumers, name).len());
            assert!(counts.clone().all(|count| count == 10 || count == 11), "{strategy:?}: {counts:?}");
        }
    }

    #[test]
    fn few_queues_move_when_a_consumer_leaves() {
        let before = names(5);
        let mut after = names(5);
        let gone = after.remove(2);
        for (strategy, moves_max) in [(AssignmentStrategy::Sticky, 12), (AssignmentStrategy::ConsistentHashing, 0)] {
            let old = owners(strategy, 100, &before);
            let new = owners(strategy, 100, &after);
            let moved = old.iter().zip(&new).filter(|(old, new)| **old != gone && old != new).count();
            assert!(moved <= moves_max, "{strategy:?}: {moved} queues moved unnecessarily");
        }
    }

    #[test]
    fn queues_stay_in_their_machine_room_where_there_is_a_consumer() {
        let east = Some(0);
        let west = Some(1);
        let south = Some(2);
        let queues = [east, west, east, south, west, None, east, south];
        let of = |consumers: &[Option<usize>]| -> Vec<Vec<usize>> {
            (0..consumers.len()).map(|own| nearby(&queues, consumers, own)).collect()
        };
        // South has no consumer and one queue has no room: all consumers share these queues.
        assert_eq!(of(&[east, west, east]), [vec![0, 2, 3], vec![1, 4, 5], vec![6, 7]]);
        assert_eq!(of(&[None, west]), [vec![0, 2, 3], vec![1, 4, 5, 6, 7]]);
        assert_eq!(of(&[None]), [(0..8).collect::<Vec<_>>()]);
        for consumers in [&[east][..], &[east, west, south], &[None, None, south, south, east], &[west; 9]] {
            let mut all = of(consumers).concat();
            all.sort_unstable();
            assert_eq!(all, (0..8).collect::<Vec<_>>(), "{consumers:?}");
        }
    }

    #[test]
    fn unknown_consumer_gets_no_queues() {
        assert!(assigned(AssignmentStrategy::Averaging, 8, &names(2), "nobody").is_empty());
    }
}
