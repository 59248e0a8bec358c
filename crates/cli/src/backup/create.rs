//! `duolog backup create`.

use duolog_admin_api::{BackupJob, CreateBackup};

use super::Progress;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{size, warn};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  duolog backup create
  duolog backup create --output json | jq -r .id
  duolog backup create -b 10.0.0.2:8090 --with-uncommitted    # the other nodes are permanently lost

A backup holds records, topics, committed offsets, half and delayed messages, and users. It uploads only what the
previous one lacks. The cluster keeps serving. Interrupting the command does not stop the backup.")]
pub struct Args {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Include log entries that are not known to be committed, acknowledged or not. Use it after permanent loss of the
    /// majority. Its broker groups are not from the same instant, so it may hold only a part of the latest transactions.
    #[arg(long)]
    with_uncommitted: bool,
    /// Do not wait for the backup. `duolog backup status` shows its progress.
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(Args { connection, output, with_uncommitted, no_wait }: Args) -> anyhow::Result<()> {
    let api = connection.api().await?;
    let job: BackupJob = api.post("/backups", &CreateBackup { with_uncommitted }).await?;
    if no_wait {
        return output.print(&job, "started a backup; `duolog backup status` shows its progress");
    }
    let (backup, _) = Progress::new("backed up").follow(&api, job).await?;
    warn(&backup.warnings);
    let total = size(backup.size_bytes);
    let uploaded = size(backup.uploaded_bytes);
    let kind = if backup.missing_broker_groups.is_empty() { "backup" } else { "partial backup" };
    output.print(&backup, &format!("created {kind} {}: {total}, of which {uploaded} are new", backup.id))
}
