//! One replica of a broker group, built on openraft. `duolog-cluster` decides which replicas a node has.
//!
//! ```text
//!  propose ─▶ Raft core ─▶ LogStore ─▶ CommitLog ──▶ written ──▶ received marks ─┐
//!                 │                        └───────▶ flushed ──▶ Raft responses ─┤──▶ Watermarks
//!                 └─▶ StateMachine ─▶ ReplicatedState (applied only when flushed here)
//! ```
//!
//! A node runs a [`group::RaftGroup`] for each of its replicas, each on a shard thread. `docs/internals/openraft.md`
//! lists the invariants and their tests.
//!
//! Each module imports only earlier ones: `types`, `transport`, `storage`, `group`, `maintenance`, `lifecycle`.
#![warn(missing_docs)]

pub mod group;
pub mod lifecycle;
mod maintenance;
pub mod storage;
pub mod transport;
pub mod types;

pub use maintenance::cleaner::empty_summary;
