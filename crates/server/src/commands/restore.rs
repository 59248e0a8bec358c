//! `duolog restore`: creates a new cluster from a backup.

use std::path::PathBuf;

use clap::Args;
use duolog_cli::{Exit, OutputArgs};
use duolog_replication::RestoreOptions;
use serde_json::json;

use crate::config::Loaded;
use crate::node;

#[derive(Args)]
#[command(after_help = "Examples:
  duolog restore --from /backups/2026-11-27 --to /var/lib/duolog-restored --config node.toml

Creates one data directory, DIR/node-ID, for each node in the config. Reads cluster_name, replication_factor and [[nodes]] from the config.
The number of nodes may differ from that of the old cluster. The broker groups are those of the backup.
Copy each directory to its machine as data_dir, then start all nodes. The restored cluster has a new cluster id and does not contact
the old nodes. It contains all data up to the backup.")]
pub struct RestoreCommand {
    /// Backup directory written by `duolog cluster backup`.
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Parent of the new data directories; must be new or empty.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Config file of any node of the new cluster.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl RestoreCommand {
    pub fn run(self) -> anyhow::Result<Exit> {
        let config = Loaded::read(self.config.as_deref())?.config;
        let options = RestoreOptions {
            cluster_name: config.cluster_name.clone(),
            nodes: node::node_addresses(&config),
            replication_factor: config.replication_factor,
            log: node::log_options(&config),
            open_state: duolog_broker::open_state_offline,
        };
        let mut lines = duolog_replication::restore(&self.from, &self.to, &options)?;
        lines.push("done: copy each directory to its node's data_dir, then start all nodes".to_owned());
        self.output.print(&json!({"directory": self.to, "lines": lines}), &lines.join("\n"))?;
        Ok(Exit::Success)
    }
}
