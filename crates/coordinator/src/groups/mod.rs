//! The coordinator of classic consumer groups (JoinGroup, SyncGroup, Heartbeat, LeaveGroup, OffsetCommit, OffsetDelete,
//! DeleteGroups), and the expiry of their committed offsets.
//!
//! ```text
//!            first join                 every member joined,              leader's SyncGroup
//!   Empty ───────────────▶ Preparing ── or rebalance timeout ─▶ Completing ── is committed ──▶ Stable
//!     ▲                    Rebalance                            Rebalance                        │
//!     │ no member left      │   ▲ ▲                               │                             │
//!     └─────────────────────┘   │ └──── join, leave, expiry ──────┘                             │
//!                               └────────────── join, leave, expiry, leader rejoins ────────────┘
//!   Dead: its tombstone is proposed and not yet committed.
//! ```
//!
//! It follows Kafka's classic group: KIP-62, KIP-134 (initial delay), KIP-345 (static members), KIP-394 (member id
//! required), KIP-559 (protocol checks), KIP-814 (static members skip assignment). KIP-429 needs nothing here.
//!
//! A group has two copies. The *durable* copy changes only in [`GroupMachine::replay`], on every replica that runs the
//! machine. The *live* copy exists only on the leader. [`Event::Lead`] builds it from the durable copy with full
//! session timeouts, so a failover causes no rebalance. A proposal's outcome arrives as [`Event::Committed`] or
//! [`Event::ProposalFailed`]. SyncGroup, OffsetCommit and static rejoins get their response only then.
//!
//! Not handled here: KIP-848 groups, transactional offset commits, OffsetFetch.

mod config;
mod describe;
mod error;
mod event;
mod event_context;
mod expiry;
mod group;
mod heartbeat;
mod join;
mod leave;
mod machine;
mod member;
mod offset_expiry;
mod offsets;
mod outcome;
mod rebalance;
mod subscription;
mod sync;

pub use config::GroupConfig;
pub use describe::{GroupDescription, GroupListing, MemberDescription};
pub use error::{GroupError, JoinRejection};
pub use event::{
    Event, Expired, HeartbeatRequest, JoinRequest, LeaveRequest, LeavingMember, OffsetCommitRequest,
    OffsetDeleteRequest, PartitionCommit, ProposalFailure, ProposalId, RequestId, SyncRequest,
};
pub use event_context::{
    GroupCommand, JoinReply, JoinedMember, OffsetResults, Output, Proposal, Reply, ReplyBody, SyncReply,
};
pub use group::Phase;
pub use machine::GroupMachine;
pub use offset_expiry::{ExpiryRule, StoredOffset};
