//! What the Kafka, RocketMQ and HTTP listeners share. Framing and error codes stay with each protocol.
#![warn(missing_docs)]

pub mod listener;
pub mod tls;
