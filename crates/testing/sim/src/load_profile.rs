//! The load profile of a seed's producers. The faults are the same with every profile.
//!
//! Load hides bugs that the next write repairs, such as a lost wake-up or an entry that is never flushed or committed.
//! Load also uses most of a seed's CPU time, so lighter load tests more faults per hour.

use clap::ValueEnum;

/// How much load the producers generate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LoadProfile {
    /// Each broker group always has entries in flight.
    Busy,
    /// Pauses are four times as long.
    Light,
    /// Pauses are sixteen times as long. A partition is often idle for longer than an election.
    Sparse,
}

impl LoadProfile {
    pub const ALL: [Self; 3] = [Self::Busy, Self::Light, Self::Sparse];

    /// Rotates the profile with the seed.
    pub fn of(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }

    /// Scales a size so that it fills as quickly with this profile as `bytes` does with `Busy`.
    pub fn shrink(self, bytes: u64) -> u64 {
        bytes / u64::from(self.divisor())
    }

    /// The approximate ratio of the `Busy` rate to this profile's rate.
    pub fn divisor(self) -> u32 {
        match self {
            Self::Busy => 1,
            Self::Light => 4,
            Self::Sparse => 16,
        }
    }
}
