//! What the Kafka, RocketMQ and HTTP listeners share. Codecs and error codes stay with each protocol.
#![warn(missing_docs)]

pub mod config;
pub mod frame_reader;
pub mod handshake;
pub mod listener;
pub mod metrics;
pub mod pipeline;
pub mod proxy_protocol;
pub mod shared_stream;
pub mod write_buffer;
