//! `duolog transaction`: list, describe and end Kafka's transactions and RocketMQ's half messages.

mod kafka;
pub mod report;

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;

use crate::arguments::{HttpArgs, OutputArgs};
use crate::durability::report::NodeHttp;
use crate::exit::Exit;
use crate::http::{HttpClient, NodeResponse, Response, query_all};
use crate::output::{Out, OutputFormat, Table, count};
use crate::run::{block_on, confirm};
use crate::time::format_ms;
use report::{KafkaTransaction, State, TransactionDetails, TransactionReport, TransactionRow};

/// HTTP's "misdirected request": the node does not lead the partition, or does not coordinate the transactional id.
const NOT_LEADER: u16 = 421;

/// Manages unfinished transactions of Kafka and RocketMQ producers.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// Lists Kafka transactions that are not complete, and half messages: open, given up, and recently rolled back.
    List(ListCommand),
    /// Shows a Kafka transactional id, or a half message with its properties and body.
    Describe(DescribeCommand),
    /// Commits an open half message, so that it is delivered.
    Commit(EndCommand),
    /// Aborts a Kafka transaction and fences its producer, or rolls back an open half message.
    #[command(visible_alias = "rollback")]
    Abort(EndCommand),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction list
  duolog transaction list --topic orders --output json | jq '.[] | select(.state == \"open\" and .checks > 3) | .id'")]
pub struct ListCommand {
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Only those of this topic.
    #[arg(long)]
    topic: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog transaction describe billing-1
  duolog transaction describe SAcHBwcHBwcHBwcHBwcHBwcAAAAD...")]
pub struct DescribeCommand {
    #[command(flatten)]
    http: HttpArgs,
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
    http: HttpArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Kafka transactional ids, or transaction ids of half messages.
    #[arg(required = true)]
    ids: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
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
}

/// The transaction that an id names.
enum Found {
    Kafka(KafkaTransaction),
    Half(Box<TransactionDetails>),
}

impl NodeResponse for TransactionReport {
    fn node_id(&self) -> u64 {
        self.node_id
    }

    fn nodes(&self) -> &[NodeHttp] {
        &self.nodes
    }
}

async fn list(command: ListCommand) -> anyhow::Result<()> {
    let path = match &command.topic {
        Some(topic) => {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '%');
            ensure!(topic.chars().all(is_plain), "--topic {topic:?}: expected letters, digits, '.', '_', '-' and '%'");
            format!("/transactions?topic={}", topic.replace('%', "%25"))
        }
        None => "/transactions".to_owned(),
    };
    let (reports, errors) = query_all::<TransactionReport>(&command.http.client()?, &path).await?;
    let mut of_kafka: Vec<KafkaTransaction> = reports.values().flat_map(|report| report.kafka.clone()).collect();
    of_kafka.sort_by(|a, b| a.id.cmp(&b.id));
    let rows: Vec<TransactionRow> = reports.into_values().flat_map(|report| report.transactions).collect();
    let mut out = Out::default();
    if command.output.output == OutputFormat::Json {
        out.json(&of_kafka.iter().map(Kind::Kafka).chain(rows.iter().map(Kind::Rocketmq)).collect::<Vec<_>>())?;
    } else {
        let mut table = Table::new(&["TOPIC", ">PARTITION", "STATE", ">CHECKS", "UNTIL", "BORN", "ID"]);
        rows.iter().for_each(|row| table.row(cells(row)));
        if !of_kafka.is_empty() {
            out.table(&kafka::list(&of_kafka))?;
        }
        out.line(&count(of_kafka.len() as u64, "Kafka transaction"))?;
        if !rows.is_empty() {
            out.table(&table)?;
        }
        out.line(&count(rows.len() as u64, "half message"))?;
    }
    // The partitions of an unreachable leader are missing. A script must not mistake the list for complete.
    ensure!(errors.is_empty(), "incomplete list, some nodes are unreachable: {}", errors.join("; "));
    Ok(())
}

fn cells(row: &TransactionRow) -> Vec<String> {
    let (state, checks, until) = match row.state {
        State::Open { checks, next_check_ms } => ("open", checks.to_string(), next_check_ms),
        State::GivenUp { kept_until_ms } => ("given up", "-".to_owned(), kept_until_ms),
        State::RolledBack { kept_until_ms } => ("rolled back", "-".to_owned(), kept_until_ms),
    };
    let born = row.born_ms.map_or("-".to_owned(), format_ms);
    vec![row.topic.clone(), row.partition.to_string(), state.to_owned(), checks, format_ms(until), born, row.id.clone()]
}

/// Looks up a transactional id, and then a half message. Each kind works while the other is unavailable.
async fn find(http: &HttpClient, id: &str) -> anyhow::Result<Found> {
    let of_kafka = at_leader(http, "POST", "/transactions/kafka", id).await;
    let context = match of_kafka.and_then(|body| Ok(serde_json::from_str(&body)?)) {
        Ok(Some(transaction)) => return Ok(Found::Kafka(transaction)),
        Ok(None) => format!("{id:?} is not a known transactional id, and no half message was found"),
        Err(error) => format!("cannot look up the transactional id {id:?} ({error:#}), and no half message was found"),
    };
    let half = async {
        let body = at_leader(http, "GET", &format!("/transactions/{}", checked(id)?), "").await?;
        serde_json::from_str(&body).context("invalid response from the node")
    };
    half.await.map(Found::Half).context(context)
}

async fn describe(command: DescribeCommand) -> anyhow::Result<()> {
    let mut out = Out::default();
    let details = match (find(&command.http.client()?, &command.id).await?, command.output.output) {
        (Found::Kafka(transaction), OutputFormat::Json) => return out.json(&Kind::<()>::Kafka(&transaction)),
        (Found::Kafka(transaction), OutputFormat::Table) => return out.table(&kafka::details(&transaction)),
        (Found::Half(details), OutputFormat::Json) => return out.json(&Kind::Rocketmq(&*details)),
        (Found::Half(details), OutputFormat::Table) => *details,
    };
    let row = &details.transaction;
    let mut table = Table::new(&["FIELD", "VALUE"]);
    let mut line = |what: &str, value: String| table.row(vec![what.to_owned(), value]);
    let [.., state, checks, until, born, id] = <[String; 7]>::try_from(cells(row)).expect("a cell per column");
    line("id", id);
    line("topic", format!("{}, partition {}", row.topic, row.partition));
    line("state", format!("{state}, {checks} checks, until {until}"));
    line("message id", row.message_id.clone());
    line("born", format!("{born} at {:?}", details.born_host));
    line("tag", details.tag.unwrap_or_default());
    line("keys", details.keys.join(" "));
    for (name, value) in &details.properties {
        line(&format!("property {name}"), format!("{value:?}"));
    }
    line("body", format!("{} bytes", details.body_bytes));
    out.table(&table)?;
    details.body.map_or(Ok(()), |body| out.line(&body))
}

async fn end(command: EndCommand, verb: &str, done: &str) -> anyhow::Result<()> {
    let http = command.http.client()?;
    let (ids, is_commit) = (&command.ids, verb == "commit");
    let mut requests = Vec::new();
    for id in ids {
        requests.push(match find(&http, id).await? {
            Found::Kafka(_) if is_commit => bail!("{id:?} is a Kafka transactional id: only its producer can commit"),
            Found::Kafka(_) => (id, "/transactions/kafka/abort".to_owned(), id.as_str()),
            Found::Half(_) => (id, format!("/transactions/{id}/{}", if is_commit { "commit" } else { "rollback" }), ""),
        });
    }
    if !command.yes {
        confirm(&format!("this irreversibly ends {}", count(ids.len() as u64, "transaction")), verb)?;
    }
    let mut out = Out::default();
    for (id, path, body) in requests {
        at_leader(&http, "POST", &path, body).await?;
        if command.output.output == OutputFormat::Table {
            out.line(&format!("{done}: {id}"))?;
        }
    }
    match command.output.output {
        OutputFormat::Json => out.json(&json!({ "ended": ids, "as": verb })),
        OutputFormat::Table => Ok(()),
    }
}

/// Checks that an id is URL-safe base64.
fn checked(id: &str) -> anyhow::Result<&str> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    ensure!(
        !id.is_empty() && id.chars().all(is_legal),
        "{id:?} is not a transaction id: `duolog transaction list` shows them"
    );
    Ok(id)
}

/// Returns the response body from the transaction's partition leader or coordinator.
async fn at_leader(http: &HttpClient, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    let (reports, errors) = query_all::<TransactionReport>(http, "/transactions?limit=0").await?;
    let known = reports.values().flat_map(|report| report.nodes.iter().map(|node| node.http.clone()));
    let addresses: BTreeSet<String> = http.addresses.iter().map(ToString::to_string).chain(known).collect();
    let mut others = errors;
    for address in addresses {
        match http.call(&address.parse()?, method, path, body).await {
            Ok(Response { status: 200, body }) => return Ok(body),
            Ok(Response { status: NOT_LEADER, .. }) => {}
            Ok(Response { status, body }) => bail!("{} (status {status} of {address})", body.trim()),
            Err(error) => others.push(format!("{error:#}")),
        }
    }
    bail!("no reachable node leads the transaction's broker group: {}", others.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_cannot_alter_url_path() {
        assert_eq!(checked("SAb_-9").unwrap(), "SAb_-9");
        for bad in ["", "a/b", "a b", "..", "ä", "a?x"] {
            assert!(checked(bad).unwrap_err().to_string().contains("is not a transaction id"), "{bad}");
        }
    }

    #[test]
    fn a_row_is_one_line_of_json_with_its_state() {
        let row = TransactionRow {
            id: "SA".to_owned(),
            topic: "t".to_owned(),
            partition: 2,
            message_id: "01".to_owned(),
            born_ms: Some(0),
            state: State::Open { checks: 3, next_check_ms: 1_000 },
        };
        let json = serde_json::to_value(&row).unwrap();
        assert_eq!((json["state"].as_str(), json["checks"].as_u64()), (Some("open"), Some(3)));
        assert_eq!(serde_json::from_value::<TransactionRow>(json).unwrap(), row);
        assert_eq!(cells(&row)[2..5], ["open", "3", "1970-01-01T00:00:01.000Z"]);
    }
}
