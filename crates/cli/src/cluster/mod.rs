//! `duolog cluster`: status, health, membership, cleaning and recovery, over the inter-node gRPC API.

mod add_node;
mod backup;
mod clean;
mod drain;
mod health;
mod recover;
mod remove_node;
mod replace;
mod status;
mod steps;

use anyhow::bail;
use clap::{Args, Subcommand};
use duolog_replication::admin::{self, AdminReply, AdminRequest, StatusReply};
use duolog_security::tls::Connector;

use crate::client::Address;
use crate::exit::Exit;
use crate::run;
use crate::security::TlsArgs;

/// Manages the cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Shows the leader, the replicas, the replication progress and the disk use of every broker group.
    Status(status::StatusCommand),
    /// Checks cluster health. Exit code 0: healthy, 1: degraded, 2: unavailable.
    Health(health::HealthCommand),
    /// Adds a node. Start it first, with a new id.
    AddNode(add_node::AddNodeCommand),
    /// Permanently removes a node, running or not.
    RemoveNode(remove_node::RemoveNodeCommand),
    /// Transfers all leaderships away from a node and keeps them away, for maintenance.
    Drain(drain::DrainCommand),
    /// Replaces a node whose disk was lost. Start the new node first, with a new id.
    Replace(replace::ReplaceCommand),
    /// Frees all reclaimable disk space now, and sorts the retained records by partition.
    Clean(clean::CleanCommand),
    /// Backs up the cluster to a directory on one node's machine.
    Backup(backup::BackupCommand),
    /// Releases the power-loss guard of a node that cannot catch up because the other nodes are permanently lost.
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
            Self::AddNode(command) => run::block_on(add_node::run(command))?,
            Self::RemoveNode(command) => run::block_on(remove_node::run(command))?,
            Self::Drain(command) => run::block_on(drain::run(command))?,
            Self::Replace(command) => run::block_on(replace::run(command))?,
            Self::Clean(command) => run::block_on(clean::run(command))?,
            Self::Backup(command) => run::block_on(backup::run(command))?,
            Self::Recover(command) => run::block_on(recover::run(command))?,
        }
        Ok(Exit::Success)
    }
}

/// The nodes to contact.
#[derive(Debug, Args)]
struct NodeArgs {
    /// Inter-node (gRPC) addresses of one or more nodes: HOST:PORT[,HOST:PORT…]. The first reachable node is used.
    #[arg(
        long = "node",
        value_name = "ADDRESSES",
        default_value = "127.0.0.1:7070",
        value_delimiter = ',',
        value_parser = node_address
    )]
    nodes: Vec<String>,
    #[command(flatten)]
    tls: TlsArgs,
}

impl NodeArgs {
    fn client(&self) -> anyhow::Result<AdminClient> {
        AdminClient::new(self.nodes.clone(), &self.tls)
    }
}

/// A client of the gRPC ports of one cluster.
#[derive(Clone)]
struct AdminClient {
    /// The addresses to start with.
    nodes: Vec<String>,
    tls: Option<Connector>,
}

/// Parses HOST:PORT. An invalid address is a usage error, so that `cluster health` does not report it as an outage.
fn node_address(text: &str) -> anyhow::Result<String> {
    Ok(text.trim().parse::<Address>()?.to_string())
}

/// The error for a response that does not match the request.
fn unexpected(node: &str) -> anyhow::Error {
    anyhow::anyhow!("unexpected response from {node}: its Duolog version differs from this command's")
}

impl AdminClient {
    fn new(nodes: Vec<String>, tls: &TlsArgs) -> anyhow::Result<Self> {
        Ok(Self { nodes, tls: tls.connector(true)? })
    }

    /// Returns any response. An error means that none arrived.
    async fn call(&self, node: &str, request: &AdminRequest) -> Result<AdminReply, String> {
        admin::call(node, self.tls.as_ref(), request).await
    }

    /// Like [`Self::call`], but a failure that the node reports is an error too.
    async fn send(&self, node: &str, request: &AdminRequest) -> anyhow::Result<AdminReply> {
        match self.call(node, request).await.map_err(anyhow::Error::msg)? {
            AdminReply::Failed { reason } => bail!("{node}: {reason}"),
            reply => Ok(reply),
        }
    }

    /// Returns the first reachable of `nodes`, and its view of the cluster.
    async fn first_reachable<'a>(&self, nodes: &'a [String]) -> anyhow::Result<(&'a str, StatusReply)> {
        let mut errors = Vec::new();
        for node in nodes {
            match self.call(node, &AdminRequest::Status).await {
                Ok(AdminReply::Status(status)) => return Ok((node.as_str(), status)),
                Ok(AdminReply::Failed { reason }) => bail!("{node}: {reason}"),
                Ok(_) => return Err(unexpected(node)),
                Err(error) => errors.push(error),
            }
        }
        let hint = match self.tls {
            None => "If the cluster uses TLS, set --tls-ca, --tls-cert and --tls-key",
            Some(_) => {
                "--tls-cert must be a node certificate, or belong to a user with the permission (`duolog acl create --cluster`)"
            }
        };
        bail!(
            "the request failed on every node: {}. --node must name gRPC ports (listen.grpc). {hint}",
            errors.join("; ")
        )
    }

    /// Returns the cluster status from the first reachable node.
    async fn status(&self) -> anyhow::Result<StatusReply> {
        Ok(self.first_reachable(&self.nodes).await?.1)
    }
}
