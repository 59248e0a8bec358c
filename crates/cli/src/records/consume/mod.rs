//! `duolog consume`: prints a topic's records as text or JSON, standalone or in a consumer group.
//!
//! - `format.rs`: record formats; `printer.rs`: output and the record limit;
//! - `reader.rs`: fetching from all leaders;
//! - `member.rs`: membership of a consumer group; `assignor.rs`: the range strategy.

mod assignor;
mod format;
mod member;
mod printer;
mod reader;

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use duolog_kafka_client::{Client, IsolationLevel, OffsetSpec};

use crate::connection::ConnectionArgs;
use crate::terminal::arguments::TopicArgs;
use crate::terminal::exit::Exit;
use crate::terminal::{run, time};
use format::Format;
use printer::Printer;
use reader::Reader;

/// Consumes a topic's records.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog consume payments --from-beginning
  duolog consume payments --from-beginning --until-end --format '%p %o %k=%v\\n'
  duolog consume payments -o -5 -e               # the last five records of each partition
  duolog consume payments -p 0,2 -o 1000 -n 10 --output json
  duolog consume payments --group billing --isolation-level read_committed

In --format: %t topic, %p partition, %o offset, %T timestamp in ms, %k key, %K its length (-1: none), %v or %s value,
%S its length, %h headers as k=v,k=v, %% a percent sign, and \\n \\r \\t \\0 \\\\ as usual.

Without --group it starts at the end of the topic and commits nothing. With --group it consumes its assigned partitions,
resumes at the committed offsets, and commits the offsets of printed records. Ctrl-C stops it.")]
pub struct ConsumeCommand {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    topic: TopicArgs,
    /// Start at the first record; with --group, only in partitions without a committed offset.
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Where to start in each partition: an offset, -N for the last N offsets, `start`, `end`, or @TIME (RFC 3339, an age
    /// such as 1h, or milliseconds since 1970). With --group: `start` or `end`, for partitions without a committed offset.
    #[arg(short, long, allow_negative_numbers = true)]
    offset: Option<Start>,
    /// Only these partitions: N[,N…].
    #[arg(
        short,
        long = "partition",
        alias = "partitions",
        value_name = "PARTITIONS",
        value_delimiter = ',',
        conflicts_with = "group"
    )]
    partitions: Vec<i32>,
    /// Exit after this many records.
    #[arg(short = 'n', long, short_alias = 'c', aliases = ["num", "max-messages"], value_name = "N")]
    max_records: Option<u64>,
    /// Exit at the end offsets that the topic had when the command started.
    #[arg(short = 'e', long, conflicts_with = "group")]
    until_end: bool,
    /// Join this consumer group.
    #[arg(short, long, short_alias = 'G')]
    group: Option<String>,
    /// Whether to print the records of open and aborted Kafka transactions.
    #[arg(long, value_enum, value_name = "LEVEL", default_value_t)]
    isolation_level: IsolationLevel,
    /// Format string for each record; see below.
    #[arg(short, long, default_value = "%v\\n", conflicts_with = "output")]
    format: String,
    /// Text by --format, or one line of JSON per record.
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t)]
    output: RecordOutput,
    /// Print keys and values as they are stored, even if a schema registry is set.
    #[arg(long)]
    raw: bool,
}

/// The value of `--offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    Lookup(OffsetSpec),
    At(i64),
    BeforeEnd(i64),
}

impl std::str::FromStr for Start {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if let Some(time) = text.strip_prefix('@').or_else(|| text.strip_prefix("s@")) {
            return Ok(Self::Lookup(OffsetSpec::AtOrAfter(time::parse_ms(time)?)));
        }
        Ok(match (text, text.parse::<i64>()) {
            ("start" | "beginning" | "earliest", _) => Self::Lookup(OffsetSpec::Earliest),
            ("end" | "latest", _) => Self::Lookup(OffsetSpec::Latest),
            (_, Ok(number)) if text.starts_with('-') => Self::BeforeEnd(number.saturating_neg()),
            (_, Ok(number)) => Self::At(number),
            _ => bail!("expected an offset, -N, start, end or @TIME"),
        })
    }
}

/// The output format of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum RecordOutput {
    /// By `--format`.
    #[default]
    Text,
    /// A line of JSON per record.
    Json,
}

impl ConsumeCommand {
    /// Runs the command until it reaches its limit or is interrupted.
    ///
    /// # Errors
    /// The topic is unknown or cannot be read any more.
    pub fn run(self) -> anyhow::Result<Exit> {
        run::block_on(consume(self))
    }
}

async fn consume(command: ConsumeCommand) -> anyhow::Result<Exit> {
    let format = match command.output {
        RecordOutput::Text => {
            Format::parse(&command.format).with_context(|| format!("--format {:?}", command.format))?
        }
        RecordOutput::Json => Format::Json,
    };
    let from_beginning = command.from_beginning || command.offset == Some(Start::Lookup(OffsetSpec::Earliest));
    ensure!(
        command.group.is_none()
            || matches!(command.offset, None | Some(Start::Lookup(OffsetSpec::Earliest | OffsetSpec::Latest))),
        "with --group, --offset must be start or end; `duolog group seek` moves the committed offsets"
    );
    let topic = command.topic.name();
    let cluster = command.connection.connect_for_kafka().await?;
    let client = cluster.kafka()?.with_isolation_level(command.isolation_level);
    let mut printer =
        Printer::new(topic, format, command.max_records, cluster.schema_registry()?.filter(|_| !command.raw));
    let result = match &command.group {
        Some(group) => member::consume(&client, topic, group, from_beginning, &mut printer).await,
        None => {
            tokio::select! {
                result = alone(&client, &command, &mut printer) => result,
                () = run::interrupted() => Ok(()),
            }
        }
    };
    if let Err(error) = result {
        let error = cluster.name_denial(error, "READ", topic, command.group.as_deref());
        return Err(cluster.explain(error, topic).await);
    }
    printer.flush()?;
    Ok(Exit::Success)
}

/// Consumes without a group.
async fn alone(client: &Client, command: &ConsumeCommand, printer: &mut Printer) -> anyhow::Result<()> {
    let topic = command.topic.name();
    let latest = known(client.offsets(topic, OffsetSpec::Latest).await?);
    let selected = select_partitions(topic, &latest, &command.partitions)?;
    let end_of = |partition: i32| latest.get(&partition).copied().unwrap_or(0);
    let default = if command.from_beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest };
    let mut positions = match command.offset.unwrap_or(Start::Lookup(default)) {
        Start::Lookup(OffsetSpec::Latest) => latest.clone(),
        Start::Lookup(requested) => {
            let found = client.offsets(topic, requested).await?.into_iter();
            found.map(|(partition, offset)| (partition, offset.unwrap_or_else(|| end_of(partition)))).collect()
        }
        Start::BeforeEnd(count) => {
            let earliest = known(client.offsets(topic, OffsetSpec::Earliest).await?).into_iter();
            earliest.map(|(partition, start)| (partition, start.max(end_of(partition) - count))).collect()
        }
        Start::At(offset) => {
            let earliest = known(client.offsets(topic, OffsetSpec::Earliest).await?);
            check_offset(offset, &selected, &earliest, &latest)?
        }
    };
    positions.retain(|partition, _| selected.contains(partition));
    let ends = if command.until_end { Some(latest) } else { None };
    let mut reader = Reader::new(client, topic, positions);
    loop {
        let at_end = ends.as_ref().is_some_and(|ends| {
            reader.positions().iter().all(|(partition, next)| ends.get(partition).is_none_or(|end| next >= end))
        });
        if printer.is_done() || at_end {
            return Ok(());
        }
        reader.poll(printer).await?;
    }
}

fn known(found: BTreeMap<i32, Option<i64>>) -> BTreeMap<i32, i64> {
    found.into_iter().map(|(partition, offset)| (partition, offset.unwrap_or(0))).collect()
}

fn select_partitions(topic: &str, known: &BTreeMap<i32, i64>, requested: &[i32]) -> anyhow::Result<Vec<i32>> {
    if requested.is_empty() {
        return Ok(known.keys().copied().collect());
    }
    for partition in requested {
        if !known.contains_key(partition) {
            bail!("--partition {partition}: topic {topic:?} has partitions 0 to {}", known.len().saturating_sub(1));
        }
    }
    Ok(requested.to_vec())
}

/// Checks that `offset` is within each selected partition, and returns the start positions.
fn check_offset(
    offset: i64,
    selected: &[i32],
    earliest: &BTreeMap<i32, i64>,
    latest: &BTreeMap<i32, i64>,
) -> anyhow::Result<BTreeMap<i32, i64>> {
    let checked = |partition: &i32| {
        let start = earliest.get(partition).copied().unwrap_or(0);
        let end = latest.get(partition).copied().unwrap_or(0);
        ensure!(
            (start..=end).contains(&offset),
            "--offset {offset}: partition {partition} has offsets {start} to {end} (the last is the next to be written)"
        );
        Ok((*partition, offset))
    };
    selected.iter().map(checked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_must_be_in_range_for_every_selected_partition() {
        let earliest = BTreeMap::from([(0, 5), (1, 0)]);
        let latest = BTreeMap::from([(0, 9), (1, 7)]);
        assert_eq!(check_offset(6, &[0, 1], &earliest, &latest).unwrap(), BTreeMap::from([(0, 6), (1, 6)]));
        assert_eq!(check_offset(9, &[0], &earliest, &latest).unwrap(), BTreeMap::from([(0, 9)]));
        let error = check_offset(8, &[0, 1], &earliest, &latest).unwrap_err().to_string();
        assert!(error.contains("partition 1 has offsets 0 to 7"), "{error}");
        assert!(check_offset(4, &[0], &earliest, &latest).is_err());
    }

    #[test]
    fn partitions_must_exist() {
        let known = BTreeMap::from([(0, 0), (1, 0)]);
        assert_eq!(select_partitions("t", &known, &[]).unwrap(), [0, 1]);
        assert_eq!(select_partitions("t", &known, &[1]).unwrap(), [1]);
        let error = select_partitions("t", &known, &[2]).unwrap_err().to_string();
        assert!(error.contains("partitions 0 to 1"), "{error}");
    }
}
