//! `duolog cluster remove-node`.

use anyhow::{Context, ensure};
use clap::Args;
use duolog_admin_api::{Balance, RemoveNode};

use super::CommonArgs;
use super::moves::{self, WaitArgs};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster remove-node --id 3 --dry-run     # lists the moves and their bytes
  duolog cluster remove-node --id 3
  duolog cluster remove-node --id 3 --cancel      # while its replicas are still moving

The node may be running or down. Its replicas move to the other nodes first, and then its process exits. Interrupting the
command does not stop the removal. Nothing is changed if the other nodes cannot hold the data or satisfy the racks.")]
pub struct RemoveNodeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to remove.
    #[arg(long)]
    id: u64,
    /// Proceed even if fewer nodes remain than the replication factor, or replicas would share a rack.
    #[arg(long)]
    force: bool,
    /// List the moves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Keep a node whose removal has not ended.
    #[arg(long, conflicts_with_all = ["force", "dry_run"])]
    cancel: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(command: RemoveNodeCommand) -> anyhow::Result<()> {
    let RemoveNodeCommand { common, id, force, dry_run, cancel, yes, wait } = command;
    let api = common.repeating_api().await?;
    let output = common.output;
    let path = format!("/nodes/{id}/removal");
    if cancel {
        api.delete(&path).await?;
        return moves::print(output, &api.get("/balancer").await?, &format!("node {id} stays in the cluster"));
    }
    if dry_run || !yes {
        let plan: Balance = api.post(&path, &RemoveNode { force, dry_run: true }).await?;
        if dry_run {
            return moves::print_dry_run(output, &plan);
        }
        let prompt = format!("{}this permanently removes node {id}. {}", moves::preview(&plan), tolerance(&plan));
        confirm(&prompt, "remove")?;
    }
    let balance: Balance = api.post(&path, &RemoveNode { force, dry_run: false }).await?;
    if wait.no_wait {
        return moves::print(output, &balance, &format!("node {id} is removed when its replicas have moved"));
    }
    let balance = wait.stall.wait(&api, |balance| balance.node(id).is_none_or(|node| !node.leaving)).await;
    let balance = balance.with_context(|| format!("node {id} is still leaving (`--cancel` keeps it)"))?;
    ensure!(balance.node(id).is_none(), "node {id} is still a member: its removal was cancelled, or it joined again");
    moves::print(output, &balance, &format!("done: node {id} was removed. {}", tolerance(&balance)))
}

/// The fault tolerance once the leaving nodes have left.
fn tolerance(balance: &Balance) -> String {
    let voters = balance.nodes.iter().filter(|node| !node.leaving).count().min(balance.replication_factor as usize);
    if voters < 2 {
        return "One voter per broker group: no failure is tolerated".to_owned();
    }
    let quorum = voters / 2 + 1;
    format!("{voters} voters per broker group: a quorum is {quorum}, so {} may fail at a time", voters - quorum)
}
