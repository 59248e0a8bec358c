//! When a replica votes, and when it stands for election (ADR 0085).
//!
//! ```text
//!  last contact      lease   promise      maximum timeout        + a random timeout
//!  0 ─────────────── 250 ─── 275 ──────── 400 ────────────────── 675 to 825 ms
//!  leader suspected          votes, stands
//!  leader silent                          votes                  stands
//! ```
//!
//! `machine` has the rules. The other modules give it events, and pass to the Raft core what it allows.

mod cause;
mod contact;
pub(super) mod machine;
pub(crate) mod timer;
mod votes;

pub use timer::FitnessCheck;
pub use votes::VoteKind;
