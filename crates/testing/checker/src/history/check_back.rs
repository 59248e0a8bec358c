//! The events of an application that binds records to the transactions of its database.
//!
//! It prepares a record, ends its transaction and sends the verdict. It may crash between any two steps. A checker responds to
//! the broker's checks from the same [`Database`](crate::database::Database).

use serde::{Deserialize, Serialize};

use super::Value;
use super::messages::End;

const PREPARED_PRODUCER: u32 = 50_000;
/// The producer number of the ordinary records that share batches with prepares and verdicts.
pub const PLAIN_PRODUCER: u32 = 50_001;

/// The value of the record that is prepared under `id`.
pub fn prepared_value(id: u64) -> Value {
    Value::Sent { producer: PREPARED_PRODUCER, sequence: id }
}

/// The checkers rely on the order of these events in the history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum CheckBackEvent {
    /// The run has this workload.
    Started,
    /// The broker acknowledged a prepare.
    Prepared { time_ms: u64, id: u64 },
    /// The broker acknowledged an ordinary record.
    Sent { value: Value },
    /// The database got its row for an id.
    Decided { time_ms: u64, id: u64, end: End },
    /// The checker received a check.
    Checked { time_ms: u64, id: u64 },
    /// The reader of the topic received a record.
    Read { time_ms: u64, partition: i32, offset: i64, value: Value },
}
