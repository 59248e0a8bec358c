//! `duolog topic lite`.

use clap::Args;
use duolog_admin_api::{LiteTopicQuery, LiteTopics};

use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_dash, warn};
use crate::terminal::time::format_ms;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog topic lite chats
  duolog topic lite chats --group gateways --from session-42 --limit 1")]
pub struct LiteCommand {
    /// The parent topic.
    topic: String,
    /// Shows the lag and the subscribers of this consumer group.
    #[arg(long)]
    group: Option<String>,
    /// Starts at this lite topic, or else at the next one.
    #[arg(long, value_name = "NAME")]
    from: Option<String>,
    /// The maximum number of lite topics, up to 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(command: LiteCommand) -> anyhow::Result<()> {
    let path = format!("{}/lite-topics", super::path(&command.topic));
    let query = LiteTopicQuery { from: command.from, limit: Some(command.limit), group: command.group };
    let page: LiteTopics = command.connection.api().await?.query(&path, &query).await?;
    warn(&page.warnings);
    let mut out = Out::default();
    if command.output.is_json() {
        return out.json(&page);
    }
    let mut table = Table::new(&["LITE TOPIC", ">PARTITION", ">FIRST", ">END", ">SUBSCRIBERS", ">LAG", "LAST MESSAGE"]);
    for row in page.lite_topics {
        table.row(vec![
            row.name,
            row.partition.to_string(),
            row.first_offset.to_string(),
            row.end_offset.to_string(),
            row.subscribers.to_string(),
            or_dash(row.lag),
            format_ms(row.last_message_ms),
        ]);
    }
    out.table(&table)?;
    page.next.map_or(Ok(()), |next| out.line(&format!("there are more: continue with --from={next}")))
}
