//! When a replica votes, and when it stands for election.
//!
//! ```text
//!  last contact      lease   promise      maximum timeout        + a random timeout
//!  0 ─────────────── 250 ─── 275 ──────── 400 ────────────────── 675 to 825 ms
//!  leader suspected          votes, stands
//!  leader silent                          votes                  stands
//! ```
//!
//! `machine` has the rules. The other modules give it events, and pass to the Raft core what it allows.
//!
//! Suspecting voters stand in turns. Turns of 25 ms would split the vote at a round trip of 60 ms. See "Transport and
//! elections" in `docs/design/replication.md`.

mod cause;
mod contact;
pub(super) mod machine;
pub(crate) mod timer;
mod votes;

pub use timer::FitnessCheck;
pub use votes::VoteKind;
