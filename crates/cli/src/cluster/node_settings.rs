//! `duolog cluster config` and `duolog cluster log-level`.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use duolog_admin_api::{AlterLogLevel, LogLevel, NodeLogLevel, NodeSetting, NodeSettings};
use futures_util::future::join_all;

use super::CommonArgs;
use crate::connection::Retry;
use crate::terminal::output::{Out, Table, or_dash};
use crate::terminal::time::{format_duration, parse_duration};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster config --id 0
  duolog cluster config --id 0 --all")]
pub struct ConfigCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The node.
    #[arg(long, value_name = "ID")]
    id: u64,
    /// Also show the defaults.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster log-level
  duolog cluster log-level debug --id 0 --for 5m
  duolog cluster log-level default")]
pub struct LogLevelCommand {
    #[command(flatten)]
    common: CommonArgs,
    /// The new level: debug, info, warn, error or default. Without it, the levels are only shown.
    #[arg(value_parser = parse_level)]
    level: Option<LogLevel>,
    /// Only this node.
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
    /// The time until the default returns: 10m unless given, and at most 24h.
    #[arg(long = "for", value_name = "TIME", requires = "level", value_parser = parse_duration)]
    period: Option<Duration>,
}

fn parse_level(text: &str) -> anyhow::Result<LogLevel> {
    let level = LogLevel::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(text));
    level.context("expected debug, info, warn, error or default")
}

pub async fn config(ConfigCommand { common, id, all }: ConfigCommand) -> anyhow::Result<()> {
    let mut node: NodeSettings = common.connection.api().await?.get(&format!("/nodes/{id}/config")).await?;
    node.settings.retain(|setting| all || setting.source != "default");
    if common.output.is_json() {
        return Out::default().json(&node);
    }
    let mut table = Table::new(&["KEY", "VALUE", "SOURCE"]);
    for NodeSetting { key, value, source } in node.settings {
        table.row(vec![key, value, source]);
    }
    Out::default().table(&table)
}

pub async fn log_level(LogLevelCommand { common, level, id, period }: LogLevelCommand) -> anyhow::Result<()> {
    let (api, cluster) = common.connect().await?;
    let api = &api.with(api.limit(), Retry::Never);
    let ids: Vec<u64> = match id {
        Some(id) => vec![id],
        None if cluster.nodes.is_empty() => vec![cluster.node_id],
        None => cluster.nodes.iter().map(|node| node.id).collect(),
    };
    let duration_ms = period.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let requests = ids.into_iter().map(|id| async move {
        let path = format!("/nodes/{id}/log-level");
        let response: Result<NodeLogLevel, _> = match level {
            Some(level) => api.patch(&path, &AlterLogLevel { level, duration_ms }).await,
            None => api.get(&path).await,
        };
        response.map_err(|error| format!("node {id}: {error}"))
    });
    let responses = join_all(requests).await;
    let levels: Vec<NodeLogLevel> = responses.iter().flatten().copied().collect();
    if common.output.is_json() {
        Out::default().json(&levels)?;
    } else if !levels.is_empty() {
        let mut table = Table::new(&["NODE", "LEVEL", "ENDS IN"]);
        for NodeLogLevel { node_id, level, remaining_ms } in levels {
            let left = remaining_ms.map(|ms| format_duration(Duration::from_secs(ms.div_ceil(1_000))));
            table.row(vec![node_id.to_string(), level.name().to_owned(), or_dash(left)]);
        }
        Out::default().table(&table)?;
    }
    let failures: Vec<String> = responses.into_iter().filter_map(Result::err).collect();
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
