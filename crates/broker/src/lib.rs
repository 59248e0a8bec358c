//! The core of a node: produce, fetch, the durability gate, topics, groups. See `docs/internals/architecture.md`.
//!
//! A front end calls the services of a [`Broker`] with the types of [`api`]. This crate knows no wire protocol.
//!
//! A future is compiled in every crate that polls it. An operation off the message path that several crates call
//! therefore returns a boxed future (ADR 0040).
#![warn(missing_docs)]

pub mod activity;
pub mod api;
mod bucket;
mod clock;
mod config;
mod controller;
mod deferred;
mod error;
mod filter;
mod group;
mod locks;
mod metadata;
mod node;
mod partition;
mod pop;
pub mod prometheus;
mod quota;
mod replica;
mod tiering;
mod transaction;

pub use api::UserError;
pub use bucket::BucketService;
pub use config::{BootstrapUser, Settings};
pub use controller::Controller;
pub use controller::access::UserEdit;
pub use deferred::DeferredService;
pub use deferred::{Delayed, Transaction, TransactionState};
pub use duolog_replication::{
    Backoff, Call, CallError, CallOptions, CallResult, CallService, Calls, Gathered, Traffic,
};
pub use error::{BrokerError, StorageError};
pub use group::GroupCoordinator;
pub use locks::LockService;
pub use metadata::authorizer::Authorizer;
pub use metadata::cache::MetadataCache;
pub use node::broker::Broker;
pub use node::expiry::{Overdue, OverdueKind};
pub use node::exposure::{LedExposure, TopicDurability};
pub use node::group_overview::{GroupOverview, GroupProgress, MemberOverview, RebalanceProtocol};
pub use node::log_status::LogStatus;
pub use node::ranges::{PartitionRange, Ranges};
#[cfg(feature = "test-util")]
pub use node::term_probe::TermProbe;
pub use partition::PartitionService;
pub use partition::read::boundary::Boundary;
pub use partition::tiered::LOAD_WAIT;
pub use pop::PopService;
pub use pop::share::ShareConnection;
pub use quota::{Quota, QuotaLimiter};
pub use replica::leader_log::Exposure;
pub use replica::store::{StateReader, StateStore, StoredTables};
pub use transaction::TransactionService;
