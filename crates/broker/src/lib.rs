//! The core of a node: produce, fetch, the durability gate, topics, groups. See `docs/internals/architecture.md`.
//!
//! Front ends see [`api::BrokerApi`] and [`BrokerError`] and nothing else; this crate sees no protocol.
#![warn(missing_docs)]

pub mod activity;
pub mod api;
mod clock;
mod config;
mod controller;
mod deferred;
mod error;
mod group;
mod locks;
mod memory_pool;
mod metadata;
mod node;
mod partition;
mod pop;
pub mod prometheus;
mod quota;
mod replica;
mod transaction;

pub use api::{AccessApi, UserError};
pub use config::{BootstrapUser, Settings};
pub use controller::Controller;
pub use controller::access::UserEdit;
pub use deferred::DeferredService;
pub use deferred::{Delayed, Transaction, TransactionState};
pub use error::BrokerError;
pub use memory_pool::{MemoryPermit, MemoryPool};
pub use node::broker::Broker;
pub use node::exposure::{LedExposure, TopicDurability};
pub use node::overview::{GroupProgress, LedPartitions, PartitionRange};
pub use quota::{Quota, QuotaLimiter};
pub use replica::leader_log::Exposure;
pub use replica::store::{StateReader, StateStore, StoredTables};
