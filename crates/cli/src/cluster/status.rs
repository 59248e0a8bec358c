//! `duolog cluster status`.

use clap::Args;
use duolog_admin_api::{BrokerGroup, Cluster, DiskState, Node, Replica};

use super::CommonArgs;
use super::health::{after_elections, is_electing};
use crate::terminal::output::{Out, Table, list, or_dash, or_unknown, size, word};

const LIVE_NOTE: &str = "LIVE is from the cleaner's last pass, and omits newer records.";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster status
  duolog cluster status --replicas
  duolog cluster status -b 10.0.0.1:8090 --output json

While a broker group has a reachable majority but no leader, the command waits up to 5 s for the election.")]
pub struct StatusCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// Show the log indexes and sizes of every replica. JSON always includes them.
    #[arg(long)]
    replicas: bool,
}

pub async fn run(command: StatusCommand) -> anyhow::Result<()> {
    let cluster = after_elections(&command.common).await?;
    let mut out = Out::default();
    if command.common.output.is_json() {
        return out.json(&cluster);
    }
    let id = cluster.id.as_deref().unwrap_or("not initialized yet");
    let health = word(cluster.health.status);
    out.line(&format!("cluster {} ({id}) is {health}, as seen by node {}", cluster.name, cluster.node_id))?;
    cluster.health.problems.iter().try_for_each(|problem| out.line(&format!("  {}", problem.message)))?;
    if cluster.broker_groups.iter().any(is_electing) {
        out.line("  an election is in progress: run the command again")?;
    }
    let groups = if command.replicas { replica_table(&cluster) } else { group_table(&cluster) };
    out.text(&format!("\n{}{LIVE_NOTE}\n\n{groups}", node_table(&cluster)))
}

fn node_table(cluster: &Cluster) -> Table {
    let mut table = Table::new(&[">NODE", "HTTP ADDRESS", "STATE", "LEADS", ">LAG", ">LIVE", ">DISK FREE", "VERSION"]);
    for node in &cluster.nodes {
        let all = cluster.broker_groups.iter().flat_map(|group| &group.replicas);
        let replicas: Vec<&Replica> = all.filter(|replica| replica.node_id == node.id).collect();
        let total = |of: fn(&Replica) -> Option<u64>| replicas.iter().copied().map(of).sum::<Option<u64>>();
        table.row(vec![
            node.id.to_string(),
            or_dash(node.http_address.as_ref()),
            state(cluster, node, &replicas),
            list(&node.leads),
            or_unknown(total(|replica| replica.lag_entries)),
            or_unknown(total(|replica| replica.live_bytes).map(size)),
            or_unknown(node.disk.map(|disk| size(disk.free_bytes))),
            or_unknown(node.version.as_ref()),
        ]);
    }
    table
}

fn state(cluster: &Cluster, node: &Node, replicas: &[&Replica]) -> String {
    // In the system group, a learner is a permanent role.
    let mut of_data = cluster.broker_groups.iter().filter(|group| group.id != 0).flat_map(|group| &group.replicas);
    let disk = node.disk.map(|disk| disk.state);
    let marks = [
        (node.reachable, "up"),
        (!node.reachable, "unreachable"),
        (of_data.any(|replica| replica.node_id == node.id && !replica.voter), "receiving"),
        (node.leaving, "leaving"),
        (
            node.reachable && replicas.iter().any(|replica| replica.voter && replica.in_sync == Some(false)),
            "not in sync",
        ),
        (node.unfit.as_ref().is_some_and(|reasons| !reasons.is_empty()), "unfit"),
        (node.guarded == Some(true), "guarded"),
        (node.drained == Some(true), "drained"),
        (disk == Some(DiskState::NearlyFull), "disk nearly full"),
        (disk == Some(DiskState::Full), "disk full"),
    ];
    marks.iter().filter(|(applies, _)| *applies).map(|(_, mark)| *mark).collect::<Vec<_>>().join(", ")
}

fn group_table(cluster: &Cluster) -> Table {
    let mut table = Table::new(&[">BROKER GROUP", "STATE", ">LEADER", ">TERM", ">PARTITIONS", "VOTERS", "IN SYNC"]);
    for group in &cluster.broker_groups {
        let voters = || group.replicas.iter().filter(|replica| replica.voter);
        table.row(vec![
            group.id.to_string(),
            word(group.status),
            or_dash(group.leader),
            group.term.to_string(),
            group.partitions.to_string(),
            list(voters().map(|replica| replica.node_id)),
            list(voters().filter(|replica| replica.in_sync == Some(true)).map(|replica| replica.node_id)),
        ]);
    }
    table
}

fn replica_table(cluster: &Cluster) -> Table {
    let mut table =
        Table::new(&[">BROKER GROUP", ">NODE", "ROLE", ">LAST", ">FLUSHED", ">APPLIED", ">LIVE", ">RECLAIMABLE"]);
    for group in &cluster.broker_groups {
        for replica in &group.replicas {
            let index = |index: Option<u64>| or_unknown(replica.reachable.then(|| or_dash(index)));
            table.row(vec![
                group.id.to_string(),
                replica.node_id.to_string(),
                role(group, replica),
                index(replica.last_index),
                index(replica.flushed_index),
                index(replica.applied_index),
                or_unknown(replica.live_bytes.map(size)),
                or_unknown(replica.reclaimable_bytes.map(size)),
            ]);
        }
    }
    table
}

fn role(group: &BrokerGroup, replica: &Replica) -> String {
    let role = match (replica.reachable, group.leader == Some(replica.node_id), replica.voter) {
        (false, ..) => "unreachable",
        (_, true, _) => "leader",
        (_, _, true) => "follower",
        (_, _, false) => "learner",
    };
    format!("{role}{}", if replica.guarded == Some(true) { ", guarded" } else { "" })
}
