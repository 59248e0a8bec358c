//! `duolog cluster backup`.

use std::path::PathBuf;

use clap::Args;
use duolog_replication::admin::{AdminReply, AdminRequest};

use super::{NodeArgs, unexpected};
use crate::output::Out;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster backup --to 2026-11-27
  duolog cluster backup --node 10.0.0.1:7070,10.0.0.2:7070 --to 2026-11-27
  duolog cluster backup --node 10.0.0.2:7070 --to last --with-uncommitted    # the other nodes are permanently lost

The first reachable node in the list writes its applied data to a directory below its backup_dir: records, topics, committed
offsets, half and delayed messages, users. The cluster keeps serving. `duolog restore` creates a new cluster from the backup.")]
pub struct BackupCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// A new or empty directory below the node's backup_dir. A relative path starts there.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Include log entries that are not known to be committed, acknowledged or not. Use it after permanent loss of the
    /// majority. Kafka transactions are not paused, so the backup may hold only a part of the latest ones.
    #[arg(long)]
    with_uncommitted: bool,
}

pub async fn run(command: BackupCommand) -> anyhow::Result<()> {
    let BackupCommand { node, to, with_uncommitted } = command;
    // Skip only unreachable nodes. A failed backup leaves a non-empty directory, which the next node may share.
    let client = node.client()?;
    let (address, _) = client.first_reachable(&client.nodes).await?;
    let request = AdminRequest::Backup { path: to.clone(), with_uncommitted };
    let AdminReply::Done { lines } = client.send(address, &request).await? else {
        return Err(unexpected(address));
    };
    let mut out = Out::default();
    lines.iter().try_for_each(|line| out.line(line))?;
    out.line(&format!("done: {} on the machine of {address}", to.display()))
}
