//! Processes, a network and disks on one thread, in virtual time.
//!
//! ```text
//!              ┌─ process n0 ─┐  ┌─ process n1 ─┐  ┌─ clients ────┐     Each process is a tokio runtime with a paused
//!  Sim::step ─▶│ broker, logs │─▶│ broker, logs │─▶│ the test     │     clock. A step runs each one until it is idle,
//!              └──────┬───────┘  └──────┬───────┘  └──────┬───────┘     and then moves all clocks by one TICK.
//!                     └──────────────  Links  ────────────┘
//! ```
//!
//! Computation takes no virtual time, so the speed of the machine cannot change a result. The seeded simulation steps a
//! [`Sim`] itself. A test with the attribute [`macro@scenario`] steps it whenever it waits.

// The attribute names this crate, also in its own tests.
#[cfg(test)]
extern crate self as duolog_simulator;

mod bucket;
mod executor;
pub mod interpose;
mod log_driver;
mod network;
#[cfg(test)]
mod network_tests;
mod process;
mod random;
mod scenario;
mod sim;

pub use bucket::directory_bucket;
pub use duolog_scenario_macro::scenario;
pub use executor::Executor;
pub use log_driver::{DiskOperation, DiskTiming};
pub use network::{CLIENT_HOST, Links, Sent, host, node_of_host};
pub use process::{Process, TICK};
pub use random::Random;
pub use scenario::{assert_elapsed, is_virtual, links, network, pass, poll_interval, run_scenario};
pub use sim::{Result, Sim};
