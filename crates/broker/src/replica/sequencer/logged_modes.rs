//! The weakest mode of each topic according to this broker group's log.
//!
//! A gap lists the topics that were asynchronous at the end of the surviving log. A batch gets its mode earlier, from the
//! catalog. So it may be acknowledged before its commit only if the applied config and every appended one permit that.

use std::collections::{BTreeMap, VecDeque};

use duolog_types::{AckPoint, Durability, LogIndex, TopicId};

#[derive(Default)]
pub(super) struct LoggedModes {
    /// Loaded on first use.
    applied: BTreeMap<TopicId, Durability>,
    /// In log order.
    unapplied: VecDeque<(LogIndex, BTreeMap<TopicId, Durability>)>,
}

impl LoggedModes {
    pub(super) fn appended(&mut self, index: LogIndex, modes: BTreeMap<TopicId, Durability>) {
        self.unapplied.push_back((index, modes));
    }

    pub(super) fn applied(&mut self, through: LogIndex) {
        while let Some((_, modes)) = self.unapplied.pop_front_if(|(index, _)| *index <= through) {
            modes.keys().for_each(|topic| self.evict(*topic));
        }
    }

    pub(super) fn evict(&mut self, topic: TopicId) {
        self.applied.remove(&topic);
    }

    /// Whether an appended batch may be acknowledged at `point`. `read` returns the topic's applied mode.
    pub(super) fn permits(&mut self, topic: TopicId, point: AckPoint, read: impl FnOnce() -> Durability) -> bool {
        self.applied.entry(topic).or_insert_with(read).permits(point)
            && self.unapplied.iter().filter_map(|(_, modes)| modes.get(&topic)).all(|mode| mode.permits(point))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stricter_mode_counts_from_its_append_and_weaker_one_from_its_apply() {
        let topic = TopicId([1; 16]);
        let [_, stricter, _, weaker] = Durability::ALL;
        for (old, new, expected) in [(weaker, stricter, [true, false, false]), (stricter, weaker, [false, false, true])]
        {
            let mut modes = LoggedModes::default();
            let before = modes.permits(topic, AckPoint::Appended, || old);
            modes.appended(LogIndex(7), [(topic, new)].into());
            modes.applied(LogIndex(6));
            let between = modes.permits(topic, AckPoint::Appended, || old);
            assert!(modes.permits(topic, AckPoint::Received, || old));
            modes.applied(LogIndex(7));
            assert_eq!([before, between, modes.permits(topic, AckPoint::Appended, || new)], expected);
        }
    }
}
