//! `duolog cluster alter`.

use clap::{ArgGroup, Args};
use duolog_admin_api::{AlterCluster, Balance};

use super::CommonArgs;
use super::moves::{self, WaitArgs};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("change").required(true),
    after_help = "Examples:
  duolog cluster alter --broker-groups 13                # the system group and 12 data groups
  duolog cluster alter --replication-factor 5 --dry-run

An added broker group is empty and receives new partitions. Existing partitions stay in their groups, and a group cannot be
removed. Classic RocketMQ clients need three more ports per group on every node. `duolog cluster split` divides
existing partitions, and needs no port."
)]
pub struct AlterCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The new number of broker groups, the system group included.
    #[arg(long, value_name = "TOTAL", group = "change")]
    broker_groups: Option<u32>,
    /// The voters of every broker group: 3 or 5.
    #[arg(long, value_name = "FACTOR", group = "change")]
    replication_factor: Option<u32>,
    /// List the moves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(command: AlterCommand) -> anyhow::Result<()> {
    let AlterCommand { common, broker_groups, replication_factor, dry_run, yes, wait } = command;
    let api = common.repeating_api().await?;
    let output = common.output;
    let request = |dry_run| AlterCluster { broker_groups, replication_factor, dry_run };
    if dry_run || !yes {
        let plan: Balance = api.patch("/cluster", &request(true)).await?;
        if dry_run {
            return moves::print_dry_run(output, &plan);
        }
        let warning = if broker_groups.is_some() { "; a broker group cannot be removed" } else { "" };
        confirm(&format!("{}the cluster will have {}{warning}", moves::preview(&plan), shape(&plan)), "alter")?;
    }
    let balance: Balance = api.patch("/cluster", &request(false)).await?;
    if wait.no_wait {
        return moves::print(output, &balance, &format!("the cluster changes to {}", shape(&balance)));
    }
    let balance = wait.stall.wait(&api, Balance::is_at_rest).await?;
    moves::print(output, &balance, &format!("done: the cluster has {}", shape(&balance)))
}

fn shape(balance: &Balance) -> String {
    format!("{} broker groups and a replication factor of {}", balance.placements.len(), balance.replication_factor)
}
