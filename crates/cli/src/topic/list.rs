//! `duolog topic list`.

use clap::Args;
use duolog_admin_api::{Topic, TopicList};

use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_unknown, size, warn};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog topic list
  duolog topic list -b 10.0.0.1:8090 --output json")]
pub struct ListCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(command: ListCommand) -> anyhow::Result<()> {
    let TopicList { topics, warnings } = command.connection.api().await?.get("/topics").await?;
    warn(&warnings);
    let mut out = Out::default();
    if command.output.is_json() {
        return out.json(&topics);
    }
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">REPLICAS", "DURABILITY", ">OFFSETS", ">SIZE", "STATE"]);
    for topic in &topics {
        table.row(vec![
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.replicas.to_string(),
            topic.durability.clone(),
            or_unknown(topic.retained_offsets),
            or_unknown(topic.retained_bytes.map(size)),
            state(topic),
        ]);
    }
    out.table(&table)
}

/// The number of partitions in the worst state.
fn state(topic: &Topic) -> String {
    match (topic.offline_partitions, topic.under_replicated_partitions) {
        (0, 0) => "ok".to_owned(),
        (0, partitions) => format!("{partitions} under-replicated"),
        (partitions, _) => format!("{partitions} offline"),
    }
}
