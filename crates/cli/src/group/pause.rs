//! `duolog group pause` and `duolog group resume`.

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{AlterConfigs, Configs, GroupDetails, GroupProtocol};
use duolog_types::GroupConfig;
use serde_json::json;

use super::path;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog group pause billing
  duolog group resume billing

The consumers stay connected, and finish the messages that they have. Kafka consumers cannot be paused.")]
pub struct PauseCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Id of the group.
    group: String,
}

pub async fn run(command: PauseCommand, is_paused: bool) -> anyhow::Result<()> {
    let api = command.connection.api().await?;
    let group = &command.group;
    // This fails for a misspelled group.
    let details: GroupDetails = api.get(&path(group)).await?;
    let mut request = AlterConfigs::default();
    if is_paused {
        ensure!(
            !matches!(details.group.protocol, GroupProtocol::Classic | GroupProtocol::Consumer | GroupProtocol::Share),
            "consumer group {group} is a Kafka group, which cannot be paused: stop its consumers"
        );
        request.set.insert(GroupConfig::PAUSED.to_owned(), "true".to_owned());
    } else {
        request.delete.push(GroupConfig::PAUSED.to_owned());
    }
    api.patch::<Configs>(&format!("{}/configs", path(group)), &request).await?;
    let line = format!("{} consumer group {group}", if is_paused { "paused" } else { "resumed" });
    command.output.print(&json!({"group": group, "paused": is_paused}), &line)
}
