//! `duolog message`: query by id or key, trace, resend. Uses the Kafka protocol, and finds messages of both kinds of
//! client.
//!
//! Leaders know which batches may contain an id or key, so a search reads few batches. A RocketMQ message id contains
//! its creation time, which narrows the search.

mod parts;
mod search;

use anyhow::{Context, anyhow, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use duolog_record::{BatchBuilder, Record, RecordHeader};
use duolog_types::limits::{self, TRACE_TOPIC};
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs, partition_of_key, partition_of_message_group};
use kafka_protocol::ResponseError;
use serde::Serialize;
use serde_json::json;

use crate::arguments::{ConnectionArgs, OutputArgs};
use crate::client::{Client, IsolationLevel};
use crate::exit::Exit;
use crate::output::{Out, OutputFormat, Table, count, or_dash};
use crate::run::block_on;
use crate::time::{format_ms, now, parse_ms};
use parts::{BORN_TIME, FIFO, Message, Wanted, header, made_ms};
use search::{Found, Range, record_at, search};

/// A message's timestamp may precede its id's creation time because of clock skew. Delayed and half messages get the
/// later timestamp at which they become visible.
const BEFORE_ID_MS: i64 = 600_000;
/// The maximum number of events shown for a message.
const EVENTS_MAX: usize = 1_000;
const ORIGIN_PREFIX: &str = "DLQ_ORIGIN_";
const ORIGIN_TOPIC: &str = "DLQ_ORIGIN_TOPIC";

/// Finds, traces and resends messages.
#[derive(Debug, Subcommand)]
pub enum MessageCommand {
    /// Finds messages of a topic by id or key.
    Query(QueryCommand),
    /// Shows a message's producer, location and deliveries, and which consumer groups have consumed it.
    Trace(TraceCommand),
    /// Resends a message to its own or another topic. A dead letter returns to its original topic.
    Resend(ResendCommand),
}

#[derive(Debug, Args)]
struct SearchArgs {
    /// The topic.
    topic: String,
    /// The message id assigned by a RocketMQ client.
    #[arg(long, required_unless_present = "key", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// A key of the message, its message group, or the key of a Kafka record.
    #[arg(long, conflicts_with = "id", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Search from this time: RFC 3339, or milliseconds since 1970. Default: ten minutes before the id was created, or
    /// the earliest offset for a key.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only messages with a timestamp up to this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog message query orders --id 01A1B2C3D4E5F60007055A3B0000000001
  duolog message query orders --key customer-7 --since 2026-11-23T10:00:00Z --max 100 --output json

Exit code 0: found. 1: there is no such message, or the search failed.")]
pub struct QueryCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    search: SearchArgs,
    /// The maximum number of messages.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog message trace orders --id 01A1B2C3D4E5F60007055A3B0000000001")]
pub struct TraceCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    search: SearchArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog message resend %DLQ%billing --partition 1 --offset 42
  duolog message resend orders --partition 0 --offset 7 --to orders-again")]
pub struct ResendCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// The topic that contains the message.
    topic: String,
    /// Its partition.
    #[arg(long)]
    partition: i32,
    /// Its offset.
    #[arg(long)]
    offset: i64,
    /// The target topic. Default: the original topic for a dead letter, otherwise the message's own topic.
    #[arg(long)]
    to: Option<String>,
}

impl MessageCommand {
    /// Runs the command.
    ///
    /// # Errors
    /// The topic is unknown or cannot be read, or there is no such message.
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Query(command) => block_on(query(command))?,
            Self::Trace(command) => block_on(trace(command))?,
            Self::Resend(command) => block_on(resend(command))?,
        }
        Ok(Exit::Success)
    }
}

impl SearchArgs {
    async fn search(&self, client: &Client, limit: usize) -> anyhow::Result<Found> {
        let parse = |option: &str, time: &Option<String>| {
            time.as_deref().map(parse_ms).transpose().with_context(|| option.to_owned())
        };
        let (since, until_ms) = (parse("--since", &self.since)?, parse("--until", &self.until)?);
        if let (Some(since), Some(until)) = (since, until_ms) {
            ensure!(
                since <= until,
                "--since {} is later than --until {}: expected the earlier time first",
                format_ms(since),
                format_ms(until)
            );
        }
        let wanted = match (&self.id, &self.key) {
            (Some(id), _) => Wanted::Id(id.clone()),
            (None, Some(key)) => Wanted::Key(key.clone()),
            (None, None) => anyhow::bail!("expected --id or --key"),
        };
        let default = match &wanted {
            Wanted::Id(id) => made_ms(id).map(|made| made - BEFORE_ID_MS),
            Wanted::Key(_) => None,
        };
        let range = Range { since_ms: since.or(default), until_ms };
        search(client, &self.topic, wanted, range, limit).await
    }

    /// The error for an empty result, with the query and a likely reason.
    fn not_found(&self, searched: u64) -> anyhow::Error {
        let (what, wanted) = match (&self.id, &self.key) {
            (Some(id), _) => ("id", id.as_str()),
            (None, key) => ("key", key.as_deref().unwrap_or_default()),
        };
        let made = self.id.as_deref().and_then(made_ms);
        let reason = match (made, &self.id) {
            _ if self.since.is_some() || self.until.is_some() => {
                "nothing before --since or after --until was searched".to_owned()
            }
            (Some(made), _) => {
                let from = format_ms(made - BEFORE_ID_MS);
                format!(
                    "nothing before {from} was searched, based on the id's creation time; use --since TIME to start earlier"
                )
            }
            (None, Some(_)) => {
                "check that the id is complete: RocketMQ 5 ids have 34 hexadecimal digits and start with 01".to_owned()
            }
            (None, None) => "keys must match exactly and are case-sensitive".to_owned(),
        };
        let searched = count(searched, "record");
        anyhow!("topic {:?} has no message with the {what} {wanted:?} ({searched} searched); {reason}", self.topic)
    }
}

/// A record of an open or aborted Kafka transaction is not a message.
fn committed_client(connection: &ConnectionArgs) -> anyhow::Result<Client> {
    Ok(connection.client()?.with_isolation_level(IsolationLevel::ReadCommitted))
}

async fn query(command: QueryCommand) -> anyhow::Result<()> {
    let found = command.search.search(&committed_client(&command.connection)?, command.max as usize).await?;
    let mut out = Out::default();
    let is_json = command.output.output == OutputFormat::Json;
    if is_json {
        out.json(&found.messages)?;
    }
    if found.messages.is_empty() {
        return Err(command.search.not_found(found.searched));
    }
    if is_json {
        return Ok(());
    }
    let mut table = Table::new(&["PARTITION", ">OFFSET", "TIME", "KEY", "TAG", ">BYTES", "ID"]);
    for message in &found.messages {
        table.row(vec![
            message.partition.to_string(),
            message.offset.to_string(),
            format_ms(message.timestamp_ms),
            or_dash(message.key.as_ref()),
            or_dash(message.tag.as_ref()),
            message.body_bytes.to_string(),
            or_dash(message.message_id.as_ref()),
        ]);
    }
    out.table(&table)?;
    let (messages, searched) = (count(found.messages.len() as u64, "message"), count(found.searched, "record"));
    out.line(&format!("{messages} in {searched} of topic {}", command.search.topic))
}

/// A consumer group's progress relative to the message.
#[derive(Debug, Serialize)]
struct GroupRow {
    group: String,
    committed: i64,
    /// Whether the group has consumed all messages up to and including this one.
    is_past: bool,
}

async fn trace(command: TraceCommand) -> anyhow::Result<()> {
    let client = committed_client(&command.connection)?;
    let found = command.search.search(&client, 1).await?;
    let message = found.messages.into_iter().next().ok_or_else(|| command.search.not_found(found.searched))?;
    let leader = client.leaders(&message.topic).await?.get(&message.partition).copied();
    let groups = groups(&client, &message).await?;
    let events = events(&client, &message).await?;
    let mut out = Out::default();
    if command.output.output == OutputFormat::Json {
        return out.json(&json!({ "message": message, "leader": leader, "groups": groups, "events": events }));
    }
    let mut table = Table::new(&["FIELD", "VALUE"]);
    let mut line = |what: &str, value: String| table.row(vec![what.to_owned(), value]);
    let at = |time: Option<i64>| time.map(format_ms);
    line("message id", or_dash(message.message_id.as_ref()));
    line("stored in", format!("topic {}, partition {}, offset {}", message.topic, message.partition, message.offset));
    line("leader node", or_dash(leader));
    line("timestamp", format_ms(message.timestamp_ms));
    line("sent by", or_dash(message.born_host.as_ref()));
    line("received by", format!("{} at {}", or_dash(message.store_host.as_ref()), or_dash(at(message.store_ms))));
    line("key, keys, tag", {
        let (key, tag) = (or_dash(message.key.as_ref()), or_dash(message.tag.as_ref()));
        format!("{key}; {}; {tag}", message.keys.join(" "))
    });
    for (name, value) in &message.properties {
        line(&format!("property {name}"), format!("{value:?}"));
    }
    for (what, value) in events.iter().map(Event::line) {
        line(&what, value);
    }
    for row in &groups {
        let how = if row.is_past { "has consumed it" } else { "has not committed past it" };
        line(&format!("group {}", row.group), format!("{how}, is at offset {}", row.committed));
    }
    line("body", format!("{} bytes", message.body_bytes));
    out.table(&table)?;
    message.body.map_or(Ok(()), |body| out.line(&body))
}

/// A trace event that a leader recorded for a message.
#[derive(Debug, Serialize)]
struct Event {
    time_ms: i64,
    /// `delivered`, `acknowledged` or `dead-letter`.
    event: String,
    group: Option<String>,
    client: Option<String>,
    /// The delivery count at that time.
    attempt: Option<String>,
}

impl Event {
    fn of(mut noted: Message) -> Option<Self> {
        let mut take = |name: &str| noted.properties.remove(name);
        Some(Self {
            time_ms: noted.timestamp_ms,
            event: take("event")?,
            group: take("group"),
            client: take("client"),
            attempt: take("attempt"),
        })
    }

    fn line(&self) -> (String, String) {
        let by = match &self.client {
            Some(client) => format!("group {}, client {client}", or_dash(self.group.as_ref())),
            None => format!("group {}", or_dash(self.group.as_ref())),
        };
        let attempt = self.attempt.as_ref().map(|attempt| format!(", attempt {attempt}")).unwrap_or_default();
        (self.event.clone(), format!("{}, {by}{attempt}", format_ms(self.time_ms)))
    }
}

/// Returns the message's trace events in time order. There are none unless its topic has `duolog.trace`.
async fn events(client: &Client, message: &Message) -> anyhow::Result<Vec<Event>> {
    match client.topic(TRACE_TOPIC).await {
        Ok(_) => {}
        Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    }
    let key = format!("{}/{}/{}", message.topic, message.partition, message.offset);
    let range = Range { since_ms: Some(message.timestamp_ms - BEFORE_ID_MS), until_ms: None };
    let found = search(client, TRACE_TOPIC, Wanted::Key(key), range, EVENTS_MAX).await?;
    let mut events: Vec<Event> = found.messages.into_iter().filter_map(Event::of).collect();
    events.sort_by_key(|event| event.time_ms);
    Ok(events)
}

/// Returns the groups that have a committed offset in the message's partition.
async fn groups(client: &Client, message: &Message) -> anyhow::Result<Vec<GroupRow>> {
    let (listed, silent) = client.list_groups().await?;
    if let Some(error) = silent.first() {
        eprintln!("duolog: groups may be missing: {error}");
    }
    let mut rows = Vec::new();
    for listing in listed {
        let committed = client.committed(&listing.group).await?;
        if let Some(committed) = committed.get(&(message.topic.clone(), message.partition)).copied() {
            rows.push(GroupRow { group: listing.group, committed, is_past: committed > message.offset });
        }
    }
    Ok(rows)
}

async fn resend(command: ResendCommand) -> anyhow::Result<()> {
    let client = committed_client(&command.connection)?;
    let ResendCommand { topic, partition, offset, .. } = &command;
    let record = record_at(&client, topic, *partition, *offset).await?;
    let origin = header(&record, ORIGIN_TOPIC).filter(|_| topic.starts_with(limits::DEAD_LETTER_TOPIC_PREFIX));
    let to = command.to.clone().or(origin).unwrap_or_else(|| topic.clone());
    let target = client
        .topic(&to)
        .await
        .with_context(|| format!("cannot resend to topic {to:?}; use --to to choose another"))?;
    let partitions = u32::try_from(target.partitions.len()).unwrap_or(u32::MAX);
    ensure!(partitions > 0, "topic {to:?} has no partitions");
    let target = partition_for(&record, partition.unsigned_abs(), partitions).cast_signed();
    let producer = client.init_producer_id().await?;
    let appended = client.append(&to, target, &copy_batch(&record, producer, now()?)?).await?;
    let mut out = Out::default();
    match command.output.output {
        OutputFormat::Json => out.json(&json!({ "topic": to, "partition": target, "offset": appended.base_offset })),
        OutputFormat::Table => out.line(&format!(
            "sent to topic {to}, partition {target}, offset {}; the message at offset {offset} of {topic} is unchanged",
            appended.base_offset
        )),
    }
}

/// The partition that the original kind of producer would choose. A keyless record keeps its partition number modulo
/// the count.
fn partition_for(record: &Record, partition: u32, partitions: u32) -> u32 {
    let group = record.key.as_deref().filter(|_| header(record, FIFO).is_some());
    match (group.and_then(|group| std::str::from_utf8(group).ok()), &record.key) {
        (Some(group), _) => partition_of_message_group(group, partitions),
        (None, Some(key)) => partition_of_key(key, partitions),
        (None, None) => partition % partitions,
    }
}

/// Copies a message without the dead-letter origin headers. The producer id makes retries idempotent. Retention starts
/// again, and a header keeps the creation time.
fn copy_batch(
    record: &Record,
    (id, epoch): (ProducerId, ProducerEpoch),
    now: TimestampMs,
) -> anyhow::Result<duolog_record::RecordBatch> {
    let is_kept = |header: &&RecordHeader| !header.key.starts_with(ORIGIN_PREFIX.as_bytes());
    let mut headers: Vec<RecordHeader> = record.headers.iter().filter(is_kept).cloned().collect();
    if header(record, BORN_TIME).is_none() {
        headers.push(RecordHeader::text(BORN_TIME, record.timestamp.0.to_string()));
    }
    let mut builder = BatchBuilder::new().producer(id, epoch, 0);
    builder.push_with_headers(now, record.key.as_deref(), record.value.as_deref(), &headers)?;
    Ok(builder.build()?)
}

#[cfg(test)]
mod tests {
    use duolog_types::Offset;

    use super::*;

    #[test]
    fn resent_message_has_new_timestamp_and_keeps_born_time() {
        for (headers, born) in [(vec![], "1"), (vec![RecordHeader::text(BORN_TIME, "5")], "5")] {
            let dead = Record { offset: Offset(3), timestamp: TimestampMs(1), key: None, value: None, headers };
            let batch = copy_batch(&dead, (ProducerId(1), ProducerEpoch(0)), TimestampMs(7)).unwrap();
            let sent = batch.records(usize::MAX).unwrap().next().unwrap().unwrap();
            assert_eq!((sent.timestamp, sent.headers), (TimestampMs(7), vec![RecordHeader::text(BORN_TIME, born)]));
        }
    }

    #[test]
    fn empty_result_explains_query_and_possible_causes() {
        let id = format!("01{}{}{:08X}{}", "A1B2C3D4E5F6", "0007", 186_000_000, "00000001");
        let search = |id: Option<&str>, key: Option<&str>, since: Option<&str>| SearchArgs {
            topic: "orders".to_owned(),
            id: id.map(str::to_owned),
            key: key.map(str::to_owned),
            since: since.map(str::to_owned),
            until: None,
        };
        for (search, expected) in [
            (search(Some(&id), None, None), "--since TIME to start earlier"),
            (search(Some(&id), None, Some("1")), "nothing before --since"),
            (search(Some("01A"), None, None), "34 hexadecimal digits"),
            (search(None, Some("k"), None), "with the key \"k\" (7 records searched); keys must match exactly"),
        ] {
            let text = search.not_found(7).to_string();
            assert!(text.contains("topic \"orders\" has no message") && text.contains(expected), "{text}");
        }
    }
}
