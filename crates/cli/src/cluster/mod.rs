//! `duolog cluster`: status, health, membership, balancing, upgrades, cleaning and recovery.

mod add_node;
mod alter;
mod balancer;
mod can_stop;
mod clean;
mod clients;
pub(crate) mod debug;
mod drain;
mod events;
mod expiry;
mod health;
mod moves;
mod node_settings;
mod producers;
mod recover;
mod remove_node;
mod split;
mod status;
mod upgrade;
pub(crate) mod verify;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use duolog_admin_api::{Cluster, Node, Outcome};

use crate::connection::{Api, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::run;

/// Manages the cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows the nodes and the broker groups: who leads, who lags, and the disk use.
    #[command(visible_alias = "info")]
    Status(status::StatusCommand),
    /// Checks cluster health. Exit code 0: healthy, 1: degraded, 2: unavailable.
    Health(health::HealthCommand),
    /// Shows what happened: starts, crashes, elections, moves, splits and config changes.
    Events(events::EventsCommand),
    /// Lists the heaviest clients, and the memory pools of each node.
    Clients(clients::ClientsCommand),
    /// Lists the connected RocketMQ producers.
    Producers(producers::ProducersCommand),
    /// Shows a node's effective config, without secrets.
    Config(node_settings::ConfigCommand),
    /// Shows the log levels of the nodes, or changes them for a limited period.
    LogLevel(node_settings::LogLevelCommand),
    /// Checks whether a node can stop now without an outage. Exit code 0: yes, 1: no.
    CanStop(can_stop::CanStopCommand),
    /// Admits a node that waits to join, and waits until replicas have moved to it.
    AddNode(add_node::AddNodeCommand),
    /// Moves the replicas of a node away, and removes it permanently. It may be running or not.
    RemoveNode(remove_node::RemoveNodeCommand),
    /// Transfers all leaderships away from a node and keeps them away, for maintenance.
    Drain(drain::DrainCommand),
    /// Shows and steers the moves of replicas between nodes.
    #[command(subcommand)]
    Balancer(balancer::BalancerCommand),
    /// Gives half of a broker group's partitions to a new group.
    Split(split::SplitCommand),
    /// Shows, pauses and resumes the expiry of records and offsets. A restore pauses it.
    #[command(subcommand)]
    Expiry(expiry::ExpiryCommand),
    /// Adds broker groups, or changes the replication factor.
    Alter(alter::AlterCommand),
    /// Shows the feature levels, or raises the level once every node runs a new version.
    Upgrade(upgrade::UpgradeCommand),
    /// Frees all reclaimable disk space now, and sorts the retained records by partition.
    Clean(clean::CleanCommand),
    /// Recovers from permanently lost nodes: rebuilds the broker groups without a quorum, or releases a power-loss guard.
    Recover(recover::RecoverCommand),
}

impl ClusterCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The command failed. The error names the cause and the remedy.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Status(command) => run::block_on(status::run(command))?,
            Self::Health(command) => return run::block_on(health::run(command)),
            Self::Events(command) => run::block_on(events::run(command))?,
            Self::Clients(command) => run::block_on(clients::run(command))?,
            Self::Producers(command) => run::block_on(producers::run(command))?,
            Self::Config(command) => run::block_on(node_settings::config(command))?,
            Self::LogLevel(command) => run::block_on(node_settings::log_level(command))?,
            Self::CanStop(command) => return run::block_on(can_stop::run(command)),
            Self::AddNode(command) => run::block_on(add_node::run(command))?,
            Self::RemoveNode(command) => run::block_on(remove_node::run(command))?,
            Self::Drain(command) => run::block_on(drain::run(command))?,
            Self::Balancer(command) => run::block_on(balancer::run(command))?,
            Self::Split(command) => run::block_on(split::run(command))?,
            Self::Expiry(command) => run::block_on(expiry::run(command))?,
            Self::Alter(command) => run::block_on(alter::run(command))?,
            Self::Upgrade(command) => run::block_on(upgrade::run(command))?,
            Self::Clean(command) => run::block_on(clean::run(command))?,
            Self::Recover(command) => run::block_on(recover::run(command))?,
        }
        Ok(Exit::Success)
    }
}

#[derive(Debug, Args)]
pub struct PlainCommand {
    #[command(flatten)]
    common: CommonArgs,
}

/// The options of every subcommand.
#[derive(Debug, Args)]
struct CommonArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl CommonArgs {
    async fn connect(&self) -> anyhow::Result<(Api, Cluster)> {
        let api = self.connection.api().await?;
        let cluster = api.get("/cluster").await?;
        Ok((api, cluster))
    }

    /// A client for idempotent changes. It repeats a request whose outcome is unknown.
    async fn repeating_api(&self) -> anyhow::Result<Api> {
        let api = self.connection.api().await?;
        Ok(api.with(api.limit(), Retry::Always))
    }

    fn print(&self, outcome: &Outcome) -> anyhow::Result<()> {
        self.output.print(outcome, &outcome.lines.join("\n"))
    }
}

fn ensure_joined(cluster: &Cluster) -> anyhow::Result<()> {
    ensure!(!cluster.nodes.is_empty(), "node {} has not joined a cluster yet: name a member with -b", cluster.node_id);
    Ok(())
}

fn member(cluster: &Cluster, id: u64) -> anyhow::Result<&Node> {
    ensure_joined(cluster)?;
    let node = cluster.nodes.iter().find(|node| node.id == id);
    node.with_context(|| format!("node {id} is not a member of the cluster; see: duolog cluster status"))
}
