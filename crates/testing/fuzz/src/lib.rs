//! Fuzz targets for the bytes that come from clients, the network or the disk.
//!
//! A target is a function of bytes that panics if an invariant is violated. `cargo xtask fuzz` builds
//! each with coverage counters ([libFuzzer](https://llvm.org/docs/LibFuzzer.html)), runs it from the seeds, and keeps
//! the corpus under the target directory. This crate's tests run every seed without libFuzzer.
//!
//! - [`frame`]: Kafka protocol frames, against a server on a socket;
//! - [`login`]: SASL, the PROXY protocol header, the HTTP `Authorization` header and tokens;
//! - [`remoting`]: frames of RocketMQ's remoting protocol;
//! - [`batch`]: record batches, log entries and commands;
//! - [`recovery`]: recovery of a commit log with corrupt files.

pub mod batch;
pub mod batch_seeds;
pub mod frame;
mod frame_seeds;
pub mod login;
pub mod recovery;
mod recovery_scenarios;
pub mod remoting;
pub mod seeds;

/// The commit log's test support.
#[path = "../../../commit-log/tests/integration/common/mod.rs"]
#[allow(dead_code, reason = "the fuzz targets use a part")]
mod log_support;
