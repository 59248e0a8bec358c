//! This node's view of the catalog and of the other nodes.

pub(crate) mod authorizer;
pub(crate) mod cache;
pub(crate) mod consumers;
pub(crate) mod describe;
mod health_log;
pub(crate) mod image;
pub(crate) mod liveness;
pub(crate) mod loader;
pub(crate) mod produce_config;
pub(crate) mod queues;
mod quorum;
mod readiness;
pub(crate) mod route_refresh;
pub(crate) mod routing;
mod split;
