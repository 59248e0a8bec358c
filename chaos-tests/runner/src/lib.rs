//! Chaos tests: real `duolog` processes and real clients under injected faults.
//!
//! ```text
//! workload ─┐                      ┌─ check/lost.rs
//! faults   ─┼─▶ Recorder ─▶ History ┼─ check/duplicates.rs ─▶ Findings ─▶ report
//! observers─┘    (events)          └─ … one file per property
//! ```
//!
//! The workload has Kafka clients and, on separate topics, RocketMQ clients of both protocols
//! ([`workload::messages`], checked by [`duolog_checker::check::messages`]).
//!
//! If network faults are enabled, nodes connect to each other through the relays of [`net`].
//!
//! The history and the checkers are in [`duolog_checker`], which the simulation also uses.

pub mod client;
pub mod cluster;
pub mod deployment;
pub mod faults;
pub mod load;
pub mod net;
pub mod observe;
pub mod power;
pub mod preload;
pub mod report;
mod restore;
pub mod run;
mod watchdog;
pub mod workload;
