//! `duolog topic create`.

use clap::Args;
use duolog_admin_api::units::config_value;
use duolog_admin_api::{Configs, CreateTopic, CreatedTopic, ErrorCode, Topic, TopicDetails};
use duolog_types::TopicConfig;
use serde_json::json;

use super::{MODES, path};
use crate::connection::{Api, ConnectionArgs};
use crate::terminal::arguments::{OutputArgs, TopicArgs, pairs};
use crate::terminal::output::{count, warn};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog topic create payments
  duolog topic create payments -p 12 --durability sync/async
  duolog topic create orders --config retention.ms=1d --config flush.ms=20 --if-not-exists")]
pub struct CreateCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    topic: TopicArgs,
    /// Number of partitions. Default: the cluster's default.
    #[arg(short, long, allow_negative_numbers = true)]
    partitions: Option<i32>,
    /// Any number up to that of the nodes is accepted. Partitions always have the cluster's replication factor.
    #[arg(short, long, visible_alias = "replicas", value_name = "N", allow_negative_numbers = true)]
    replication_factor: Option<i16>,
    /// Replication and flush mode: when records are acknowledged, and which failures they survive. Default: sync/sync.
    #[arg(long, value_parser = MODES, value_name = "REPLICATION/FLUSH")]
    durability: Option<String>,
    /// A topic config as KEY=VALUE; may be repeated. docs/reference/config.md lists all keys.
    #[arg(short, long = "config", value_name = "KEY=VALUE", num_args = 1)]
    configs: Vec<String>,
    /// Succeed if the topic already exists. It is not changed, and a warning names each setting that differs.
    #[arg(long)]
    if_not_exists: bool,
}

pub async fn run(command: CreateCommand) -> anyhow::Result<()> {
    let name = command.topic.name();
    let request = CreateTopic {
        name: name.to_owned(),
        // As in Kafka, -1 selects the default.
        partitions: command.partitions.filter(|partitions| *partitions != -1),
        replication_factor: command.replication_factor.filter(|factor| *factor != -1),
        durability: command.durability,
        configs: pairs("--config", &command.configs)?.into_iter().collect(),
    };
    let api = command.connection.api().await?;
    let mut differences = Vec::new();
    let (partitions, created, line) = match api.post("/topics", &request).await {
        Ok(CreatedTopic { partitions, durability, .. }) => {
            let shown = count(partitions.into(), "partition");
            (partitions, true, format!("created topic {name} with {shown} and durability {durability}"))
        }
        Err(error) if command.if_not_exists && error.code == ErrorCode::AlreadyExists => {
            let existing: TopicDetails = api.get(&format!("{}?limit=1", path(name))).await?;
            differences = differences_from(&api, &existing.topic, &request).await?;
            warn(
                &differences
                    .iter()
                    .map(|line| format!("topic {name} is left as it is, with {line}"))
                    .collect::<Vec<_>>(),
            );
            (existing.topic.partitions, false, format!("topic {name} already exists"))
        }
        Err(error) => return Err(error.into()),
    };
    command
        .output
        .print(&json!({"topic": name, "partitions": partitions, "created": created, "differences": differences}), &line)
}

/// The requested settings that the existing topic does not have.
async fn differences_from(api: &Api, topic: &Topic, request: &CreateTopic) -> anyhow::Result<Vec<String>> {
    let mut differences = Vec::new();
    let mut compare = |setting: &str, found: &str, requested: &str| {
        if found != requested {
            differences.push(format!("{setting}: {found}, requested {requested}"));
        }
    };
    if let Some(partitions) = request.partitions {
        compare("partitions", &topic.partitions.to_string(), &partitions.to_string());
    }
    if let Some(durability) = &request.durability {
        compare("durability", &topic.durability, durability);
    }
    if !request.configs.is_empty() {
        let values = request.configs.iter().map(|(key, value)| Ok((key, config_value(key, value)?)));
        let requested = TopicConfig::new(values.collect::<anyhow::Result<Vec<_>>>()?)?;
        let configs = match api.get(&format!("{}/configs", path(&topic.name))).await {
            Ok(Configs { configs }) => configs,
            Err(error) if error.code == ErrorCode::Forbidden => {
                warn(&[format!("the configs were not compared: {error}")]);
                Vec::new()
            }
            Err(error) => return Err(error.into()),
        };
        for (key, value) in requested.explicit() {
            if let Some(config) = configs.iter().find(|config| config.name == key) {
                compare(key, &config.value, value);
            }
        }
    }
    Ok(differences)
}
