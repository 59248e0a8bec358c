//! The RocketMQ 5 front end. It translates gRPC requests of `apache.rocketmq.v2.MessagingService` to calls of
//! [`duolog_broker::api::messages::MessageApi`] and contains no broker logic.
//!
//! ```text
//! socket ─▶ PROXY protocol and TLS ─▶ HTTP/2 preface ─▶ tonic ─▶ service ─▶ api/*.rs ─┬─▶ MessageApi (this node leads)
//!                                                                                     └─▶ forwarded to the leader's node
//! ```
//!
//! Each module imports only those above it:
//!
//! - [`proto`]: the generated protocol types. [`config`]: settings. [`metrics`]: counters.
//! - `common`: RocketMQ's rules for messages, receipt handles, signatures, queue allocation and error codes.
//! - `grpc`: [`RocketmqServer`], the handshake and the service. Its folders are `api` (one file per RPC), `auth`
//!   (signatures and ACLs), `clients` (registry, settings, transaction checks), `limits` (request and response memory)
//!   and `routing` (forwarding to the leader).
//!
//! Not supported: lite topics.
#![warn(missing_docs)]

mod common;
mod grpc;

pub mod config;
pub mod metrics;
pub mod proto;

pub use common::describe::{MessageParts, parts_of, read_transaction_id, transaction_id};
pub use config::{AccessConfig, RocketmqConfig};
pub use grpc::server::RocketmqServer;
pub use metrics::RocketmqMetrics;
