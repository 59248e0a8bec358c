//! The RocketMQ 5 front end. It translates gRPC requests of `apache.rocketmq.v2.MessagingService` to calls of
//! [`duolog_broker::api::messages::MessageApi`] and contains no broker logic.
//!
//! ```text
//! socket ─▶ first byte: TLS or not ─▶ HTTP/2 preface ─▶ tonic ─▶ service ─▶ api/*.rs ─┬─▶ MessageApi (this node leads)
//!                                                                                     └─▶ forwarded to the leader's node
//! ```
//!
//! - [`server`]: listener and graceful shutdown. `stream`: plaintext and TLS on one port. [`config`]: settings.
//! - `service`: the gRPC service. `api`: one file per RPC. `caller`: request metadata.
//! - `access`, `signature`, `needs`: authentication and authorization. `budget`, `elements`: request size and element
//!   limits.
//! - `place`, `peers`: routing to the leader, forwarding, and retries during failover.
//! - `mapping`: conversion between messages and records. `handles`: handle encoding. `check`: message validation.
//! - `delivery`: releases undelivered messages. `unread`: limits on unread responses.
//! - `clients`, `settings`, `orphans`: client registry, client settings, transaction checks.
//! - `assignment`: queue allocation. `describe`: message details for display.
//! - `errors`: error code mapping. [`metrics`]: counters.
//!
//! Not supported: client certificates, lite topics.
#![warn(missing_docs)]

mod common;
mod grpc;
mod tls;

pub mod config;
pub mod metrics;
pub mod proto;

pub use common::describe::{MessageParts, parts_of, read_transaction_id, transaction_id};
pub use config::{AccessConfig, CertificateFiles, RocketmqConfig, RocketmqNode};
pub use grpc::server::RocketmqServer;
pub use metrics::RocketmqMetrics;
