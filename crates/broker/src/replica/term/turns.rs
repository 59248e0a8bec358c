//! Lets the timers of other topics overtake a backlog.
//!
//! Timers are stored by time, and a task serves the oldest page. If that whole page is due, the task also takes turns: it reads
//! the due timers behind the page once, and queues the first few of each topic.
//!
//! ```text
//! │ oldest page │ queued by topic, or left to a later page │ not read yet
//!               ▲ last of the page                         ▲ frontier
//! ```
//!
//! Invariant: a topic's timers keep their order. After one is left out, none is queued until the page has reached it.

use std::collections::BTreeMap;

use duolog_record::entry::Address;
use duolog_state::StateError;
use duolog_state::reader::Timer;
use duolog_types::{TimestampMs, TopicId};

/// The most queued timers of a topic. A topic with more has a backlog itself.
const QUEUED_MAX: usize = 256;

/// The key of a timer.
pub(crate) type Position = (TimestampMs, Address);

fn position(timer: &Timer) -> Position {
    (timer.time, timer.address)
}

#[derive(Default)]
pub(super) struct Turns {
    /// The last timer that was read.
    frontier: Option<Position>,
    topics: BTreeMap<TopicId, Queue>,
    turn_count: u64,
}

#[derive(Default)]
struct Queue {
    timers: BTreeMap<Position, Timer>,
    /// The latest timer that was left out.
    skipped: Option<Position>,
    /// The topic that has waited longest is next.
    last_turn: u64,
}

impl Turns {
    /// Notes that timers were stored at or after a position.
    pub(super) fn rewind_to(&mut self, stored: Position) {
        self.frontier = self.frontier.min(Some(stored));
    }

    /// Returns at most `count` due timers after `last`, in turn from each topic. `read` returns timers from a position on.
    pub(super) fn take(
        &mut self,
        last: &Timer,
        now: TimestampMs,
        count: usize,
        read: impl FnOnce(Position) -> Result<Vec<Timer>, StateError>,
    ) -> Result<Vec<Timer>, StateError> {
        let page_end = position(last);
        self.topics.retain(|_, queue| {
            queue.timers.retain(|at, _| *at > page_end);
            queue.skipped.take_if(|at| *at <= page_end);
            queue.skipped.is_some() || !queue.timers.is_empty()
        });
        let from = self.frontier.map_or(page_end, |frontier| frontier.max(page_end));
        for timer in read(from)?.into_iter().filter(|timer| position(timer) > from && timer.time <= now) {
            let queue = self.topics.entry(timer.partition.topic).or_default();
            let at = position(&timer);
            if queue.skipped.is_some() || queue.timers.len() == QUEUED_MAX {
                queue.skipped = queue.skipped.max(Some(at));
            } else {
                queue.timers.insert(at, timer);
            }
            self.frontier = Some(at);
        }
        let mut queues: Vec<_> = self.topics.values_mut().collect();
        queues.sort_by_key(|queue| queue.last_turn);
        let mut taken = Vec::new();
        while taken.len() < count && !queues.is_empty() {
            queues.retain_mut(|queue| {
                if taken.len() < count
                    && let Some((_, timer)) = queue.timers.pop_first()
                {
                    self.turn_count += 1;
                    queue.last_turn = self.turn_count;
                    taken.push(timer);
                }
                !queue.timers.is_empty()
            });
        }
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicPartition;

    use super::*;

    #[test]
    fn quiet_topic_overtakes_and_each_topic_keeps_its_order() {
        let timer = |time| {
            let topic = TopicId([u8::from(time % 1_000 == 999); 16]);
            Timer {
                time: TimestampMs(time),
                partition: TopicPartition { topic, partition: 0 },
                address: Address::FIRST,
            }
        };
        let mut stored = Vec::from_iter((0..3_000).map(timer));
        let mut served = Vec::new();
        let mut turns = Turns::default();
        while stored.len() >= 100 {
            let read = |from| Ok(stored.iter().filter(|timer| position(timer) >= from).take(1_000).copied().collect());
            let taken = turns.take(&stored[99], TimestampMs(2_500), 10, read).unwrap();
            served.extend(stored.drain(..100));
            stored.retain(|timer| !taken.contains(timer));
            served.extend(taken);
        }
        let times = served.iter().map(|timer| timer.time.0);
        assert!(times.clone().filter(|time| time % 1_000 != 999).is_sorted());
        assert_eq!(Vec::from_iter(times.take(500).filter(|time| time % 1_000 == 999)), [999, 1_999], "only due ones");
    }
}
