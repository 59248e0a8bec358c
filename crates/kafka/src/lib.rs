//! The Kafka front end. It translates TCP frames to and from calls of a [`duolog_broker::Broker`] and contains no
//! broker logic.
//!
//! ```text
//! socket ─▶ frame ─▶ header ─▶ registry ─▶ schema check ─▶ kafka-protocol decode ─▶ Handler ─▶ Broker
//! socket ◀─ vectored writes, in request order ◀─ encode ◀─────────────────────────────────────────┘
//! ```
//!
//! Each module imports only those above it:
//!
//! - [`config`]: settings. `protocol`: frames, headers, request schemas, responses and error codes.
//! - [`metrics`]: counters. `fetch_sessions`: incremental fetch sessions (KIP-227). `throttle`: pauses for quotas.
//! - `request_context`: the header and client of one request. `response_budget`: memory of unwritten responses.
//! - `server_state`: what all connections share. `response_limits`: response size limits.
//! - `authorization`: permission checks.
//! - `handler`: the trait of an API. `api`: one file per API.
//! - [`server`]: the registry of APIs, authentication, request ordering on a connection, and the listener.
#![warn(missing_docs)]

mod api;
mod authorization;
mod fetch_sessions;
mod handler;
mod protocol;
mod request_context;
mod response_limits;
mod server_state;
mod throttle;

pub mod config;
pub mod metrics;
pub mod server;

pub use config::KafkaConfig;
pub use metrics::KafkaMetrics;
pub use protocol::api::{Permissions, SupportedApi};
pub use server::KafkaServer;
pub use server::registry::supported_apis;
