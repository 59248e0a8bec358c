//! The types that all folders use.

pub mod injected_bugs;
pub mod raft_times;
pub mod type_config;
pub mod watermarks;
