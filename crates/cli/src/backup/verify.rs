//! `duolog backup verify`.

use duolog_admin_api::Backup;

use super::{BucketArgs, Progress, path};
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{size, warn};

/// The arguments of `duolog backup verify`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  duolog backup verify 20261230-071500-3fa9c1
  duolog backup verify 20261230-071500-3fa9c1 --bucket s3://duolog-production    # without a cluster

It downloads the whole backup with its tiered objects. A missing or corrupt object is an error that names it.")]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(flatten)]
    pub source: BucketArgs,
    /// Id of the backup.
    pub id: String,
}

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    let api = args.connection.api().await?;
    let job = api.post(&format!("{}/verify", path(&args.id)), &()).await?;
    args.print(&Progress::new("verified").follow(&api, job).await?.0)
}

impl Args {
    /// Prints that a backup has passed.
    ///
    /// # Errors
    /// Standard output is closed.
    pub fn print(&self, backup: &Backup) -> anyhow::Result<()> {
        warn(&backup.warnings);
        let total = size(backup.size_bytes.saturating_add(backup.tiered_bytes));
        self.output.print(backup, &format!("backup {} is intact: verified {total}", backup.id))
    }
}
