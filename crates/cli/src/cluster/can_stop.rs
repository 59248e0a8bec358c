//! `duolog cluster can-stop`: whether the cluster keeps serving without a node.

use std::time::{Duration, Instant};

use clap::Args;
use duolog_admin_api::{BrokerGroup, Cluster, StopCheck};

use super::CommonArgs;
use super::health::has_reachable_majority;
use crate::terminal::exit::Exit;
use crate::terminal::time::parse_duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A shorter outage may be the restart of other nodes, which then need this one.
const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster can-stop --id 2 && sudo systemctl restart duolog
  duolog cluster can-stop --id 2 --wait 10m      # in a rolling restart: waits for the previous node

A node can stop if every broker group keeps a quorum of other voters that are in sync and accept writes. The command
reserves nothing, so check and stop one node at a time.
The wait fails early if none of the node's broker groups has had a reachable majority for 10 s.")]
pub struct CanStopCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the node to stop.
    #[arg(long)]
    id: u64,
    /// Wait up to this long until the node can stop.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_duration)]
    wait: Duration,
}

pub async fn run(CanStopCommand { common, id, wait }: CanStopCommand) -> anyhow::Result<Exit> {
    let api = common.connection.api().await?;
    let path = format!("/nodes/{id}/can-stop");
    let started = Instant::now();
    let mut check: StopCheck = api.get(&path).await?;
    let mut reported = Vec::new();
    let mut last_majority_at = started;
    while !check.can_stop && started.elapsed() < wait {
        if is_part_of_a_majority(&api.get("/cluster").await?, id) {
            last_majority_at = Instant::now();
        } else if last_majority_at.elapsed() >= OUTAGE_WAIT_MAX {
            crate::note!("not waiting any longer: the broker groups of node {id} have no quorum\n");
            break;
        }
        if check.reasons != reported {
            crate::note!("waiting: {}\n", check.reasons.join("; "));
            reported = check.reasons;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        check = api.get(&path).await?;
    }
    let (verb, exit) = if check.can_stop { ("can", Exit::Success) } else { ("cannot", Exit::Degraded) };
    let lines = check.reasons.iter().chain(&check.warnings);
    let text = lines.fold(format!("node {id} {verb} stop now"), |text, line| format!("{text}\n  {line}"));
    common.output.print(&check, &text)?;
    Ok(exit)
}

fn is_part_of_a_majority(cluster: &Cluster, id: u64) -> bool {
    let has_node = |group: &&BrokerGroup| group.replicas.iter().any(|replica| replica.node_id == id);
    cluster.broker_groups.iter().filter(has_node).any(has_reachable_majority)
}
