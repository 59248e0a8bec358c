//! Raft replication, built on openraft. No other crate uses openraft directly.
//!
//! ```text
//!  propose ─▶ Raft core ─▶ LogStore ─▶ CommitLog ──▶ written ──▶ received marks ─┐
//!                 │                        └───────▶ flushed ──▶ Raft responses ─┤──▶ Watermarks
//!                 └─▶ StateMachine ─▶ ReplicatedState (applied only when flushed here)
//! ```
//!
//! A node runs a [`RaftGroup`] for each of its replicas, each on a shard thread. `docs/adr/0002-openraft.md` lists
//! the invariants and their tests.
//!
//! Each folder imports only earlier ones: `util`, `model`, `transport`, `storage`, `raft`, `maintenance`, `cluster`,
//! `admin`, `node`, `testing`.
#![warn(missing_docs)]

pub mod admin;
pub mod backup;
mod control;
mod group;
mod lifecycle;
mod local;
mod maintenance;
mod node;
mod options;
mod replica_list;
mod storage;
#[cfg(feature = "test-util")]
pub mod testing;
mod transport;
mod types;
mod util;

pub use control::calls::{Call, CallError, CallOptions, CallResult, CallService, Calls, Gathered};
pub use control::peers::discovery::reaches_member;
pub use control::peers::leader_table::{GroupRoute, LEADER_MISSED_MAX};
pub use control::peers::reports::NodeReport;
pub use group::membership::MemberView;
pub use group::proposals::{ProposalResult, ProposeError, outcome};
pub use group::{Leadership, RaftGroup};
pub use local::clock::{ClusterClock, TimeEstimate};
pub use local::disk_space::{DiskSpace, DiskState};
pub use local::fitness::{Fitness, UnfitReason, UnfitReasons};
pub use local::identity::{Identity, IdentityError, NodeFile};
pub use local::power_loss_guard::PowerLossGuard;
pub use node::cluster::Cluster;
pub use node::start::lock_data_dir;
pub use options::{ClusterOptions, NodeAddress, StartError};
pub use options::{PrepareReplica, ReplicaParts};
pub use replica_list::stored_groups;
pub use storage::cleaning::{CleanerOptions, CleanerStatus};
pub use storage::log_store::AppendListener;
pub use storage::scrub::{ScrubCounts, ScrubOptions};
pub use storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
pub use transport::dialer::Traffic;
pub use transport::tls::NodeTls;
pub use types::raft_times::RaftTimes;
pub use types::type_config::{CommandResponse, Member, Proposal, TypeConfig};
pub use types::watermarks::{Mark, Watermarks, quorum_received_next};
pub use util::backoff::Backoff;
pub use util::blocking::blocking;
pub use util::files;
pub use util::tasks::Tasks;
pub use util::thread_safe::ThreadSafe;
