//! `duolog topic defaults`.

use clap::Args;
use duolog_admin_api::{ConfigSource, Configs};
use duolog_types::broker_config_name;
use serde_json::json;

use super::MODES;
use crate::config_changes::ConfigChangeArgs;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_dash};

#[derive(Debug, Args)]
#[command(
    after_help = "A default applies at once to every topic that does not set the config itself. A KEY is a topic config
or Kafka's broker config for it.

Examples:
  duolog topic defaults
  duolog topic defaults --durability sync/async --config retention.ms=1d
  duolog topic defaults --delete-config retention.ms"
)]
pub struct DefaultsCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Default replication and flush mode.
    #[arg(long, value_parser = MODES, value_name = "REPLICATION/FLUSH")]
    durability: Option<String>,
    #[command(flatten)]
    configs: ConfigChangeArgs,
}

pub async fn run(command: DefaultsCommand) -> anyhow::Result<()> {
    let (request, changes) = command.configs.request(command.durability)?;
    let api = command.connection.api().await?;
    let Configs { configs: mut defaults } = match changes.is_empty() {
        true => api.get("/topic-defaults").await?,
        false => {
            command.configs.confirm(&api, "/topic-defaults", &request).await?;
            api.patch("/topic-defaults", &request).await?
        }
    };
    defaults.retain(|config| config.source == ConfigSource::Cluster);
    let mut out = Out::default();
    if command.output.is_json() {
        let json = defaults.iter().map(|config| {
            json!({"name": config.name, "value": config.value, "broker_config": broker_config_name(&config.name)})
        });
        return out.json(&json.collect::<Vec<_>>());
    }
    if defaults.is_empty() {
        return out.line("no cluster defaults are set; topics use the built-in defaults");
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "BROKER CONFIG"]);
    for config in defaults {
        let broker_config = or_dash(broker_config_name(&config.name));
        table.row(vec![config.name, config.value, broker_config]);
    }
    out.table(&table)
}
