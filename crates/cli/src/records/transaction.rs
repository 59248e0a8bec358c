//! `duolog transaction`: list, describe and end Kafka's transactions and the half messages of both protocols.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use duolog_admin_api::{
    ErrorCode, HalfMessage, HalfMessageDetails, HalfMessageState, KafkaTransaction, ListQuery, Transactions, segment,
};
use serde::Serialize;
use serde_json::json;

use crate::connection::{Api, ConnectionArgs, Retry, is_outage};
use crate::records::message::shown;
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Out, OutputFormat, Table, count, or_dash, word};
use crate::terminal::run::{block_on, confirm};
use crate::terminal::time::format_ms;

/// The most rows of each kind that the admin API returns.
const ROWS_MAX: u32 = 10_000;

/// Manages unfinished transactions of Kafka and RocketMQ producers.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// Lists Kafka transactions that are not complete, and half messages: parked, open, and recently rolled back.
    #[command(visible_alias = "ls")]
    List(ListCommand),
    /// Shows a Kafka transactional id, or a half message with its properties and body.
    Describe(DescribeCommand),
    /// Commits an open or parked half message, so that it is delivered.
    Commit(EndCommand),
    /// Aborts a Kafka transaction and fences its producer, or rolls back an open or parked half message.
    #[command(visible_alias = "rollback")]
    Abort(EndCommand),
    /// Checks parked half messages again, so that their producers decide them.
    Resume(ResumeCommand),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction list
  duolog transaction list --topic orders --output json | jq '.[] | select(.state == \"open\" and .checks > 3) | .id'")]
pub struct ListCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Only those of this topic.
    #[arg(short, long)]
    topic: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction describe billing-1
  duolog transaction describe SAcHBwcHBwcHBwcHBwcHBwcAAAAD...")]
pub struct DescribeCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// A Kafka transactional id, or the transaction id of a half message.
    id: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction commit SAcHBwcHBwcHBwcHBwcHBwcAAAAD...
  duolog transaction abort billing-1 --yes

The outcome is final: a later, conflicting request from the producer is rejected.")]
pub struct EndCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Kafka transactional ids, or transaction ids of half messages.
    #[arg(required = true)]
    ids: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction resume SAcHBwcHBwcHBwcHBwcHBwcAAAAD...
  duolog transaction resume --all --topic payments

Start the producers first. A message without an outcome is parked again after its checks.")]
pub struct ResumeCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Transaction ids of half messages.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    ids: Vec<String>,
    /// All parked messages.
    #[arg(long)]
    all: bool,
    /// With --all, only those of this topic.
    #[arg(short, long, conflicts_with = "ids")]
    topic: Option<String>,
}

impl TransactionCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// No node is reachable, or a transaction is unknown or has ended with the opposite outcome.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::List(command) => block_on(list(command))?,
            Self::Describe(command) => block_on(describe(command))?,
            Self::Commit(command) => block_on(end(command, "commit", "committed"))?,
            Self::Abort(command) => block_on(end(command, "abort", "aborted"))?,
            Self::Resume(command) => block_on(resume(command))?,
        }
        Ok(Exit::Success)
    }
}

/// A transaction in JSON output.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Kind<'a, R> {
    Kafka(&'a KafkaTransaction),
    Rocketmq(&'a R),
    Prepared(&'a R),
}

impl<'a, R> Kind<'a, R> {
    fn half(message: &HalfMessage, shown: &'a R) -> Self {
        if message.prepare_id.is_some() { Self::Prepared(shown) } else { Self::Rocketmq(shown) }
    }
}

/// The transaction that an id names.
enum AnyTransaction {
    Kafka(KafkaTransaction),
    Half(Box<HalfMessageDetails>),
}

async fn list(command: ListCommand) -> anyhow::Result<()> {
    let query = ListQuery { topic: command.topic, limit: Some(ROWS_MAX) };
    let Transactions { kafka, half_messages, truncated, warnings, .. } =
        command.connection.api().await?.query("/transactions", &query).await?;
    let mut out = Out::default();
    if command.output.is_json() {
        let halves = half_messages.iter().map(|message| Kind::half(message, message));
        out.json(&kafka.iter().map(Kind::Kafka).chain(halves).collect::<Vec<_>>())?;
    } else {
        let is_complete = warnings.is_empty() && !truncated;
        if !kafka.is_empty() {
            out.table(&kafka_table(&kafka))?;
        }
        if is_complete {
            out.line(&count(kafka.len() as u64, "Kafka transaction"))?;
        }
        for table in half_tables(&half_messages) {
            out.table(&table)?;
        }
        if is_complete {
            out.line(&count(half_messages.len() as u64, "half message"))?;
        }
    }
    // A script must not mistake the list for complete.
    ensure!(warnings.is_empty(), "the list is incomplete: {}", warnings.join("; "));
    ensure!(!truncated, "the list is incomplete: it ends after {ROWS_MAX} rows of a kind; select fewer with --topic");
    Ok(())
}

fn kafka_table(transactions: &[KafkaTransaction]) -> Table {
    let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", "STARTED", ">PARTITIONS", ">GROUPS"]).unwrapped(0);
    for KafkaTransaction { id, state, started_ms, partitions, groups, .. } in transactions {
        let started = or_dash(started_ms.map(format_ms));
        let partitions = partitions.values().flatten().count();
        table.row(vec![id.clone(), state.clone(), started, partitions.to_string(), groups.len().to_string()]);
    }
    table
}

/// A table of the prepared records and one of RocketMQ's messages, if there are any.
fn half_tables(messages: &[HalfMessage]) -> impl Iterator<Item = Table> {
    let mut prepared = None;
    let mut rocketmq = None;
    for message in messages.iter().cloned() {
        let topic = message.topic;
        let state = word(message.state);
        let checks = or_dash(message.checks);
        if let Some(prepare_id) = message.prepare_id {
            let titles = ["TOPIC", "STATE", ">CHECKS", "PREPARE ID", "ID"];
            let new = || (0..titles.len()).fold(Table::new(&titles), Table::unwrapped);
            prepared.get_or_insert_with(new).row(vec![topic, state, checks, prepare_id, message.id]);
        } else {
            let new = || Table::new(&["TOPIC", "STATE", ">CHECKS", "ID"]).unwrapped(0).unwrapped(1).unwrapped(3);
            rocketmq.get_or_insert_with(new).row(vec![topic, state, checks, message.id]);
        }
    }
    prepared.into_iter().chain(rocketmq)
}

/// Looks up a transactional id, and then a half message. Each kind works while the other is unavailable.
async fn find(api: &Api, id: &str) -> anyhow::Result<AnyTransaction> {
    let of_kafka = format!("/transactions/kafka/{}", segment(id));
    let first = match api.with(api.limit(), Retry::Never).get(&of_kafka).await {
        Ok(transaction) => return Ok(AnyTransaction::Kafka(transaction)),
        Err(error) => error,
    };
    match api.get(&format!("/transactions/half/{}", segment(id))).await {
        Ok(details) => Ok(AnyTransaction::Half(details)),
        Err(error) if error.code != ErrorCode::InvalidRequest => Err(error.into()),
        Err(_) if is_outage(&first) => Ok(AnyTransaction::Kafka(api.get(&of_kafka).await?)),
        Err(_) if first.code == ErrorCode::NotFound => bail!(
            "{id:?} is not a known transactional id, nor the id of a half message; `duolog transaction list` shows them"
        ),
        Err(_) => Err(first.into()),
    }
}

async fn describe(command: DescribeCommand) -> anyhow::Result<()> {
    let mut out = Out::default();
    match (find(&command.connection.api().await?, &command.id).await?, command.output.output) {
        (AnyTransaction::Kafka(transaction), OutputFormat::Json) => out.json(&Kind::<()>::Kafka(&transaction)),
        (AnyTransaction::Kafka(transaction), OutputFormat::Table) => out.table(&kafka_details(&transaction)),
        (AnyTransaction::Half(details), OutputFormat::Json) => out.json(&Kind::half(&details.half_message, &*details)),
        (AnyTransaction::Half(details), OutputFormat::Table) => {
            out.table(&half_details(&details))?;
            details.value.as_ref().map_or(Ok(()), |body| out.line(&shown(body)))
        }
    }
}

fn kafka_details(transaction: &KafkaTransaction) -> Table {
    let mut table = Table::new(&["FIELD", "VALUE"]);
    let mut line = |what: &str, value: String| table.row(vec![what.to_owned(), value]);
    line("transactional id", transaction.id.clone());
    line("state", transaction.state.clone());
    line("producer", format!("id {}, epoch {}", transaction.producer_id, transaction.producer_epoch));
    line("timeout", format!("{} ms", transaction.timeout_ms));
    line("started", or_dash(transaction.started_ms.map(format_ms)));
    let partitions = transaction.partitions.iter();
    let partitions = partitions.flat_map(|(topic, all)| all.iter().map(move |number| format!("{topic}-{number}")));
    line("partitions", partitions.collect::<Vec<_>>().join(" "));
    line("groups", transaction.groups.join(" "));
    table
}

fn half_details(details: &HalfMessageDetails) -> Table {
    let message = &details.half_message;
    let mut table = Table::new(&["FIELD", "VALUE"]);
    let mut line = |what: &str, value: String| table.row(vec![what.to_owned(), value]);
    line("id", message.id.clone());
    line("topic", format!("{}, partition {}", message.topic, message.partition));
    line("state", word(message.state));
    line("checks", or_dash(message.checks));
    line("next check", or_dash(message.next_check_ms.map(format_ms)));
    line("kept until", or_dash(message.kept_until_ms.map(format_ms)));
    if let Some(id) = &message.prepare_id {
        line("prepare id", id.clone());
        line("prepared", or_dash(message.born_ms.map(format_ms)));
        line("key", or_dash(details.key.as_ref().map(shown)));
    } else {
        line("message id", message.message_id.clone());
        line("born", format!("{} at {:?}", or_dash(message.born_ms.map(format_ms)), details.born_host));
        line("tag", or_dash(details.tag.as_ref()));
        line("keys", details.keys.join(" "));
    }
    for (name, value) in &details.properties {
        line(&format!("property {name}"), format!("{value:?}"));
    }
    line("body", format!("{} bytes", details.value_bytes));
    table
}

async fn end(command: EndCommand, verb: &str, done: &str) -> anyhow::Result<()> {
    let api = command.connection.api().await?;
    let ids = &command.ids;
    let is_commit = verb == "commit";
    let mut requests = Vec::new();
    for id in ids {
        let (kind, action) = match find(&api, id).await? {
            AnyTransaction::Kafka(_) if is_commit => {
                bail!("{id:?} is a Kafka transactional id: only its producer can commit")
            }
            AnyTransaction::Kafka(_) => ("kafka", "abort"),
            AnyTransaction::Half(_) => ("half", if is_commit { "commit" } else { "rollback" }),
        };
        requests.push((id, format!("/transactions/{kind}/{}/{action}", segment(id))));
    }
    if !command.yes {
        confirm(&format!("this irreversibly ends {}", count(ids.len() as u64, "transaction")), verb)?;
    }
    let mut out = Out::default();
    for (id, path) in requests {
        api.post::<()>(&path, &()).await?;
        if command.output.output == OutputFormat::Table {
            out.line(&format!("{done}: {id}"))?;
        }
    }
    match command.output.output {
        OutputFormat::Json => out.json(&json!({ "ended": ids, "as": verb })),
        OutputFormat::Table => Ok(()),
    }
}

async fn resume(command: ResumeCommand) -> anyhow::Result<()> {
    let api = command.connection.api().await?;
    let query = ListQuery { topic: command.topic, limit: Some(ROWS_MAX) };
    let mut resumed = BTreeSet::new();
    let mut ids = command.ids;
    let mut warnings = Vec::new();
    loop {
        if command.all {
            let listed: Transactions = api.query("/transactions", &query).await?;
            let parked = listed.half_messages.into_iter().filter(|message| message.state == HalfMessageState::Parked);
            // A message that is parked again meanwhile must not keep the command running.
            ids = parked.map(|message| message.id).filter(|id| !resumed.contains(id)).collect();
            warnings = listed.warnings;
        }
        if ids.is_empty() {
            break;
        }
        for id in std::mem::take(&mut ids) {
            let result = api.post::<()>(&format!("/transactions/half/{}/resume", segment(&id)), &()).await;
            result.with_context(|| {
                format!("cannot resume {id}, after {}", count(resumed.len() as u64, "other message"))
            })?;
            resumed.insert(id);
        }
    }
    let line = format!("resumed the checks of {}", count(resumed.len() as u64, "half message"));
    command.output.print(&json!({ "resumed": resumed }), &line)?;
    ensure!(warnings.is_empty(), "further messages may be parked: {}", warnings.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_id_does_not_wrap_the_other_columns() {
        let message = json!({
            "id": "i".repeat(100), "topic": "orders", "partition": 0, "message_id": "m", "state": "rolled_back",
        });
        let messages: [HalfMessage; 1] = [serde_json::from_value(message).unwrap()];
        let table = half_tables(&messages).next().unwrap().to_string();
        assert!(table.contains("orders  rolled back"), "{table}");
    }
}
