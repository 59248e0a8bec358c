//! `duolog cluster remove-node`.

use anyhow::bail;
use clap::Args;

use super::steps::{Steps, fewest_voters, worth};
use super::{CommonArgs, member};
use crate::terminal::run::confirm;

/// Fewer voters tolerate no node failure.
const VOTERS_MIN: usize = 3;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster remove-node --id 3

The node may be running or down. Its leaderships are transferred first, and its process exits. Its id is never reused: a machine
that rejoins needs a new id and an empty data_dir (duolog cluster add-node).")]
pub struct RemoveNodeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to remove.
    #[arg(long)]
    id: u64,
    /// Proceed even if fewer than three voters remain, so that one more failure stops the cluster.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub async fn run(command: RemoveNodeCommand) -> anyhow::Result<()> {
    let RemoveNodeCommand { common, id, force, yes } = command;
    let (mut steps, cluster) = Steps::begin(&common, Some(id)).await?;
    member(&cluster, id)?;
    let remain = fewest_voters(&cluster, id);
    if remain == 0 {
        bail!("cannot remove node {id}: it is the only voter");
    }
    if remain < VOTERS_MIN && !force {
        bail!(
            "too few voters would remain ({}). Add a node first (duolog cluster add-node, or replace), or use --force",
            worth(remain)
        );
    }
    if !yes {
        confirm(
            &format!("this permanently removes node {id}; its id cannot be used again. {}", worth(remain)),
            "remove",
        )?;
    }
    steps.retire(id).await?;
    steps.change(None, Some(id)).await?;
    steps.end(&format!("done: node {id} was removed. {}", worth(remain)))
}
