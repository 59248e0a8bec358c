//! How much the producers of a seed send. The faults are the same at every pace.
//!
//! Load hides what only the next write sets right: a wake-up that was lost, an entry that nobody flushes or commits. And it takes most of a
//! seed's processor time, so that with less of it more faults are tried in an hour.

use clap::ValueEnum;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pace {
    /// Some entries of each broker group are always under way.
    Busy,
    /// Pauses are four times as long.
    Light,
    /// Sixteen times: a partition often rests for longer than an election takes.
    Sparse,
}

impl Pace {
    pub const ALL: [Self; 3] = [Self::Busy, Self::Light, Self::Sparse];

    /// Seeds take turns.
    pub fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    /// What fills as soon at this pace as so many bytes do at the busy one.
    pub fn shrink(self, bytes: u64) -> u64 {
        bytes / u64::from(self.divisor())
    }

    /// A busy producer sends about so many times as much.
    pub fn divisor(self) -> u32 {
        match self {
            Self::Busy => 1,
            Self::Light => 4,
            Self::Sparse => 16,
        }
    }
}
