//! The client side of node-to-node requests.

pub(crate) mod client;
pub(crate) mod codec;
pub(crate) mod connector;
pub(crate) mod hooks;
