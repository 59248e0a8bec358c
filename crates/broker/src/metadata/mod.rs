//! This node's view of the catalog and of the other nodes.

pub(crate) mod authorizer;
pub(crate) mod cache;
pub(crate) mod consumers;
pub(crate) mod describe;
pub(crate) mod image;
pub(crate) mod liveness;
pub(crate) mod loader;
pub(crate) mod routing;
