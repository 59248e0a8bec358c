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
mod cluster;
mod maintenance;
mod model;
mod node;
mod raft;
mod storage;
#[cfg(feature = "test-util")]
pub mod testing;
mod transport;
mod util;

pub use admin::backup;
pub use cluster::calls::{Call, CallError, CallOptions, CallResult, CallService, Calls, Gathered};
pub use cluster::reports::NodeReport;
pub use cluster::{ClusterOptions, NodeAddress, StartError};
pub use model::clock::{ClusterClock, TimeEstimate};
pub use model::disk_space::{DiskSpace, DiskState};
pub use model::fitness::{Fitness, UnfitReason, UnfitReasons};
pub use model::identity::{Identity, IdentityError, NodeFile};
pub use model::leader_table::{GroupRoute, LEADER_MISSED_MAX};
pub use model::power_loss_guard::PowerLossGuard;
pub use model::raft_times::RaftTimes;
pub use model::replica_list::stored_groups;
pub use model::type_config::{CommandResponse, Member, Proposal, TypeConfig};
pub use model::watermarks::{Mark, Watermarks, quorum_received_next};
pub use node::cluster::Cluster;
pub use node::opener::{PrepareReplica, ReplicaParts};
pub use node::peers::reaches_member;
pub use node::start::lock_data_dir;
pub use raft::group::{Leadership, MemberView, ProposalResult, ProposeError, RaftGroup, outcome};
pub use storage::cleaning::{CleanerOptions, CleanerStatus};
pub use storage::log_store::AppendListener;
pub use storage::scrub::{ScrubCounts, ScrubOptions};
pub use storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
pub use transport::dialer::Traffic;
pub use transport::tls::NodeTls;
pub use util::backoff::Backoff;
pub use util::blocking::blocking;
pub use util::files;
pub use util::tasks::Tasks;
pub use util::thread_safe::ThreadSafe;
