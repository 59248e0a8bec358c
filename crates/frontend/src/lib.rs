//! What the Kafka, RocketMQ and HTTP listeners share. Framing and error codes stay with each protocol.
#![warn(missing_docs)]

pub mod config;
pub mod frame_reader;
pub mod handshake;
pub mod listener;
pub mod memory_pool;
pub mod metrics;
pub mod proxy_protocol;
