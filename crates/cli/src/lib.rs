//! The commands of `duolog` that talk to a running cluster.
//!
//! - `topic`, `produce`, `consume`, `group`, `message`, `acl`, `quota`: over the Kafka protocol, as any other client, with the client in `client`;
//! - `cluster`: over the inter-node gRPC API;
//! - `cert`: on local files;
//! - `verify`: on the files of a stopped node, or over HTTP;
//! - `durability`, `transaction`, `user`: over HTTP; [`report`], [`transaction_report`] and [`user_report`] hold the
//!   payload types.
//!
//! Each command is a clap type with a blocking `run`. `docs/reference/cli.md` describes the tables, JSON output and
//! exit codes.
//!
//! Invariants: all output goes through [`Out`], so a closed pipe (`| head`) ends a command silently. No response from a
//! node causes a panic.

mod acl;
mod arguments;
mod cert;
mod client;
mod cluster;
mod consume;
mod durability;
mod exit;
mod group;
mod http;
mod message;
mod output;
mod produce;
mod quota;
mod run;
mod security;
mod time;
mod topic;
mod transaction;
mod user;
mod verify;

pub use acl::AclCommand;
pub use cert::CertCommand;
pub use cluster::ClusterCommand;
pub use consume::ConsumeCommand;
pub use durability::{DurabilityCommand, report};
pub use exit::Exit;
pub use group::GroupCommand;
pub use message::MessageCommand;
pub use output::{Out, OutputClosed, OutputFormat, Table};
pub use produce::ProduceCommand;
pub use quota::QuotaCommand;
pub use topic::TopicCommand;
pub use transaction::{TransactionCommand, report as transaction_report};
pub use user::{UserCommand, report as user_report};
pub use verify::VerifyCommand;
