//! The types that all folders use.

pub(crate) mod injected_bugs;
pub(crate) mod raft_times;
pub(crate) mod type_config;
pub(crate) mod watermarks;
