//! The events of Kafka's transactional producers and of their readers.
//!
//! Each *worker* has a transactional id, a partition of the input topic and a consumer group. It turns each input record
//! into a transfer between two accounts, and commits the input's offset in the same transaction. An *account* is a
//! partition of an account topic, and its records are [`Posting`]s.

use std::ops::Range;

use duolog_types::SplitMix64;
use serde::{Deserialize, Serialize};

use super::PartitionKey;

/// One side of a transfer, and the value of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Posting {
    /// Unique in the run. A transaction that is tried again gets a new number.
    pub transaction: u64,
    pub worker: u32,
    /// The offset of the input record. `None` in a transaction without offsets.
    pub input: Option<i64>,
    /// `topic` counts the account topics.
    pub account: PartitionKey,
    /// Negative for the debit, positive for the credit.
    pub amount: i64,
}

impl Posting {
    /// The postings of a transaction: one transfer per input, or a single transfer if there is no input.
    ///
    /// # Panics
    /// If there are fewer than two accounts.
    pub fn of_transaction(transaction: u64, worker: u32, inputs: Range<i64>, accounts: &[PartitionKey]) -> Vec<Self> {
        let (mut random, count) = (SplitMix64(transaction), accounts.len() as u64);
        let without_input = inputs.is_empty().then_some(None);
        let transfer = |input| {
            let from = random.next_u64() % count;
            let to = (from + 1 + random.next_u64() % (count - 1)) % count;
            let amount = 1 + (random.next_u64() % 1_000) as i64;
            [(from, -amount), (to, amount)].map(|(at, amount)| Self {
                transaction,
                worker,
                input,
                account: accounts[at as usize],
                amount,
            })
        };
        inputs.map(Some).chain(without_input).flat_map(transfer).collect()
    }

    /// The bytes of its record.
    pub fn payload(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data becomes JSON")
    }

    /// `None` for any other bytes, such as those of a marker.
    pub fn of_payload(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A reader of committed records. An account has at most one of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reader {
    /// A Kafka consumer with `read_committed` that follows the account from its start.
    Fetch,
    /// A RocketMQ pull consumer that follows the account from its start.
    Pull,
    /// A RocketMQ pop consumer. It may start anywhere and get a record again.
    Pop,
    /// The final read, with `read_committed`.
    Final,
}

/// The checkers rely on the order of these events in the history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum TransactionEvent {
    /// A transaction is about to write these records.
    Began { time_ms: u64, transaction: u64, postings: Vec<Posting> },
    /// Another producer has initialized the transactional id, and the commit was not yet requested.
    Fenced { time_ms: u64, transaction: u64 },
    /// The commit is about to be requested. The outcome is unknown unless `Committed` follows.
    Committing { time_ms: u64, transaction: u64 },
    /// The commit was acknowledged.
    Committed { time_ms: u64, transaction: u64 },
    /// The abort was acknowledged.
    Aborted { time_ms: u64, transaction: u64 },
    /// A reader received a record. `posting` is `None` if the record is not one.
    Read { time_ms: u64, reader: Reader, account: PartitionKey, offset: i64, posting: Option<Posting> },
    /// A leader reported the last stable offset. The queries of one account do not overlap.
    StableOffset { time_ms: u64, account: PartitionKey, offset: i64 },
    /// A worker has stopped. `has_recovered`: it committed a transaction after the faults.
    WorkerEnded { worker: u32, has_recovered: bool },
    /// The committed offset of a worker's input at the end. Missing if it did not become stable.
    FinalOffset { worker: u32, offset: i64 },
    /// The final read of an account is complete. Missing if the account could not be read.
    FinalEnd { account: PartitionKey, last_stable_offset: i64, high_watermark: i64 },
}
