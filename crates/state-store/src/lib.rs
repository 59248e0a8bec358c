//! The RocksDB implementation of the `duolog-state` table traits.
//!
//! Each broker group has one RocksDB, with one column family per table and **no write-ahead log**: the commit log
//! serves as one. Each applied chunk is one atomic `WriteBatch`, and `atomic_flush` is on, so the disk always holds the
//! state at one applied index.
//!
//! ```text
//!  apply ──▶ WriteBatch ──▶ memtables of all tables ──(budget full | flush | close)──▶ SST files + one MANIFEST edit
//!                                     │                                                       │
//!                              applied (visible)                                durable_applied (survives a kill)
//! ```
//!
//! Not handled here: the meaning of tables (`duolog-state`), checkpoint scheduling (`duolog-raft`).
#![warn(missing_docs)]

mod budget;
mod error;
mod options;
mod snapshot;
mod tables;

pub use budget::StoreBudget;
pub use error::StoreError;
pub use snapshot::RocksSnapshot;
pub use tables::{RocksFiles, RocksReader, RocksTables};
