//! File and runtime helpers that know nothing about Raft.

pub mod backoff;
pub mod blocking;
pub mod files;
pub mod tasks;
pub mod thread_safe;
