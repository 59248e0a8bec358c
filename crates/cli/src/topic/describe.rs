//! `duolog topic describe`.

use clap::Args;
use duolog_admin_api::{ConfigSource, Configs, ErrorCode, Partition, TopicDetails, TopicMirror};
use serde_json::json;

use super::path;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::{OutputArgs, TopicArgs};
use crate::terminal::output::{Out, Table, list, or_dash, or_unknown, size, warn, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog topic describe payments
  duolog topic describe payments --all-configs
  duolog topic describe payments --output json | jq '.partitions[].leader'")]
pub struct DescribeCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    topic: TopicArgs,
    /// Also show configs with default values. JSON always includes them.
    #[arg(long)]
    all_configs: bool,
}

pub async fn run(command: DescribeCommand) -> anyhow::Result<()> {
    let api = command.connection.api().await?;
    let path = path(command.topic.name());
    let TopicDetails { topic, partitions, mut warnings } = api.get(&path).await?;
    let configs = match api.get(&format!("{path}/configs")).await {
        Ok(Configs { configs }) => Some(configs),
        // The configs need a permission of their own.
        Err(error) if error.code == ErrorCode::Forbidden => {
            warnings.push(error.message);
            None
        }
        Err(error) => return Err(error.into()),
    };
    warn(&warnings);
    let mut out = Out::default();
    if command.output.is_json() {
        return out.json(&json!({"topic": topic, "partitions": partitions, "configs": configs}));
    }
    let retained = or_unknown(topic.retained_bytes.map(size));
    out.line(&format!("topic {}, durability {}, size {retained}\nid {}\n", topic.name, topic.durability, topic.id))?;
    if let Some(TopicMirror { link, promoting }) = &topic.mirror {
        let state = if *promoting { "its promotion has begun" } else { "it rejects producers until it is promoted" };
        out.line(&format!("mirror of link {link}: {state}; see `duolog link status {link}`\n"))?;
    }
    out.table(&partition_table(&partitions))?;
    if topic.tiered {
        out.line("")?;
        out.table(&tier_table(&partitions))?;
    }
    if topic.restricted {
        out.line("")?;
        out.table(&access_table(&partitions))?;
    }
    let Some(mut configs) = configs else { return Ok(()) };
    configs.retain(|config| command.all_configs || config.source != ConfigSource::Default);
    out.line("")?;
    if configs.is_empty() {
        return out.line("all configs have default values; --all-configs shows them");
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "SOURCE"]);
    for config in configs {
        table.row(vec![config.name, config.value, word(config.source)]);
    }
    out.table(&table)
}

fn tier_table(rows: &[Partition]) -> Table {
    let mut table = Table::new(&[">PARTITION", ">LOCAL START OFFSET", ">LOCAL SIZE", ">TIERED SIZE"]);
    for row in rows {
        table.row(vec![
            row.partition.to_string(),
            or_unknown(row.local_start_offset),
            or_unknown(row.local_bytes.map(size)),
            or_unknown(row.tiered_bytes.map(size)),
        ]);
    }
    table
}

fn access_table(rows: &[Partition]) -> Table {
    let mut table = Table::new(&[">PARTITION", ">BROKER GROUP", "KAFKA ACCESS", "ROCKETMQ ACCESS"]);
    for row in rows {
        table.row(vec![
            row.partition.to_string(),
            row.broker_group.to_string(),
            row.kafka_access.clone(),
            row.rocketmq_access.clone(),
        ]);
    }
    table
}

fn partition_table(rows: &[Partition]) -> Table {
    let mut table = Table::new(&[
        ">PARTITION",
        ">LEADER",
        ">EPOCH",
        "REPLICAS",
        "IN SYNC",
        ">START OFFSET",
        ">HIGH WATERMARK",
        ">SIZE",
    ]);
    for row in rows {
        table.row(vec![
            row.partition.to_string(),
            or_dash(row.leader),
            row.leader_epoch.to_string(),
            list(&row.replicas),
            list(&row.in_sync_replicas),
            or_unknown(row.log_start_offset),
            or_unknown(row.high_watermark),
            or_unknown(row.retained_bytes.map(size)),
        ]);
    }
    table
}
