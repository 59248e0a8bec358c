//! Commands for deferred messages. Ending one is a sequencer slot instead, so that no message ends twice.

use duolog_record::entry::Address;
use duolog_types::{TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

/// A change to the state of deferred messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeferredCommand {
    /// Counts transaction checks that were sent. The response lists those that were not counted concurrently.
    CheckBack {
        /// The half messages.
        due: Vec<CheckBack>,
    },
    /// Deletes a limited number of expired rolled-back messages, oldest first.
    Expire {
        /// The leader's clock.
        now: TimestampMs,
    },
    /// Claims due transaction checks exclusively while a leader finds their producers. The check count does not change.
    /// The response is that of [`DeferredCommand::CheckBack`].
    Claim {
        /// The half messages.
        due: Vec<CheckBack>,
    },
    /// Records the checks of prepared records. A record that was decided or checked meanwhile does not change.
    RecordChecks {
        /// The checks.
        checks: Vec<(CheckBack, CheckOutcome)>,
    },
    /// Forgets a limited number of decided ids that have expired, oldest first.
    ExpireIds {
        /// The earliest expiry that the leader found. A scan from the start would traverse tombstones.
        from: TimestampMs,
        /// The leader's clock.
        now: TimestampMs,
    },
    /// Stops the checks of half messages, unless they have ended or were checked meanwhile. Each [`CheckBack::next`] is the
    /// leader's clock. The response is that of [`DeferredCommand::CheckBack`].
    Park {
        /// The half messages.
        due: Vec<CheckBack>,
    },
    /// Starts the checks of a parked half message or record again, with a count of 0. Otherwise the response is `Unchanged`.
    Resume {
        /// The message's partition.
        partition: TopicPartition,
        /// The message's location in the log.
        address: Address,
        /// The leader's clock.
        now: TimestampMs,
    },
}

/// What the leader did about a prepared record that was due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOutcome {
    /// It wrote a check to the check topic.
    Sent,
    /// It could not write the check.
    Failed,
    /// The record is too old for further checks.
    Parked,
}

/// A transaction check of a half message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckBack {
    /// The message's partition.
    pub partition: TopicPartition,
    /// The message's location in the log.
    pub address: Address,
    /// The check count that the proposer read.
    pub checks: u32,
    /// The time of the next check.
    pub next: TimestampMs,
}
