//! The commands of `duolog` that talk to a running cluster.
//!
//! - `produce`, `consume`, `bench`: over the Kafka protocol, as any other client, with `duolog-kafka-client`;
//! - `topic`, `group`, `message`, `transaction`, `user`, `acl`, `quota`, `durability`, `cluster`, `debug`, `verify`: over the admin API;
//! - `cert`, `profile`: on local files;
//! - `dev`: on local processes.
//!
//! `connection` finds the cluster for all of them.
//!
//! Each command is a clap type with a blocking `run`. `docs/reference/cli.md` describes the tables, JSON output and
//! exit codes.
//!
//! Invariants: all output goes through [`Out`], so a closed pipe (`| head`) ends a command silently. No response from a
//! node causes a panic.

mod acl;
mod arguments;
mod bench;
mod cert;
mod cluster;
mod connection;
mod consume;
mod debug;
mod dev;
mod durability;
mod exit;
mod group;
mod message;
mod output;
mod produce;
mod profile;
mod quota;
mod run;
mod time;
mod topic;
mod transaction;
mod user;
mod verify;

pub use acl::AclCommand;
pub use arguments::OutputArgs;
pub use bench::BenchCommand;
pub use cert::CertCommand;
pub use cluster::ClusterCommand;
pub use connection::check_ready;
pub use consume::ConsumeCommand;
pub use debug::DebugCommand;
pub use dev::DevCommand;
pub use durability::DurabilityCommand;
pub use exit::Exit;
pub use group::GroupCommand;
pub use message::MessageCommand;
pub use output::{Out, OutputClosed, OutputFormat, Table, or_dash};
pub use produce::ProduceCommand;
pub use profile::ProfileCommand;
pub use quota::QuotaCommand;
pub use topic::TopicCommand;
pub use transaction::TransactionCommand;
pub use user::UserCommand;
pub use verify::ReplicaComparison;
