//! `duolog cluster replace`.

use anyhow::bail;
use clap::Args;

use super::steps::Steps;
use super::{CommonArgs, member};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog start --config new-node.toml &      # node_id = 3, an empty data_dir, itself and the other nodes in [[nodes]]
  duolog cluster replace --old 2 --new 3

The new node replicates every broker group while the cluster serves clients, then replaces the old node, which may be down. If the
command is interrupted, run it again to resume.")]
pub struct ReplaceCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to remove.
    #[arg(long)]
    old: u64,
    /// Id of the node to add.
    #[arg(long)]
    new: u64,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: ReplaceCommand) -> anyhow::Result<()> {
    let ReplaceCommand { common, old, new, yes } = command;
    if old == new {
        bail!(
            "--old {old} and --new {new}: expected different ids; a node whose disk was wiped must rejoin with a new id"
        );
    }
    let (mut steps, cluster) = Steps::begin(&common, Some(old)).await?;
    if member(&cluster, old).is_err() {
        let hint = if member(&cluster, new).is_ok() { format!(", but node {new} is") } else { String::new() };
        bail!("node {old} is not a member of the cluster{hint}; see: duolog cluster status");
    }
    if !yes {
        confirm(
            &format!("this adds node {new} and permanently removes node {old}, whose id cannot be used again"),
            "replace",
        )?;
    }
    steps.join(new).await?;
    steps.retire(old).await?;
    steps.change(Some(new), Some(old)).await?;
    steps.end(&format!("done: node {new} replaced node {old}"))
}
