//! Raft replication, built on openraft. No other crate uses openraft directly.
//!
//! ```text
//!  propose ─▶ Raft core ─▶ LogStore ─▶ CommitLog ──▶ written ──▶ received marks ─┐
//!                 │                        └───────▶ flushed ──▶ Raft responses ─┤──▶ Watermarks (Follow)
//!                 └─▶ StateMachine ─▶ ReplicatedState (applied only when flushed here)
//! ```
//!
//! A node runs one [`RaftGroup`] replica per broker group, on a dedicated runtime. `docs/adr/0002-openraft.md` lists
//! the invariants and their tests.
#![warn(missing_docs)]

pub mod admin;
mod cluster;
mod model;
mod node;
mod raft;
mod storage;
#[doc(hidden)]
pub mod testing;
mod transport;
mod util;

pub use admin::backup::restore;
pub use cluster::relay::RelayRequest;
pub use cluster::{Cluster, ClusterOptions, NodeAddress, RaftTimes, StartError, lock_data_dir};
pub use model::identity::{Identity, IdentityError, NodeFile};
pub use model::power_loss_guard::PowerLossGuard;
pub use model::type_config::{CommandResponse, Member, Proposal, TypeConfig};
pub use model::watermarks::{Mark, Watermarks, quorum_received_next};
pub use raft::group::{Leadership, MemberView, ProposeError, RaftGroup, outcome};
pub use raft::scrubber::{ScrubCounts, ScrubOptions};
pub use storage::log_store::AppendListener;
pub use storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
pub use transport::connector::{Connection, Incoming, Net};
pub use util::blocking::blocking;
pub use util::disk_space::{DiskSpace, DiskState};
pub use util::files;
