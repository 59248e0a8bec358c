//! Connections between nodes, and the client side of their requests.

pub mod append_lane;
pub mod client;
#[allow(missing_docs, reason = "the name of a conversion says all")]
pub mod codec;
pub mod connector;
pub mod dialer;
pub mod hooks;
pub mod lane;
pub mod tls;
