//! Commands for Kafka transactions.

use duolog_record::group::OffsetCommit;
use duolog_types::{
    ProducerId, ProducerIdentity, TimestampMs, TransactionError, TransactionMarker, TransactionNumber,
    TransactionOutcome, TransactionVersion, TransactionalId,
};
use serde::{Deserialize, Serialize};

use crate::rows::Participants;

/// A change of the transactional ids that a data group coordinates, or of its consumer groups' pending offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCommand {
    /// Updates transactional ids, in order. The response has one result per update.
    Update(Vec<TransactionUpdate>),
    /// Stores offsets as pending. The response is `Unchanged` if the transaction has already ended here.
    StageOffsets {
        /// The transaction's producer.
        producer_id: ProducerId,
        /// The transaction.
        number: TransactionNumber,
        /// The offsets.
        commit: OffsetCommit,
    },
    /// Commits or discards a transaction's pending offsets, unless it has already ended here.
    EndOffsets {
        /// The transaction and its outcome.
        marker: TransactionMarker,
        /// The coordinator's clock.
        now: TimestampMs,
    },
    /// Deletes the rows of producers without pending offsets whose last transaction is still the one that was seen.
    ExpireOffsetProducers(Vec<(ProducerId, TransactionNumber)>),
    /// The first command after a restore. It aborts all ongoing transactions and fences all producers.
    Restore,
}

/// One step of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionUpdate {
    /// The transactional id.
    pub id: TransactionalId,
    /// The coordinator's clock.
    pub now: TimestampMs,
    /// A marker that all participants have. Its transaction is completed before the action.
    pub written: Option<TransactionMarker>,
    /// An unused producer id, for an action that needs one.
    pub new_producer_id: Option<ProducerId>,
    /// The action.
    pub action: TransactionAction,
}

/// What a [`TransactionUpdate`] does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionAction {
    /// InitProducerId: starts a new epoch, after aborting an open transaction.
    Init {
        /// The timeout of the producer's transactions, in milliseconds.
        timeout_ms: i32,
        /// Set by a running producer that bumps its own epoch (KIP-360).
        current: Option<ProducerIdentity>,
    },
    /// Adds participants. It begins a transaction if none is open.
    Add {
        /// The requesting producer.
        producer: ProducerIdentity,
        /// The participants.
        participants: Participants,
    },
    /// Checks that the participants were added. It changes nothing.
    Verify {
        /// The requesting producer.
        producer: ProducerIdentity,
        /// The participants.
        participants: Participants,
    },
    /// EndTxn: decides the outcome.
    End {
        /// The requesting producer.
        producer: ProducerIdentity,
        /// Commit or abort.
        outcome: TransactionOutcome,
        /// Version 2 bumps the epoch.
        version: TransactionVersion,
    },
    /// Aborts this transaction and fences its producer, after a timeout or for an operator. It does nothing if the
    /// transaction has ended, except that it fails while a commit is being completed.
    Abort(TransactionNumber),
    /// Only stores [`TransactionUpdate::written`].
    Complete,
    /// Deletes the id if it has no transaction and its row was last updated at this time.
    Expire(TimestampMs),
    /// Aborts an ongoing transaction, before a broker group is rebuilt. The next producer gets a new producer id.
    Fence,
}

/// The result of a [`TransactionUpdate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionResult {
    /// The action took effect, or had already.
    Done {
        /// The producer that may write now.
        producer: ProducerIdentity,
        /// The current or last transaction.
        number: TransactionNumber,
    },
    /// The action must be repeated with [`TransactionUpdate::new_producer_id`].
    NeedsProducerId,
    /// The action was rejected.
    Rejected(TransactionError),
}
