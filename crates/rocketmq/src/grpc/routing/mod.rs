//! Routing of requests to the leader.

pub(crate) mod addresses;
pub(crate) mod forward;
pub(crate) mod route;
