//! The order in which the kinds of work get a slot: the least virtual time first, as in fair queueing.

use std::time::Duration;

use crate::Work;

/// The virtual time of scrubbing runs this many times as fast, which divides its share.
const SCRUBBING_COST: u32 = 4;
/// A kind saves at most this much virtual time while it has no work.
const CREDIT_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Shares {
    kinds: [Share; Work::ALL.len()],
    /// The highest virtual time at which a step has started.
    clock: Duration,
}

#[derive(Debug, Default)]
struct Share {
    virtual_time: Duration,
    /// Whether a step waits or is expected. A claim ends when it is used or passed over, so cancellation needs no cleanup.
    has_claim: bool,
}

impl Shares {
    /// Claims a slot, and returns the number of kinds that come first.
    pub(crate) fn claim(&mut self, work: Work) -> usize {
        let virtual_time = self.kinds[work as usize].virtual_time.max(self.clock.saturating_sub(CREDIT_MAX));
        self.kinds[work as usize] = Share { virtual_time, has_claim: true };
        self.kinds.iter().filter(|other| other.has_claim && other.virtual_time < virtual_time).count()
    }

    /// Records the start of a step. Its kind pays for `reserved` if the slot was kept from another kind.
    pub(crate) fn start(&mut self, work: Work, reserved: Duration) {
        let virtual_time = self.kinds[work as usize].virtual_time;
        self.clock = self.clock.max(virtual_time);
        for other in &mut self.kinds {
            other.has_claim &= other.virtual_time >= virtual_time;
        }
        self.kinds[work as usize].has_claim = false;
        if self.kinds.iter().any(|other| other.has_claim && other.virtual_time > virtual_time) {
            self.charge(work, reserved);
        }
    }

    /// Records the end of a step, and expects another of its kind.
    pub(crate) fn finish(&mut self, work: Work, duration: Duration) {
        self.charge(work, duration);
        self.kinds[work as usize].has_claim = true;
    }

    fn charge(&mut self, work: Work, duration: Duration) {
        let cost = if work == Work::Scrubbing { SCRUBBING_COST } else { 1 };
        self.kinds[work as usize].virtual_time += duration * cost;
    }
}
