//! `duolog cluster add-node`.

use clap::Args;

use super::CommonArgs;
use super::steps::{Steps, fewest_voters, worth};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog start --config new-node.toml &      # node_id = 3, an empty data_dir, itself and the other nodes in [[nodes]]
  duolog cluster add-node --id 3

The node replicates every broker group while the cluster serves clients, and becomes a voter once it has caught up. If the
command is interrupted, run it again to resume.")]
pub struct AddNodeCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the new node. The node must be running, and the id must never have been used.
    #[arg(long)]
    id: u64,
}

pub async fn run(command: AddNodeCommand) -> anyhow::Result<()> {
    let AddNodeCommand { common, id } = command;
    let (mut steps, cluster) = Steps::begin(&common, None).await?;
    let votes_everywhere = cluster
        .broker_groups
        .iter()
        .all(|group| group.replicas.iter().any(|replica| replica.node_id == id && replica.voter));
    if !votes_everywhere {
        steps.join(id).await?;
    }
    // Always requested, because this completes an interrupted change.
    steps.change(Some(id), None).await?;
    let voters = fewest_voters(&cluster, id) + 1;
    steps.end(&format!("done: node {id} is a voter in every broker group. {}", worth(voters)))
}
