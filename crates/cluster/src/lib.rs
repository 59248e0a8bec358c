//! The cluster around the Raft groups of [`duolog_raft`]: membership, placement, calls between nodes, upgrades and backups.
//!
//! A [`Cluster`] opens and deletes the replicas of its node, and serves their port. The crates above use Raft only through the
//! names that are exported here.
//!
//! Each folder imports only earlier ones: `control`, `admin`, `backup`, `node`.
#![warn(missing_docs)]

pub mod admin;
pub mod backup;
mod control;
mod node;
mod options;
mod replica_list;
#[cfg(feature = "test-util")]
pub mod testing;

pub use control::calls::{Call, CallError, CallOptions, CallResult, CallService, Calls, Gathered};
pub use control::peers::discovery::reaches_member;
pub use control::peers::leader_table::{GroupRoute, LEADER_MISSED_MAX};
pub use control::peers::reports::NodeReport;
pub use duolog_raft::empty_summary;
pub use duolog_raft::group::membership::{MemberView, decode_voters};
pub use duolog_raft::group::proposals::{ProposalResult, ProposeError, outcome};
pub use duolog_raft::group::{Leadership, RaftGroup};
pub use duolog_raft::local::clock::{ClusterClock, TimeEstimate, until_tick};
pub use duolog_raft::local::disk_space::{DiskSpace, DiskState};
pub use duolog_raft::local::fitness::{Fitness, UnfitReason, UnfitReasons};
pub use duolog_raft::local::identity::{Identity, IdentityError, NodeFile};
pub use duolog_raft::local::power_loss_guard::PowerLossGuard;
pub use duolog_raft::storage::cleaning::{CleanerOptions, CleanerStatus};
pub use duolog_raft::storage::discarded::DiscardedEntries;
pub use duolog_raft::storage::log_store::AppendListener;
pub use duolog_raft::storage::scrub::{ScrubCounts, ScrubOptions};
pub use duolog_raft::storage::scrub_schedule::{ScrubPass, ScrubPosition, ScrubTarget};
pub use duolog_raft::storage::state_dir::{ReplicatedState, StateFactory, StateFiles};
pub use duolog_raft::transport::dialer::Traffic;
pub use duolog_raft::transport::tls::NodeTls;
pub use duolog_raft::types::injected_bugs::InjectedBugs;
pub use duolog_raft::types::raft_times::RaftTimes;
pub use duolog_raft::types::type_config::{CommandResponse, Member, Proposal, TypeConfig};
pub use duolog_raft::types::watermarks::{Mark, Watermarks, quorum_received_next};
pub use duolog_raft::util::backoff::Backoff;
pub use duolog_raft::util::blocking::blocking;
pub use duolog_raft::util::files;
pub use duolog_raft::util::tasks::Tasks;
pub use duolog_raft::util::thread_safe::ThreadSafe;
pub use node::cluster::Cluster;
pub use node::start::lock_data_dir;
pub use options::{ClusterOptions, NodeAddress, StartError};
pub use options::{PrepareReplica, ReplicaParts};
pub use replica_list::stored_groups;
