//! The core of a node: produce, fetch, the durability gate, topics, groups. See `docs/internals/architecture.md`.
//!
//! A front end calls the services of a [`Broker`] with the types of [`api`]. This crate knows no wire protocol.
//!
//! A future is compiled in every crate that polls it. An operation off the message path that several crates call
//! therefore returns a boxed future.
//!
//! An operation is a method of its service. There is no trait in between: see "Why" in `docs/internals/testing.md`.
#![warn(missing_docs)]

pub mod api;
mod bucket;
mod clock;
mod config;
mod controller;
mod deferred;
mod delivery;
mod error;
mod group;
mod log_start;
mod message;
mod metadata;
mod mirror;
mod monitoring;
mod node;
mod operations;
mod partition;
mod quota;
mod replica;
mod send;
mod services;
mod tiering;
mod transaction;

pub use config::{BootstrapUser, Settings};
pub use controller::Controller;
pub use controller::access::UserEdit;
pub use controller::quotas::MutationQuota;
pub use deferred::DeferredService;
pub use deferred::{Delayed, Transaction, TransactionState};
pub use delivery::PopService;
pub use delivery::locks::LockService;
pub use delivery::share::ShareConnection;
pub use duolog_cluster::{Call, CallError, CallOptions, CallResult, CallService, Calls, Gathered};
pub use duolog_node::Backoff;
pub use duolog_raft::transport::dialer::Traffic;
pub use duolog_resources as resources;
pub use error::{BrokerError, NotLeaderCause, NotLoaded, StorageError, UserError};
pub use group::GroupCoordinator;
pub use metadata::authorizer::Authorizer;
pub use metadata::cache::MetadataCache;
pub use mirror::{MirrorAppend, MirrorPosition, MirrorService, MirrorTerm, MirrorTopic};
pub use monitoring::{activity, prometheus};
pub use node::Broker;
#[cfg(feature = "test-util")]
pub use node::term_probe::TermProbe;
pub use operations::admin::expiry::{Overdue, OverdueKind};
pub use operations::backup::BucketService;
pub use operations::loss::LossService;
pub use operations::reports::exposure::{LedExposure, TopicDurability};
pub use operations::reports::group_overview::{GroupOverview, MemberOverview, RebalanceProtocol};
pub use operations::reports::log_status::LogStatus;
pub use operations::reports::ranges::{PartitionRange, Ranges};
pub use operations::{Operations, admin, clients};
pub use partition::PartitionService;
pub use partition::produce::ProduceMemory;
pub use partition::read::boundary::Boundary;
pub use partition::sent_sequences::SentSequences;
pub use quota::{Quota, QuotaLimiter};
pub use replica::leader_log::Exposure;
pub use replica::store::{StateReader, StateStore, StoredTables};
pub use services::Services;
pub use tiering::cache::LOAD_WAIT;
pub use transaction::TransactionService;
