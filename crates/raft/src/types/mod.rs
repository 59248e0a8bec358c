//! The types that all folders use.

pub mod raft_times;
pub mod type_config;
pub mod watermarks;
