//! `duolog cluster replace`.

use anyhow::bail;
use clap::Args;

use super::NodeArgs;
use super::steps::{Steps, is_member};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog start --config new-node.toml &      # node_id = 3, an empty data_dir, itself and the other nodes in [[nodes]]
  duolog cluster replace --old 2 --new 3

The new node replicates every broker group while the cluster serves clients, then replaces the old node, which may be down. If the
command is interrupted, run it again to resume.")]
pub struct ReplaceCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// Id of the node to remove.
    #[arg(long)]
    old: u64,
    /// Id of the node to add.
    #[arg(long)]
    new: u64,
}

pub async fn run(command: ReplaceCommand) -> anyhow::Result<()> {
    let ReplaceCommand { node, old, new } = command;
    if old == new {
        bail!(
            "--old {old} and --new {new}: expected different ids; a node whose disk was wiped must rejoin with a new id"
        );
    }
    let mut steps = Steps::new(node.client()?);
    let status = steps.status().await?;
    if !is_member(&status, old) {
        let hint = if is_member(&status, new) { format!(", but node {new} is") } else { String::new() };
        bail!("node {old} is not a member of the cluster{hint}; see: duolog cluster status");
    }
    steps.join(new).await?;
    steps.retire(old).await?;
    steps.change(Some(new), Some(old)).await?;
    steps.say(&format!("done: node {new} replaced node {old}"))
}
