//! The limit of a broker group's bytes between the inbox and their apply (ADR 0098).

use duolog_types::limits;

/// Small topics may exceed the window by this part of its maximum: 1 MiB by default.
const RESERVE_DIVISOR: usize = 16;
/// The same for one topic: 64 KiB by default.
const TOPIC_RESERVE_DIVISOR: usize = 256;

/// The state of the window at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    used_bytes: usize,
    /// One item may cross this limit.
    limit_bytes: usize,
    bytes_max: usize,
}

impl Room {
    /// For items that are only taken to be rejected.
    pub(super) const UNLIMITED: Self = Self { used_bytes: 0, limit_bytes: 1, bytes_max: limits::IN_FLIGHT_BYTES_MAX };
    #[cfg(test)]
    pub(super) const FULL: Self = Self { limit_bytes: 0, ..Self::UNLIMITED };

    /// A huge item needs only as much room as the reserve has, because the window may never be empty.
    pub(super) fn fits(self, bytes: usize) -> bool {
        let needed_bytes = bytes.min(self.bytes_max / RESERVE_DIVISOR);
        self.used_bytes < self.limit_bytes && self.used_bytes + needed_bytes <= self.bytes_max
    }

    /// Whether so many bytes of one topic, and of all topics, may overtake.
    pub(super) fn reserve_fits(self, topic_bytes: usize, total_bytes: usize) -> bool {
        topic_bytes <= self.bytes_max / TOPIC_RESERVE_DIVISOR && total_bytes <= self.bytes_max / RESERVE_DIVISOR
    }
}

/// The window of one term.
pub(super) struct Window {
    bytes_max: usize,
}

impl Window {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max }
    }

    pub(super) fn room(&self, used_bytes: usize) -> Room {
        Room { used_bytes, limit_bytes: self.bytes_max, bytes_max: self.bytes_max }
    }
}
