//! The client side of node-to-node requests.

pub(crate) mod codec;
pub(crate) mod connector;
