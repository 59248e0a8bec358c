//! `duolog topic alter`.

use anyhow::ensure;
use clap::Args;
use serde_json::json;

use super::{Mode, with_durability};
use crate::arguments::{ConnectionArgs, OutputArgs, pairs};
use crate::client::{Client, ConfigChange, ConfigEntry, ConfigOrigin, Resource};
use crate::output::{Out, OutputFormat};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog topic alter payments --durability sync/sync
  duolog topic alter payments --config retention.ms=3600000 --delete-config flush.ms
  duolog topic alter payments --partitions 24")]
pub struct AlterCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Name of the topic.
    name: String,
    /// Replication and flush mode of future records; earlier records keep their guarantees. Deletes a conflicting
    /// min.insync.replicas or flush.messages.
    #[arg(long, value_enum, value_name = "REPLICATION/FLUSH")]
    durability: Option<Mode>,
    /// A topic config to set, as KEY=VALUE; may be repeated.
    #[arg(long = "config", value_name = "KEY=VALUE", num_args = 1)]
    configs: Vec<String>,
    /// A topic config to reset to its default; may be repeated.
    #[arg(long = "delete-config", value_name = "KEY", num_args = 1)]
    delete_configs: Vec<String>,
    /// The new number of partitions; it can only increase.
    #[arg(long)]
    partitions: Option<i32>,
}

pub async fn run(command: AlterCommand) -> anyhow::Result<()> {
    let configs = with_durability(pairs("--config", &command.configs)?, command.durability)?;
    let set = configs.into_iter().map(|(key, value)| ConfigChange::Set(key, value));
    let mut changes: Vec<ConfigChange> =
        set.chain(command.delete_configs.iter().cloned().map(ConfigChange::Delete)).collect();
    ensure!(
        !changes.is_empty() || command.partitions.is_some(),
        "nothing to change: expected --durability, --config, --delete-config or --partitions"
    );
    let client = command.connection.client()?;
    let name = &command.name;
    if let Some(mode) = command.durability {
        changes.extend(superseded(&client, name, mode, &changes).await?);
    }
    let mut done = Vec::new();
    if let Some(partitions) = command.partitions {
        add_partitions(&client, name, partitions).await?;
        done.push(format!("{partitions} partitions"));
    }
    if !changes.is_empty() {
        let so_far = if done.is_empty() { String::new() } else { format!("; the topic now has {}", done.join(", ")) };
        client.alter_configs(Resource::Topic, name, &changes).await.map_err(|error| {
            let outcome = if error.may_be_done() { "configs may have been changed" } else { "configs are unchanged" };
            anyhow::Error::from(error).context(format!("{outcome}{so_far}"))
        })?;
        done.extend(changes.iter().map(ToString::to_string));
    }
    let mut out = Out::default();
    match command.output.output {
        OutputFormat::Json => out.json(&json!({"topic": name, "changed": done})),
        OutputFormat::Table => out.line(&format!("changed topic {name}: {}", done.join(", "))),
    }
}

/// Returns deletions of the Kafka configs that `mode` replaces, except those that the command changes itself.
async fn superseded(
    client: &Client,
    name: &str,
    mode: Mode,
    changes: &[ConfigChange],
) -> anyhow::Result<Vec<ConfigChange>> {
    let configs = client.configs(Resource::Topic, &[name], None).await?.remove(name).unwrap_or_default();
    let is_changed =
        |name: &str| changes.iter().any(|(ConfigChange::Set(key, _) | ConfigChange::Delete(key))| key == name);
    let is_superseded = |config: &ConfigEntry| {
        let (is_one, [(_, replication), (_, flush)]) = (config.value == "1", mode.configs());
        match config.name.as_str() {
            "min.insync.replicas" => is_one != (replication == "async"),
            "flush.messages" => is_one != (flush == "sync"),
            _ => false,
        }
    };
    let explicit =
        configs.into_iter().filter(|config| config.origin == ConfigOrigin::Explicit && !is_changed(&config.name));
    Ok(explicit.filter(is_superseded).map(|config| ConfigChange::Delete(config.name)).collect())
}

async fn add_partitions(client: &Client, name: &str, partitions: i32) -> anyhow::Result<()> {
    let now = client.topic(name).await?.partitions.len();
    ensure!(
        usize::try_from(partitions).is_ok_and(|wanted| wanted > now),
        "--partitions {partitions}: topic {name:?} has {now} partitions, expected more; partitions cannot be removed"
    );
    Ok(client.create_partitions(name, partitions).await?)
}
