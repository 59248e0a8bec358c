//! `duolog cluster add-node`.

use clap::Args;
use duolog_admin_api::{Balance, Outcome};

use super::moves::{self, WaitArgs};
use super::{CommonArgs, ensure_joined};
use crate::connection::Retry;
use crate::terminal::output::count;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog start --config new-node.toml &      # node_id = 3, an empty data_dir, and a member's address in `join`
  duolog cluster add-node --id 3

The balancer moves replicas to the node while the cluster serves clients. Interrupting the command does not stop that.
With node certificates, or on loopback, a node joins by itself. The command then only waits for the moves.")]
pub struct AddNodeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the new node. The node must be running.
    #[arg(long)]
    id: u64,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(AddNodeCommand { common, id, wait }: AddNodeCommand) -> anyhow::Result<()> {
    let (api, cluster) = common.connect().await?;
    ensure_joined(&cluster)?;
    let api = api.with(api.limit(), Retry::Always);
    let Outcome { lines } = api.post(&format!("/nodes/{id}/admission"), &()).await?;
    if wait.no_wait {
        return moves::print(common.output, &api.get("/balancer").await?, &lines.join("\n"));
    }
    crate::note!("{}\n", lines.join("\n"));
    // The balancer plans no move to a node before that has responded.
    let responds = |balance: &Balance| {
        balance.node(id).is_some_and(|node| node.silent_ms.is_none() && node.stored_bytes.is_some())
    };
    let balance = wait.stall.wait(&api, |balance| responds(balance) && balance.is_at_rest()).await?;
    let groups = count(balance.node(id).map_or(0, |node| node.broker_groups.len() as u64), "data group");
    moves::print(common.output, &balance, &format!("done: node {id} is a member, and stores {groups}"))
}
