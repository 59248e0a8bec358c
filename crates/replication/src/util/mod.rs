//! File and runtime helpers that know nothing about Raft.

pub(crate) mod backoff;
pub(crate) mod blocking;
pub mod files;
pub(crate) mod tasks;
pub(crate) mod thread_safe;
