//! The broker of a node: it builds the services and implements the front-end traits with them.

mod access_api;
pub(crate) mod broker;
pub(crate) mod exposure;
pub(crate) mod message_api;
pub(crate) mod metrics;
pub(crate) mod overview;
mod queue_api;
mod quota_api;
mod sampler;
mod search;
pub(crate) mod start;
mod transaction_api;
