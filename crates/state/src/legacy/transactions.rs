//! The pause of Kafka transactions, with which level 1 took its backups.

use duolog_types::TimestampMs;
use serde::{Deserialize, Serialize};

use crate::codec::versioned;

/// Transactions: the last pause.
pub(crate) const PAUSE_KEY: &[u8] = b"z";

/// A command that no later level has. A pause is identified by the time at which it expires.
pub(crate) enum PauseCommand {
    Pause(TimestampMs),
    Resume(TimestampMs),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PauseRow {
    pub(crate) until: TimestampMs,
    pub(crate) state: PauseState,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PauseState {
    InForce,
    /// Its backup has ended it.
    Resumed,
    /// An update has ended it.
    Expired,
}

versioned!(PauseRow);
