//! `duolog cluster remove-node`.

use anyhow::bail;
use clap::Args;

use super::NodeArgs;
use super::steps::{Steps, fewest_voters, is_member, worth};

/// Fewer voters tolerate no node failure.
const VOTERS_MIN: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster remove-node --id 3

The node may be running or down. Its leaderships are transferred first, and its process exits. Its id is never reused: a machine
that rejoins needs a new id and an empty data_dir (duolog cluster add-node).")]
pub struct RemoveNodeCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// Id of the node to remove.
    #[arg(long)]
    id: u64,
    /// Proceed even if fewer than three voters remain, so that one more failure stops the cluster.
    #[arg(long)]
    force: bool,
}

pub async fn run(command: RemoveNodeCommand) -> anyhow::Result<()> {
    let RemoveNodeCommand { node, id, force } = command;
    let mut steps = Steps::new(node.client()?);
    let status = steps.status().await?;
    if !is_member(&status, id) {
        bail!("node {id} is not a member of the cluster; see: duolog cluster status");
    }
    let remain = fewest_voters(&status, Some(id));
    if remain == 0 {
        bail!("cannot remove node {id}: it is the only voter");
    }
    if remain < VOTERS_MIN && !force {
        bail!(
            "too few voters would remain ({}). Add a node first (duolog cluster add-node, or replace), or use --force",
            worth(remain)
        );
    }
    steps.retire(id).await?;
    steps.change(None, Some(id)).await?;
    let status = steps.status().await?;
    steps.say(&format!("done: node {id} was removed. {}", worth(fewest_voters(&status, None))))
}
