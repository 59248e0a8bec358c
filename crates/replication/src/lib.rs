//! Raft replication, built on openraft. No other crate uses openraft directly.
//!
//! ```text
//!  propose ─▶ Raft core ─▶ LogStore ─▶ CommitLog ──▶ written ──▶ received marks ─┐
//!                 │                        └───────▶ flushed ──▶ Raft responses ─┤──▶ Watermarks (Follow)
//!                 └─▶ StateMachine ─▶ ReplicatedState (applied only when flushed here)
//! ```
//!
//! A node runs one [`BrokerGroup`] replica per broker group, on a dedicated runtime. `docs/adr/0002-openraft.md` lists
//! the invariants and their tests.
#![warn(missing_docs)]

pub mod admin;
mod backup;
mod balance;
mod blocking;
mod bootstrap;
mod calls;
mod cluster;
mod disk_space;
mod drain;
mod entries;
pub mod files;
mod follow;
mod group;
mod group_count;
mod guard;
mod guarding;
mod hand_over;
mod heartbeat;
mod identity;
mod known_members;
mod laggards;
mod lease;
mod log_store;
mod marks;
mod membership;
mod missing_files;
mod net;
mod network;
mod peer;
mod questions;
mod rebuild;
mod repairs;
mod retired;
mod scrub;
mod service;
mod snapshot;
mod state_cell;
mod state_machine;
#[doc(hidden)]
pub mod testing;
mod type_config;
mod watermarks;
mod wire;

pub use backup::restore;
pub use blocking::blocking;
pub use cluster::{Cluster, ClusterOptions, NodeAddress, RaftTimes, StartError, lock_data_dir};
pub use disk_space::{DiskSpace, DiskState};
pub use group::{BrokerGroup, Leadership, MemberView, ProposeError, outcome};
pub use guard::Guard;
pub use identity::{Identity, IdentityError, NodeFile};
pub use log_store::EntryTap;
pub use net::{Connection, Incoming, Net};
pub use questions::Question;
pub use scrub::{ScrubCounts, ScrubOptions};
pub use state_cell::{ReplicatedState, StateFactory, StateFiles};
pub use type_config::{CommandResponse, Member, Proposal, TypeConfig};
pub use watermarks::{Mark, Watermarks, quorum_received_next};
