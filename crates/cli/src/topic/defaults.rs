//! `duolog topic defaults`.

use clap::Args;
use duolog_types::{broker_config_name, topic_config_name};
use serde_json::json;

use super::{Mode, with_durability};
use crate::arguments::{ConnectionArgs, OutputArgs, pairs};
use crate::client::{ConfigChange, Resource};
use crate::output::{Out, OutputFormat, Table, or_dash};

#[derive(Debug, Args)]
#[command(after_help = "A default applies at once to every topic that does not set the config itself.

Examples:
  duolog topic defaults
  duolog topic defaults --durability sync/async --config retention.ms=86400000
  duolog topic defaults --delete-config retention.ms")]
pub struct DefaultsCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Default replication and flush mode.
    #[arg(long, value_enum, value_name = "REPLICATION/FLUSH")]
    durability: Option<Mode>,
    /// A default to set, as KEY=VALUE; may be repeated. KEY is a topic config or Kafka's broker config for it.
    #[arg(long = "config", value_name = "KEY=VALUE", num_args = 1)]
    configs: Vec<String>,
    /// A default to reset to the built-in value; may be repeated.
    #[arg(long = "delete-config", value_name = "KEY", num_args = 1)]
    delete_configs: Vec<String>,
}

pub async fn run(command: DefaultsCommand) -> anyhow::Result<()> {
    let name = |key: &str| broker_config_name(key).unwrap_or(key).to_owned();
    let configs = with_durability(pairs("--config", &command.configs)?, command.durability)?;
    let set = configs.into_iter().map(|(key, value)| ConfigChange::Set(name(&key), value));
    let delete = command.delete_configs.iter().map(|key| ConfigChange::Delete(name(key)));
    let changes: Vec<ConfigChange> = set.chain(delete).collect();
    let client = command.connection.client()?;
    if !changes.is_empty() {
        client.alter_configs(Resource::Cluster, "", &changes).await?;
    }
    let defaults = client.topic_defaults().await?;
    let mut out = Out::default();
    if command.output.output == OutputFormat::Json {
        let json = defaults.iter().map(|config| {
            json!({"name": topic_config_name(&config.name), "value": config.value, "broker_config": config.name})
        });
        return out.json(&json.collect::<Vec<_>>());
    }
    if defaults.is_empty() {
        return out.line("no cluster defaults are set; topics use the built-in defaults");
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "BROKER CONFIG"]);
    for config in defaults {
        table.row(vec![or_dash(topic_config_name(&config.name)), config.value, config.name]);
    }
    out.table(&table)
}
