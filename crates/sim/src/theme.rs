//! The topic setup of a seed, which determines the allowed faults.

use duolog_checker::history::{Sync, Topic};

use crate::random::Random;

const PARTITIONS: i32 = 2;

/// The scenario of a seed, apart from its faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Theme {
    /// A topic of each mode, and messages of each kind: one machine at a time may lose power.
    Modes,
    /// Records are deleted during reads and writes, in all topics but the first. Delayed messages are the only RocketMQ
    /// messages.
    Deletions,
    /// All data must survive any power loss, even of all machines at once.
    Power,
}

impl Theme {
    pub fn choose(random: &mut Random) -> Self {
        match random.below(4) {
            0 => Self::Deletions,
            1 => Self::Power,
            _ => Self::Modes,
        }
    }

    pub fn topics(self) -> Vec<Topic> {
        let modes = [
            (Sync::Sync, Sync::Sync),
            (Sync::Sync, Sync::Async),
            (Sync::Async, Sync::Sync),
            (Sync::Async, Sync::Async),
        ];
        let topic = |(number, (replication, flush)): (usize, (Sync, Sync))| {
            let (replication, flush) = match self {
                Self::Modes => (replication, flush),
                // Consumed records are deleted, so they must not be lost and rewritten.
                Self::Deletions => (Sync::Sync, flush),
                Self::Power => (Sync::Sync, Sync::Sync),
            };
            Topic {
                name: format!("{number}-{}-{}", replication.as_str(), flush.as_str()),
                replication,
                flush,
                partition_count: PARTITIONS,
                has_group: true,
            }
        };
        modes.into_iter().enumerate().map(topic).collect()
    }
}
