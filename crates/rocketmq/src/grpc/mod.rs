//! The gRPC server of RocketMQ 5 (`apache.rocketmq.v2.MessagingService`).

pub(crate) mod api;
pub(crate) mod auth;
pub(crate) mod clients;
pub(crate) mod delivery;
mod forwarded;
pub(crate) mod handshake;
pub(crate) mod limits;
mod local_clients;
pub(crate) mod names;
pub(crate) mod protocol;
mod quotas;
pub(crate) mod request_context;
pub(crate) mod routing;
pub mod server;
pub(crate) mod server_state;
pub(crate) mod service;
pub(crate) mod status;
mod transaction_check;
