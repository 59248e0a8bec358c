//! `duolog cluster backup`.

use std::time::Duration;

use clap::Args;
use duolog_admin_api::{Backup, Outcome};

use super::{CommonArgs, member};
use crate::connection::Retry;

/// A backup copies all data.
const BACKUP_LIMIT: Duration = Duration::from_secs(86_400);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster backup --to 2026-11-27
  duolog cluster backup --id 1 --to 2026-11-27
  duolog cluster backup -b 10.0.0.2:8090 --to last --with-uncommitted    # the other nodes are permanently lost

One node collects all broker groups in a directory below its backup_dir: records, topics, committed
offsets, half and delayed messages, users. The cluster keeps serving. `duolog restore` creates a new cluster from the backup.")]
pub struct BackupCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node that writes the backup. Default: the first node that responds.
    #[arg(long)]
    id: Option<u64>,
    /// A new or empty directory below the node's backup_dir. A relative path starts there.
    #[arg(long, value_name = "DIR")]
    to: String,
    /// Include log entries that are not known to be committed, acknowledged or not. Use it after permanent loss of the
    /// majority. Kafka transactions are not paused, so the backup may hold only a part of the latest ones.
    #[arg(long)]
    with_uncommitted: bool,
}

pub async fn run(command: BackupCommand) -> anyhow::Result<()> {
    let BackupCommand { common, id, to, with_uncommitted } = command;
    let (api, cluster) = common.connect().await?;
    let node = member(&cluster, id.unwrap_or(cluster.node_id))?;
    // A failed backup leaves a directory that is not empty, so it is not repeated.
    let (api, request) = (api.with(BACKUP_LIMIT, Retry::Never), Backup { path: to, with_uncommitted });
    let mut outcome: Outcome = api.post(&format!("/nodes/{}/backup", node.id), &request).await?;
    outcome.lines.push(format!("done: {} on the machine of node {} ({})", request.path, node.id, node.address));
    common.output.print(
        &serde_json::json!({"node_id": node.id, "path": request.path, "lines": outcome.lines}),
        &outcome.lines.join("\n"),
    )
}
