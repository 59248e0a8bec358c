//! The server of RocketMQ's remoting protocol: name server and brokers for the classic clients.
//!
//! Each data broker group is one broker, with its own ports on every node. Routes name the group's leader. Any other node
//! forwards what it cannot serve, over the inter-node port.
//!
//! See "Brokers" in `docs/design/rocketmq.md`.

mod access;
mod api;
mod clients;
mod connection;
mod convert;
mod members;
pub(crate) mod protocol;
mod quotas;
mod request;
mod routing;
pub(crate) mod server;
mod server_state;
