//! Routing of requests to the leader or the coordinator.

pub(crate) mod addresses;
pub(crate) mod forward;
pub(crate) mod route;
