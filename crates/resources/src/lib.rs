//! What the clients of a node share: memory pools and connections.
//!
//! A [`Client`] is a connection. It takes a [`Reservation`] from a pool before it allocates memory. Its *owner* is its user, or
//! its address if it is anonymous. No connection and no owner can take all of a pool.
//!
//! The request log names the clients whose requests are slow or rejected.
//!
//! See "Memory" in `docs/design/node.md`.
#![warn(missing_docs)]

mod client;
mod limits;
mod metrics;
mod pool;
mod registry;
mod request_log;
mod reservation;
#[cfg(test)]
mod tests;
mod trace;

pub use client::{Client, ClientUsage};
pub use limits::{Limits, PoolKind};
pub use pool::PoolUsage;
pub use registry::{Admission, Resources, TooManyConnections};
pub use request_log::{REJECTION_TARGET, Stage};
pub use reservation::Reservation;
pub use trace::{Traced, WaitGuard, note_forwarded, note_group_wait, note_rejection};
