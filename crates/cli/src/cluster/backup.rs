//! `duolog cluster backup`.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use duolog_replication::admin::{AdminReply, AdminRequest};

use super::{NodeArgs, first_reachable, send_request, unexpected};
use crate::output::Out;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster backup --to /backups/2026-11-27
  duolog cluster backup --node 10.0.0.1:7070,10.0.0.2:7070 --to /backups/2026-11-27
  duolog cluster backup --node 10.0.0.2:7070 --to /backups/last --with-uncommitted    # the other nodes are permanently lost

The first reachable node in the list writes its applied data to a directory on its own machine: records, topics, committed
offsets, half and delayed messages, users. The cluster keeps serving. `duolog restore` creates a new cluster from the backup.")]
pub struct BackupCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// Absolute path of a new or empty directory on the node's machine.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Include log entries that are not known to be committed, acknowledged or not. Use it after permanent loss of the
    /// majority. Kafka transactions are not paused, so the backup may hold only a part of the latest ones.
    #[arg(long)]
    with_uncommitted: bool,
}

pub async fn run(command: BackupCommand) -> anyhow::Result<()> {
    let BackupCommand { node, to, with_uncommitted } = command;
    if !to.is_absolute() {
        bail!("--to {}: expected an absolute path, because the node writes the backup, not this command", to.display());
    }
    // Skip only unreachable nodes. A failed backup leaves a non-empty directory, which the next node may share.
    let (address, _) = first_reachable(&node.nodes).await?;
    let request = AdminRequest::Backup { path: to.clone(), with_uncommitted };
    let AdminReply::Done { lines } = send_request(address, &request).await? else {
        return Err(unexpected(address));
    };
    let mut out = Out::default();
    lines.iter().try_for_each(|line| out.line(line))?;
    out.line(&format!("done: {} on the machine of {address}", to.display()))
}
