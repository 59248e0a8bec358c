//! Connections between nodes, and the client side of their requests.

pub(crate) mod client;
pub(crate) mod codec;
pub(crate) mod connector;
pub(crate) mod dialer;
pub(crate) mod hooks;
pub(crate) mod lane;
pub(crate) mod tls;
