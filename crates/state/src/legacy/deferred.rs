//! The row of a deferred message. These levels give up a half message instead of parking it, and resume no checks.

use duolog_record::BatchFilter;
use duolog_record::check_back::IdHash;
use duolog_record::entry::DeferredReason;
use duolog_types::{Offset, Term, TimestampMs};
use serde::{Deserialize, Serialize};

use super::converted;
use crate::codec::versioned;
use crate::rows::{DeferredRow, DeferredState};

#[derive(Serialize, Deserialize)]
struct OldDeferredRow {
    term: Term,
    start: u32,
    size_bytes: u32,
    state: OldState,
    filter: BatchFilter,
    has_light_queues: bool,
}

#[derive(Serialize, Deserialize)]
enum OldState {
    Half { check_at: TimestampMs, checks: u32 },
    Delayed { deliver_at: TimestampMs },
    Visible { reason: DeferredReason, offset: Offset, checks: u32 },
    RolledBack { keep_until: TimestampMs },
    GivenUp { keep_until: TimestampMs },
    Prepared { id: IdHash, prepared_at: TimestampMs, check_at: Option<TimestampMs>, checks: u32 },
    Committed { position: i64 },
}

/// The row of a half message that was given up. It is read as one that was rolled back: both only wait for their expiry.
#[derive(Serialize, Deserialize)]
pub(crate) struct GivenUpRow(OldDeferredRow);

impl GivenUpRow {
    pub(crate) fn new(row: DeferredRow, keep_until: TimestampMs) -> Self {
        Self(OldDeferredRow { state: OldState::GivenUp { keep_until }, ..row.into() })
    }
}

impl From<DeferredRow> for OldDeferredRow {
    fn from(DeferredRow { term, start, size_bytes, state, filter, has_light_queues }: DeferredRow) -> Self {
        let state = match state {
            DeferredState::Half { check_at, checks, .. } => OldState::Half { check_at, checks },
            DeferredState::Delayed { deliver_at } => OldState::Delayed { deliver_at },
            DeferredState::Visible { reason, offset, checks } => OldState::Visible { reason, offset, checks },
            DeferredState::RolledBack { keep_until } => OldState::RolledBack { keep_until },
            DeferredState::Prepared { id, prepared_at, check_at, checks, .. } => {
                OldState::Prepared { id, prepared_at, check_at, checks }
            }
            DeferredState::Committed { position } => OldState::Committed { position },
            DeferredState::ParkedHalf { .. } => unreachable!("the command that parks it has raised the level"),
        };
        Self { term, start, size_bytes, state, filter, has_light_queues }
    }
}

impl From<OldDeferredRow> for DeferredRow {
    fn from(OldDeferredRow { term, start, size_bytes, state, filter, has_light_queues }: OldDeferredRow) -> Self {
        let state = match state {
            OldState::Half { check_at, checks } => DeferredState::Half { check_at, checks, resumed_at: None },
            OldState::Delayed { deliver_at } => DeferredState::Delayed { deliver_at },
            OldState::Visible { reason, offset, checks } => DeferredState::Visible { reason, offset, checks },
            OldState::RolledBack { keep_until } | OldState::GivenUp { keep_until } => {
                DeferredState::RolledBack { keep_until }
            }
            OldState::Prepared { id, prepared_at, check_at, checks } => {
                DeferredState::Prepared { id, prepared_at, check_at, checks, resumed_at: None }
            }
            OldState::Committed { position } => DeferredState::Committed { position },
        };
        Self { term, start, size_bytes, state, filter, has_light_queues }
    }
}

converted!(DeferredRow => OldDeferredRow);
versioned!(GivenUpRow);
