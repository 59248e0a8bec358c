//! The sequencer: the only writer of a broker group's partitions. It runs on the leader.
//!
//! It validates produce items against the applied state and the entries in flight, assigns offsets and detects
//! duplicates. It coalesces queued items into log entries, and merges adjacent single records of a partition into one
//! batch. It also ends deferred (half or delayed) messages, each exactly once. Entries are pipelined; the driver limits the
//! bytes in flight. It is a pure state machine: the broker's driver feeds it events and executes its [`Output`]s.
//!
//! ```text
//!            start                 barrier_applied              proposal_rejected
//!  Stopped ─────────▶ Opening(run) ───────────────▶ Running ─────────────────────┐
//!     ▲                 ▲   │ barrier_rejected         │                         │
//!     │ stop            │   ▼                          │ the rest of the run is  │
//!     └── from all      └ Closed ◀── reopen            │ rejected, run + 1       │
//!                       └────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariants:
//! - every submitted waiter gets exactly one [`Reply`];
//! - a run's entries are numbered 0, 1, 2 … without gaps;
//! - nothing is proposed until the barrier is applied, so the applied state is exact when a run first uses a partition;
//! - a batch opens a Kafka transaction in a partition only if that transaction's marker is still to come;
//! - a partition's offsets are dense over the run's accepted entries (see [`duolog_state::run`]).
//!
//! Not handled here: topic limits and timestamps (the broker checks them), watermarks and acknowledgements (a waiter
//! gets an index to wait for), the coordination of Kafka transactions.

mod ending;
mod in_flight;
mod item;
mod machine;
mod open_entry;
mod output;
mod prepared_ids;
mod producer;
mod rejected_sequences;
mod state;

pub use item::{DeferredEnd, EndItem, Item, MarkerItem, MirrorItem, ProduceItem, TransactionalWrite, WaiterId};
pub use machine::Sequencer;
pub use output::{
    Acknowledgement, ItemOutcome, Output, ProduceError, ProposedEntry, Reply, SequenceGap, SequencerProposal,
};
pub use prepared_ids::BatchSteps;
pub use state::{SequencerState, TableState};
