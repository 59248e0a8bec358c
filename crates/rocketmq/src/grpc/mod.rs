//! The gRPC server of RocketMQ 5 (`apache.rocketmq.v2.MessagingService`).

pub(crate) mod access;
pub(crate) mod api;
pub(crate) mod client_registry;
pub(crate) mod delivery;
pub(crate) mod forward;
pub(crate) mod handshake;
pub(crate) mod names;
pub(crate) mod permissions;
pub(crate) mod request_budget;
pub(crate) mod request_context;
pub(crate) mod request_limits;
pub(crate) mod response_budget;
pub(crate) mod route;
pub mod server;
pub(crate) mod server_state;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod transaction_check;
