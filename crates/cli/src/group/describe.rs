//! `duolog group describe`.

use clap::Args;
use duolog_admin_api::{GroupDetails, GroupOffset, Member, RemotingMember};

use super::path;
use crate::connection::ConnectionArgs;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::output::{Out, Table, or_dash, or_unknown, printable, warn, word};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog group describe billing
  duolog group describe billing --output json | jq '[.offsets[].lag] | add'")]
pub struct DescribeCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Id of the group.
    group: String,
}

pub async fn run(command: DescribeCommand) -> anyhow::Result<()> {
    let details: GroupDetails = command.connection.api().await?.get(&path(&command.group)).await?;
    warn(&details.warnings);
    let mut out = Out::default();
    if command.output.is_json() {
        return out.json(&details);
    }
    let GroupDetails { group, strategy, configs, members, offsets, dead_letters, .. } = details;
    let (protocol, strategy) = (word(group.protocol), or_dash(strategy));
    let line = format!("consumer group {}, protocol {protocol}, state {}, strategy {strategy}", group.id, group.state);
    out.line(&printable(&line))?;
    for (key, value) in configs {
        out.line(&format!("config {key}={value}"))?;
    }
    if let Some(dead_letters) = dead_letters {
        out.line(&format!("dead letters in {}: {}", dead_letters.topic, or_unknown(dead_letters.records)))?;
    }
    out.line("")?;
    out.table(&offset_table(&offsets, &members))?;
    let (remoting, members): (Vec<Member>, Vec<Member>) =
        members.into_iter().partition(|member| member.remoting.is_some());
    if !remoting.is_empty() {
        out.line("")?;
        out.table(&remoting_table(remoting))?;
    }
    if members.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&[">MEMBER", "ID", "CLIENT", "HOST", ">PARTITIONS"]);
    for (member, number) in members.into_iter().zip(1_usize..) {
        let partitions = member.assignment.values().map(Vec::len).sum::<usize>();
        table.row(vec![number.to_string(), member.member_id, member.client_id, member.host, partitions.to_string()]);
    }
    out.line("")?;
    out.table(&table)
}

/// The members that use RocketMQ's remoting protocol.
fn remoting_table(members: Vec<Member>) -> Table {
    let mut table = Table::new(&["CLIENT", "ADDRESS", "LANGUAGE", "VERSION", "MODE", "SUBSCRIPTIONS"]);
    for Member { client_id, host, remoting, .. } in members {
        let Some(RemotingMember { language, version, broadcasting, subscriptions }) = remoting else { continue };
        let mode = if broadcasting { "broadcasting" } else { "clustering" };
        let topics: Vec<String> = subscriptions.iter().map(|(topic, filter)| format!("{topic} ({filter})")).collect();
        table.row(vec![client_id, host, language, version, mode.to_owned(), topics.join(", ")]);
    }
    table
}

/// Member ids are long, so this table refers to the rows of the table of members.
fn offset_table(offsets: &[GroupOffset], members: &[Member]) -> Table {
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">COMMITTED", ">HIGH WATERMARK", ">LAG", ">MEMBER"]);
    for row in offsets {
        let member = members.iter().position(|member| Some(&member.member_id) == row.member_id.as_ref());
        table.row(vec![
            row.topic.clone(),
            row.partition.to_string(),
            or_dash(row.committed),
            or_unknown(row.high_watermark),
            or_dash(row.committed.map(|_| or_unknown(row.lag))),
            or_dash(member.map(|index| index + 1)),
        ]);
    }
    table
}
