//! Classic groups: the members rebalance together, and one of them computes the assignment.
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

mod describe;
mod expiry;
mod group;
mod heartbeat;
mod join;
mod leave;
mod member;
mod outcome;
mod rebalance;
mod subscription;
mod sync;

pub use describe::{GroupDescription, MemberDescription};
pub(super) use group::ClassicGroup;
pub use group::Phase;
pub(super) use join::are_bounded;
