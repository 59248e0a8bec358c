//! The replicated state machine of one broker group, and the traits of its tables.
//!
//! The system group (group 0) holds the catalog. A data group holds partitions, producers, consumer groups and
//! committed offsets. Apply is a pure function of the log: it uses no clock, randomness, local configuration or state
//! of another group. The crate's `clippy.toml` enforces this.
//!
//! ```text
//!  log ──▶ [AppliedEntry] ──▶ Machine::apply ──▶ Overlay ──▶ one atomic WriteSet ──▶ TableWriter (memory, RocksDB)
//!                                  │                                                   ▲
//!                                  └─▶ Response per entry, StateEvents          reader::* (over any TableReader)
//! ```
//!
//! Not handled here: the log, leadership, and entries in flight (see the sequencer in `duolog-leader`).
#![warn(missing_docs)]

mod apply;
pub mod codec;
pub mod command;
#[cfg(feature = "test-util")]
pub mod conformance;
mod error;
mod event;
mod hash;
pub mod keys;
pub mod kinds;
mod legacy;
pub mod reader;
pub mod rows;
pub mod run;
pub mod sequence;
pub mod tables;
pub mod tiered_run;
pub mod transaction;

pub use apply::{ApplyOutcome, Machine, RecentBatch};
pub use command::{BatchesOutcome, Command, Response};
pub use error::StateError;
pub use event::{CatalogChange, StateEvent};
pub use hash::state_hash;
pub use kinds::{AppliedEntry, EntryKind};
pub use tables::{MemoryTables, Overlay, TableId, TableReader, TableWriter, WriteSet};
