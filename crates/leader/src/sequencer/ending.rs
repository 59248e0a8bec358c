//! Ending of deferred (half or delayed) messages. Each ends exactly once.
//!
//! An end is validated against the applied state and this run's ends in flight. That is sufficient: when a run starts,
//! every proposal of an earlier run or leader is either applied or lost.

use std::collections::BTreeMap;

use duolog_record::entry::{Address, Close, Closing, DeferredReason};
use duolog_state::rows::DeferredState;
use duolog_types::{Offset, Term};

use super::producer::Origin;
use super::{Acknowledgement, DeferredEnd};

/// An end that is in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub(super) end: DeferredEnd,
    /// The term of the deferred message's entry.
    pub(super) term: Term,
    pub(super) produced: Acknowledgement,
    pub(super) origin: Origin,
}

/// Ends in flight, by deferred message.
pub(super) type Endings = BTreeMap<Address, Ending>;

/// The result of validating an end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The message is pending and may end this way.
    Accept,
    /// The message already ended this way. Holds its offset if it is visible.
    Done(Option<Offset>),
    /// The message ended differently, or cannot end this way.
    Reject,
}

/// Validates an end against the applied state.
pub(super) fn validate(state: &DeferredState, end: DeferredEnd) -> Verdict {
    let fits = |reason| match end {
        DeferredEnd::Commit | DeferredEnd::RollBack => reason == DeferredReason::Half,
        DeferredEnd::Deliver | DeferredEnd::Recall => reason == DeferredReason::Delayed,
        DeferredEnd::Publish { .. } => false,
    };
    match state {
        DeferredState::Half { .. } | DeferredState::ParkedHalf { .. } if fits(DeferredReason::Half) => Verdict::Accept,
        DeferredState::Delayed { .. } if fits(DeferredReason::Delayed) => Verdict::Accept,
        DeferredState::Committed { .. } if matches!(end, DeferredEnd::Publish { .. }) => Verdict::Accept,
        DeferredState::Visible { reason, offset, .. } if end.makes_visible() && fits(*reason) => {
            Verdict::Done(Some(*offset))
        }
        DeferredState::RolledBack { .. } if end == DeferredEnd::RollBack => Verdict::Done(None),
        DeferredState::Half { .. }
        | DeferredState::Delayed { .. }
        | DeferredState::Prepared { .. }
        | DeferredState::Committed { .. }
        | DeferredState::Visible { .. }
        | DeferredState::RolledBack { .. }
        | DeferredState::ParkedHalf { .. } => Verdict::Reject,
    }
}

impl DeferredEnd {
    /// Whether the message becomes visible.
    #[must_use]
    pub fn makes_visible(self) -> bool {
        self.closing().is_none()
    }

    pub(super) fn closing(self) -> Option<Closing> {
        match self {
            Self::Commit | Self::Deliver | Self::Publish { .. } => None,
            Self::RollBack => Some(Closing::RolledBack),
            Self::Recall => Some(Closing::Recalled),
        }
    }
}

impl super::EndItem {
    pub(super) fn close(&self) -> Option<Close> {
        let close = |closing| Close { address: self.address, closing, keep_until: self.keep_until };
        self.end.closing().map(close)
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TimestampMs;

    use super::*;

    #[test]
    fn deferred_batch_is_resolved_once_as_its_kind_allows() {
        let at = TimestampMs(9);
        let visible = |reason| DeferredState::Visible { reason, offset: Offset(3), checks: 0 };
        let ends = [DeferredEnd::Commit, DeferredEnd::RollBack, DeferredEnd::Deliver, DeferredEnd::Recall];
        let accept = Verdict::Accept;
        let reject = Verdict::Reject;
        let done = Verdict::Done(None);
        let at_offset = Verdict::Done(Some(Offset(3)));
        for (state, expected) in [
            (DeferredState::Half { check_at: at, checks: 2, resumed_at: None }, [accept, accept, reject, reject]),
            (DeferredState::ParkedHalf { parked_at: at, checks: 2 }, [accept, accept, reject, reject]),
            (DeferredState::Delayed { deliver_at: at }, [reject, reject, accept, accept]),
            (visible(DeferredReason::Half), [at_offset, reject, reject, reject]),
            (visible(DeferredReason::Delayed), [reject, reject, at_offset, reject]),
            (DeferredState::RolledBack { keep_until: at }, [reject, done, reject, reject]),
        ] {
            assert_eq!(ends.map(|end| validate(&state, end)), expected, "{state:?}");
        }
    }
}
