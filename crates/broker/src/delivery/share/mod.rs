//! The deliveries of Kafka share groups (KIP-932, ADR 0067), on the queues and the proposer of pop.
//!
//! ```text
//!  request ─▶ session ─▶ per partition: lock the queue ─▶ acknowledge ─▶ acquire ─▶ one PopUpdate ─▶ response when applied
//! ```
//!
//! Membership is in `crate::group`. It decides which partitions a member asks for, and takes no part in a delivery.

mod acknowledgements;
mod connection;
pub(crate) mod dead_letters;
pub(crate) mod progress;
mod queue;
pub(crate) mod read;
mod request;
pub(crate) mod reset;
mod sessions;
mod timers;

pub use connection::ShareConnection;
pub(crate) use sessions::Sessions;
pub(crate) use timers::run as run_timers;
