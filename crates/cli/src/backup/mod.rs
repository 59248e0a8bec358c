//! `duolog backup`. The server crate runs the forms that need no cluster, because they read the bucket themselves.

mod adopt;
mod create;
mod delete;
pub mod list;
mod progress;
pub mod restore;
mod schedule;
mod status;
pub mod verify;

use std::path::PathBuf;

use clap::Subcommand;
use duolog_admin_api::segment;

pub use self::progress::Progress;
use crate::terminal::exit::Exit;
use crate::terminal::run::block_on;

/// Manages backups.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

/// A subcommand of `duolog backup`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes a backup of the whole cluster to the bucket.
    Create(create::Args),
    /// Lists the backups in the bucket, including those of other clusters.
    List(list::Args),
    /// Shows the age of the last backup, the schedule, the recent jobs and the problems of the bucket.
    Status(status::Args),
    /// Reads all objects of a backup and checks them.
    Verify(verify::Args),
    /// Deletes a backup of this cluster.
    Delete(delete::Args),
    /// Shows or changes when the cluster writes backups, and how long it keeps them.
    Schedule(schedule::Args),
    /// Restores a backup as a new cluster, or one of its topics into a running cluster.
    Restore(restore::Args),
    /// Accepts a bucket that was emptied or replaced, or that another writer has used.
    AdoptBucket(adopt::Args),
}

/// A bucket that the command reads without a cluster.
#[derive(Debug, clap::Args)]
pub struct BucketArgs {
    /// Use this bucket instead of a cluster. The credentials come from the cloud's own variables, such as AWS_*.
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// Use the bucket of this node config instead of a cluster.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl Args {
    /// Whether the command uses the admin API, so that [`run`] can run it.
    #[must_use]
    pub fn needs_cluster(&self) -> bool {
        match &self.command {
            Command::List(list::Args { source, .. }) | Command::Verify(verify::Args { source, .. }) => {
                source.bucket.is_none() && source.config.is_none()
            }
            Command::Restore(args) => args.topic.is_some(),
            _ => true,
        }
    }
}

/// Runs a command that [needs a cluster](Args::needs_cluster).
///
/// # Errors
/// The command failed. The error names the cause and the remedy.
pub fn run(args: Args) -> anyhow::Result<Exit> {
    match args.command {
        Command::Create(args) => block_on(create::run(args))?,
        Command::List(args) => block_on(list::run(args))?,
        Command::Status(args) => block_on(status::run(args))?,
        Command::Verify(args) => block_on(verify::run(args))?,
        Command::Delete(args) => block_on(delete::run(args))?,
        Command::Schedule(args) => block_on(schedule::run(args))?,
        Command::Restore(args) => block_on(restore::run(args))?,
        Command::AdoptBucket(args) => block_on(adopt::run(args))?,
    }
    Ok(Exit::Success)
}

fn path(id: &str) -> String {
    format!("/backups/{}", segment(id))
}
