//! `duolog cluster split`.

use clap::Args;
use duolog_admin_api::{Balance, SplitBrokerGroup, SplitPlan};

use super::CommonArgs;
use super::moves::WaitArgs;
use crate::terminal::output::{Table, size};
use crate::terminal::run::confirm;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster split --broker-group 2 --dry-run
  duolog cluster split --broker-group 2

The new group starts on the same nodes, and the balancer may then move it. Clients notice a leader change.
Groups never merge. In a cluster of more than three nodes, they also split by themselves.")]
pub struct SplitCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The broker group to split.
    #[arg(long, value_name = "ID")]
    broker_group: u32,
    /// Show the halves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(SplitCommand { common, broker_group: id, dry_run, yes, wait }: SplitCommand) -> anyhow::Result<()> {
    let (api, path) = (common.connection.api().await?, format!("/broker-groups/{id}/split"));
    let print = |plan: SplitPlan, result: &str| common.output.print(&plan, &format!("{}{result}", halves(plan)));
    if dry_run || !yes {
        let plan: SplitPlan = api.post(&path, &SplitBrokerGroup { dry_run: true }).await?;
        if dry_run {
            return print(plan, "nothing was changed");
        }
        confirm(&format!("{}a split cannot be undone", halves(plan)), "split")?;
    }
    let plan: SplitPlan = api.post(&path, &SplitBrokerGroup { dry_run: false }).await?;
    if wait.no_wait {
        return print(plan, &format!("broker group {id} is splitting"));
    }
    wait.stall.wait(&api, |now: &Balance| now.split.is_none_or(|split| split.child != plan.child)).await?;
    print(plan, &format!("done: broker group {id} has split into {id} and {}", plan.child))
}

fn halves(plan: SplitPlan) -> Table {
    let mut table = Table::new(&[">BROKER GROUP", ">PARTITIONS", ">SIZE", ">WRITES"]);
    for (group, half) in [(plan.parent, plan.kept), (plan.child, plan.moved)] {
        let rate = format!("{}/s", size(half.bytes_per_second));
        table.row(vec![group.to_string(), half.partitions.to_string(), size(half.bytes), rate]);
    }
    table
}
