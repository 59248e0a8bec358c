//! The nodes and topics of a seed, which determine the allowed faults.

use duolog_checker::history::{Sync, Topic};
use duolog_simulator::Random;

const PARTITIONS: i32 = 2;
/// A seed that scales takes as long as several others.
const SCALE_EVERY: u64 = 20;

/// The scenario of a seed, apart from its faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Theme {
    /// A topic of each mode, and messages of each kind: one machine at a time may lose power.
    Modes,
    /// Records are deleted during reads and writes, in all topics but the first. Delayed messages are the only RocketMQ
    /// messages.
    Deletions,
    /// All data must survive any power loss, even of all machines at once.
    Power,
    /// Like `modes`, while the cluster grows to seven nodes, loses disks and a node, and shrinks to three.
    Scale,
    /// Like `modes`, while the cluster grows to 30 nodes in three racks. Its control traffic is measured. No seed has it by default.
    Large,
    /// The majority of a broker group is lost, the operator rebuilds it, and the lost nodes return. It has its own clients.
    LostQuorum,
}

impl Theme {
    /// The default theme of a seed.
    pub fn of(seed: u64) -> Self {
        match Random::new(!seed).below(4) {
            _ if seed.is_multiple_of(SCALE_EVERY) => Self::Scale,
            _ if matches!(seed % SCALE_EVERY, 9 | 17) => Self::LostQuorum,
            0 => Self::Deletions,
            1 => Self::Power,
            _ => Self::Modes,
        }
    }

    /// The most nodes of a run, removed ones included.
    pub fn nodes_max(self) -> u32 {
        match self {
            Self::Modes | Self::Deletions | Self::Power | Self::LostQuorum => 6,
            Self::Scale => 7,
            Self::Large => 30,
        }
    }

    /// The initial broker groups, the system group included.
    pub fn broker_groups(self) -> u32 {
        match self {
            Self::Modes | Self::Deletions | Self::Power => 3,
            Self::Scale | Self::LostQuorum => 4,
            Self::Large => 31,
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
                Self::Modes | Self::Scale | Self::Large => (replication, flush),
                // Consumed records are deleted, so they must not be lost and rewritten.
                Self::Deletions => (Sync::Sync, flush),
                Self::Power | Self::LostQuorum => (Sync::Sync, Sync::Sync),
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

/// The workloads of which a seed has only one, so that it stays short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extra {
    LiteTopics,
    ShareGroup,
    CheckBack,
    OffsetsTopic,
    ParkedMessages,
}

impl Extra {
    pub const ALL: [Self; 5] =
        [Self::LiteTopics, Self::ShareGroup, Self::CheckBack, Self::OffsetsTopic, Self::ParkedMessages];
}
