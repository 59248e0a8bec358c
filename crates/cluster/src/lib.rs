//! The cluster around the Raft groups of [`duolog_raft`]: membership, placement, calls between nodes, upgrades and backups.
//!
//! A [`Cluster`] opens and deletes the replicas of its node, and serves their port.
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
pub use node::cluster::Cluster;
pub use node::start::lock_data_dir;
pub use options::{ClusterOptions, NodeAddress, StartError};
pub use options::{PrepareReplica, ReplicaParts};
pub use replica_list::stored_groups;
