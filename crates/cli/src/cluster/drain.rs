//! `duolog cluster drain`.

use clap::Args;
use duolog_admin_api::Drain;

use super::steps::STEP_LIMIT;
use super::{CommonArgs, member};
use crate::connection::Retry;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster drain --id 2            # before maintenance: clients move without waiting for an election
  duolog cluster drain --id 2 --undo     # afterwards

A drained node still replicates, votes and accepts requests. It becomes leader only if no other node can. It stays
drained across restarts. The command fails unless the node can stop now: see `duolog cluster can-stop`.")]
pub struct DrainCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to drain.
    #[arg(long)]
    id: u64,
    /// Undo the drain, so that the node becomes leader again where it is preferred.
    #[arg(long)]
    undo: bool,
    /// Drain the node even if it cannot stop now.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
}

pub async fn run(command: DrainCommand) -> anyhow::Result<()> {
    let DrainCommand { common, id, undo, force } = command;
    let (api, cluster) = common.connect().await?;
    member(&cluster, id)?;
    let api = api.with(api.limit().max(STEP_LIMIT), Retry::Never);
    common.print(&api.post(&format!("/nodes/{id}/drain"), &Drain { drained: !undo, force }).await?)
}
