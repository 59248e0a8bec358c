//! `duolog group list`.

use anyhow::ensure;
use clap::Args;
use duolog_admin_api::{Group, GroupList};

use super::lag_time;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_dash, or_unknown, printable, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog group list
  duolog group list --output json | jq -r '.[] | select(.lag > 1000) | .id'")]
pub struct ListCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(command: ListCommand) -> anyhow::Result<()> {
    let GroupList { groups, warnings } = command.connection.api().await?.get("/groups").await?;
    let mut out = Out::default();
    if command.output.is_json() {
        out.json(&groups)?;
    } else {
        out.table(&table(groups))?;
    }
    // A script must not mistake the list for complete.
    ensure!(warnings.is_empty(), "the list is incomplete: {}", printable(&warnings.join("; ")));
    Ok(())
}

fn table(groups: Vec<Group>) -> Table {
    let mut table =
        Table::new(&["GROUP", "PROTOCOL", "STATE", ">MEMBERS", ">LAG", ">LAG TIME", ">IN FLIGHT", "TOPICS"])
            .unwrapped(0);
    for group in groups {
        let (lag, topics) = match group.topics.is_empty() {
            true => (or_dash(group.lag), "-".to_owned()),
            false => (or_unknown(group.lag), group.topics.join(" ")),
        };
        let time = or_dash(group.lag.map(|_| or_unknown(group.lag_ms.map(lag_time))));
        let state = if group.paused { format!("{},Paused", group.state) } else { group.state };
        let members = or_unknown(group.members);
        let in_flight = or_dash(group.in_flight);
        table.row(vec![group.id, word(group.protocol), state, members, lag, time, in_flight, topics]);
    }
    table
}
