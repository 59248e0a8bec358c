//! The RocketMQ front ends, for the gRPC protocol and the remoting protocol. They contain no broker logic. The first
//! translates requests of `apache.rocketmq.v2.MessagingService` to calls of
//! [`duolog_broker::Broker`].
//!
//! ```text
//! socket ─▶ PROXY protocol and TLS ─▶ HTTP/2 preface ─▶ tonic ─▶ service ─▶ api/*.rs ─┬─▶ Broker (this node leads)
//!                                                                                     └─▶ forwarded to the leader's node
//! ```
//!
//! Each module imports only those above it:
//!
//! - [`proto`]: the generated protocol types. [`config`]: settings. [`metrics`]: counters.
//! - `common`: the rules that both protocols share: names, quotas and transaction checks.
//! - `grpc`: [`RocketmqServer`], the handshake and the service. Its folders are `api` (one file per RPC), `auth`
//!   (signatures and ACLs), `clients` (registry, settings), `limits` (request and response memory),
//!   `protocol` (validation, conversion and error codes) and `routing` (forwarding to the leader).
//! - `remoting`: [`RemotingServer`], the name server and the brokers of the classic clients. Its folders are `protocol`
//!   (wire formats), `connection` (reading, writing and their limits) and `api` (one file per family of requests).
//! - `front_ends`: [`FrontEnds`], the start of both.
//! - [`testing`]: a client's frames of the remoting protocol.
#![warn(missing_docs)]

mod common;
mod front_ends;
mod grpc;
mod remoting;

pub mod config;
pub mod metrics;
pub mod proto;
pub mod testing;

pub use common::transaction_checks::{Producers, check_transactions};
pub use config::{AccessConfig, RemotingConfig, RocketmqConfig};
pub use front_ends::{FrontEnds, Ports};
pub use grpc::server::RocketmqServer;
pub use metrics::{RemotingMetrics, RocketmqMetrics};
pub use remoting::protocol::codec::reencode_remoting_frame;
pub use remoting::server::RemotingServer;
