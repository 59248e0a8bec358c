//! The size of a run of entries that are applied together.

use duolog_types::limits;

use crate::storage::state_machine::applied_entry;
use crate::types::type_config::{RaftEntry, entry_bytes};

/// The size of consecutive entries.
#[derive(Clone, Copy, Default)]
pub(crate) struct RunSize {
    pub(crate) batches: u64,
    pub(crate) bytes: usize,
}

impl RunSize {
    /// A follower applies a run of this size on its shard and from its tail cache, and has little to catch up on as a new leader.
    pub(crate) const FOLLOWER_MAX: Self = Self { batches: 128, bytes: 256 << 10 };
    /// A leader's entries occupy the sequencer's window until they are applied. This is half of the shortest window.
    pub(crate) const LEADER_MAX: Self = Self { bytes: limits::IN_FLIGHT_BYTES_MAX / 128, ..Self::FOLLOWER_MAX };

    pub(crate) fn of(entry: &RaftEntry) -> Self {
        Self { batches: applied_entry(entry).slot_count().map_or(0, u64::from), bytes: entry_bytes(entry) }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { batches: self.batches + other.batches, bytes: self.bytes + other.bytes }
    }

    pub(crate) fn reaches(self, max: Self) -> bool {
        self.batches >= max.batches || self.bytes >= max.bytes
    }
}
