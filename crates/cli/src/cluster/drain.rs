//! `duolog cluster drain`.

use anyhow::Context;
use clap::Args;
use duolog_replication::admin::{AdminReply, AdminRequest};

use super::steps::address_of;
use super::{NodeArgs, unexpected};
use crate::output::Out;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster drain --id 2            # before maintenance: clients move without waiting for an election
  duolog cluster drain --id 2 --undo     # afterwards

A drained node still replicates, votes and accepts requests. It becomes leader only if no other node can. It stays
drained across restarts.")]
pub struct DrainCommand {
    #[command(flatten)]
    node: NodeArgs,
    /// Id of the node to drain.
    #[arg(long)]
    id: u64,
    /// Undo the drain, so that the node becomes leader again where it is preferred.
    #[arg(long)]
    undo: bool,
}

pub async fn run(command: DrainCommand) -> anyhow::Result<()> {
    let DrainCommand { node, id, undo } = command;
    let client = node.client()?;
    let status = client.status().await?;
    let address = address_of(&status, id)
        .with_context(|| format!("node {id} is not a member of the cluster; see: duolog cluster status"))?;
    let AdminReply::Done { lines } = client.send(&address, &AdminRequest::Drain { on: !undo }).await? else {
        return Err(unexpected(&address));
    };
    let mut out = Out::default();
    lines.iter().try_for_each(|line| out.line(line))
}
