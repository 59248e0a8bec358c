//! `duolog cluster split`.

use clap::Args;
use duolog_admin_api::{Balance, Error, ErrorCode, SplitBrokerGroup, SplitPlan};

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
    let api = common.connection.api().await?;
    let path = format!("/broker-groups/{id}/split");
    let print = |plan: SplitPlan, result: &str| common.output.print(&plan, &format!("{}{result}", halves(plan)));
    if dry_run || !yes {
        let plan: SplitPlan = api.post(&path, &SplitBrokerGroup { dry_run: true }).await?;
        if dry_run {
            return print(plan, "nothing was changed");
        }
        confirm(&format!("{}a split cannot be undone", halves(plan)), "split")?;
    }
    let request = SplitBrokerGroup { dry_run: false };
    let plan: SplitPlan = send_in_turn(wait.no_wait, || api.post(&path, &request)).await?;
    if wait.no_wait {
        return print(plan, &format!("broker group {id} is splitting"));
    }
    wait.stall.wait(&api, |now: &Balance| now.split.is_none_or(|split| split.child != plan.child)).await?;
    print(plan, &format!("done: broker group {id} has split into {id} and {}", plan.child))
}

/// Repeats a request while it waits for its turn. The node holds each one for seconds, and a pause would end its precedence.
async fn send_in_turn<T, F>(no_wait: bool, mut send: impl FnMut() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match send().await {
            Err(error) if !no_wait && error.code == ErrorCode::Busy => {
                crate::note!("the split waits for a backup, a garbage collection or a slow node\n");
            }
            result => return result,
        }
    }
}

fn halves(plan: SplitPlan) -> Table {
    let mut table = Table::new(&[">BROKER GROUP", ">PARTITIONS", ">SIZE", ">WRITES"]);
    for (group, half) in [(plan.parent, plan.kept), (plan.child, plan.moved)] {
        let rate = format!("{}/s", size(half.bytes_per_second));
        table.row(vec![group.to_string(), half.partitions.to_string(), size(half.bytes), rate]);
    }
    table
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_a_split_that_awaits_its_turn_is_repeated() {
        for (no_wait, code, begins) in
            [(false, ErrorCode::Busy, true), (true, ErrorCode::Busy, false), (false, ErrorCode::Conflict, false)]
        {
            let error = Error { code, message: String::new() };
            let mut responses = [Err(error.clone()), Err(error), Ok(())].into_iter();
            let result = send_in_turn(no_wait, || std::future::ready(responses.next().unwrap())).now_or_never();
            assert_eq!(result.unwrap().is_ok(), begins, "{code:?}");
        }
    }
}
