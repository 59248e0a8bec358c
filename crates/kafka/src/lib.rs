//! The Kafka front end. It translates TCP frames to and from calls of [`duolog_broker::api::BrokerApi`] and contains no
//! broker logic.
//!
//! ```text
//! socket ─▶ frame ─▶ head ─▶ dispatch table ─▶ shape check ─▶ kafka-protocol decode ─▶ api/*.rs ─▶ BrokerApi
//!          (budget)                            (bounds counts)                                        │
//! socket ◀─ pieces, vectored, in the order of the requests ◀─ encode ◀───────────────────────────────┘
//! ```
//!
//! - [`server`]: listener and graceful shutdown. [`config`]: settings.
//! - `connection`, `frame`: request ordering and memory limits. `bounds`: response size limits.
//! - `dispatch`: the table of APIs and versions. `shape`: rejects requests that would make the decoder over-allocate.
//! - `fetch_sessions`: incremental fetch sessions (KIP-227).
//! - `api`: one file per API. `errors`: error code mapping. [`metrics`]: counters.
//!
//! Not supported: quotas, authentication, authorization, TLS, transactions. ACLs are stored, but only the RocketMQ
//! front end enforces them.
#![warn(missing_docs)]

mod api;
mod fetch_sessions;
mod protocol;
mod request_context;
mod response_budget;
mod response_limits;

pub mod config;
pub mod metrics;
pub mod server;

pub use config::KafkaConfig;
pub use metrics::KafkaMetrics;
pub use server::registry::{SupportedApi, supported_apis};
pub use server::{KafkaServer, serve};
