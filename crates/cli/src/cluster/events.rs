//! `duolog cluster events`.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use duolog_admin_api::{ClusterEvent, EventList, EventQuery};

use super::CommonArgs;
use crate::terminal::output::{Out, printable, warn, word};
use crate::terminal::time::{format_ms, parse_ms};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog cluster events --since 1h
  duolog cluster events --category election --limit 20
  duolog cluster events --topic orders
  duolog cluster events --data-dir /var/lib/duolog")]
pub struct EventsCommand {
    /// The earliest time, such as 2026-11-23T10:00:00Z, or an age, such as 30m or 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    since: Option<i64>,
    /// The latest time, in the same form.
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    until: Option<i64>,
    /// One of node, health, election, placement, config, loss and hole.
    #[arg(long)]
    category: Option<String>,
    /// Only the changes of this topic.
    #[arg(long)]
    topic: Option<String>,
    /// The number of the newest events, at most 10000. Default: 100.
    #[arg(long)]
    limit: Option<u32>,
    /// Reads the data directory of one node, which may be stopped, and contacts no cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

pub async fn run(command: EventsCommand) -> anyhow::Result<()> {
    let EventsCommand { since, until, category, topic, limit, data_dir, common } = command;
    let query = EventQuery { since_ms: since, until_ms: until, category, topic, limit };
    let selection = query.selection().map_err(anyhow::Error::msg)?;
    let list: EventList = match data_dir {
        Some(dir) => {
            let timeline = duolog_events::read_directory(&dir, &selection).with_context(|| {
                format!("cannot read the events in {}: name a node's data_dir, and run as its owner", dir.display())
            })?;
            EventList::new(timeline, Vec::new())
        }
        None => common.connection.api().await?.query("/cluster/events", &query).await?,
    };
    let mut out = Out::default();
    if common.output.is_json() {
        return out.json(&list);
    }
    for event in &list.events {
        out.line(&line(event))?;
    }
    if list.truncated {
        crate::note!("older events are omitted: raise --limit, or use --until\n");
    } else if list.events.is_empty() {
        crate::note!("no event matches\n");
    }
    warn(&list.warnings);
    Ok(())
}

/// An event is one line, so that grep finds all of it.
fn line(event: &ClusterEvent) -> String {
    let mut text =
        format!("{}  {:<7}  {:<9}  {}", format_ms(event.time_ms), word(event.severity), event.category, event.message);
    for change in &event.changes {
        let old = change.old.as_deref().unwrap_or("(not set)");
        let new = change.new.as_deref().unwrap_or("(not set)");
        text.push_str(&format!("; {}: {old} -> {new}", change.key));
    }
    printable(&text)
}
