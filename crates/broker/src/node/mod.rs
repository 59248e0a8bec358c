//! The broker of a node: it builds the services, and reports their state.

pub(crate) mod broker;
pub(crate) mod expiry;
pub(crate) mod exposure;
pub(crate) mod group_overview;
mod lag;
mod leader_tasks;
pub(crate) mod log_status;
pub(crate) mod metrics;
pub(crate) mod ranges;
mod replicas;
mod sampler;
pub(crate) mod start;
#[cfg(feature = "test-util")]
pub(crate) mod term_probe;
