//! Chaos tests: real `duolog` processes and real clients under injected faults.
//!
//! ```text
//! workload ─┐                      ┌─ check/lost.rs
//! faults   ─┼─▶ Recorder ─▶ History ┼─ check/duplicates.rs ─▶ Findings ─▶ report
//! observers─┘    (events)          └─ … one file per property
//! ```
//!
//! The workload has Kafka clients and, on separate topics, RocketMQ clients of both protocols
//! ([`workload::messages`], checked by [`check::messages`]).
//!
//! If network faults are enabled, nodes connect to each other through the relays of [`net`].
//!
//! [`history`] and [`check`] are pure: no clock, no IO, no client. The simulation records the same `History` and uses the
//! same checkers. Everything else drives a real cluster and is only used by the `duolog-chaos` binary.

pub mod check;
pub mod client;
pub mod cluster;
pub mod faults;
pub mod history;
pub mod http;
pub mod net;
pub mod observe;
pub mod power;
pub mod preload;
pub mod recorder;
pub mod report;
pub mod run;
pub mod target;
mod text;
pub mod workload;
