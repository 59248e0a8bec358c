//! `duolog bench`: produce throughput and latency of a running cluster, by durability mode.
//!
//! The records go over the Kafka protocol. The admin API creates and deletes the topics and tells the free disk space.

mod load;
mod report;
mod watch;

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::{Args, value_parser};
use duolog_admin_api::{self as admin, CreateTopic, CreatedTopic, ErrorCode, Page, TopicDetails, segment};
use duolog_types::{Durability, VERSION, quick_build_notice};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde_json::json;

use crate::connection::{Api, Cluster, ConnectionArgs, Retry};
use crate::terminal::arguments::OutputArgs;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Out, count, size};
use crate::terminal::run;
use crate::terminal::time::parse_duration;
use load::{Load, Shape};
use report::{Measurement, Target};
use watch::weakest_during;

const BATCH_BYTES_MAX: u64 = 16 << 20;
const DURATION_MAX: Duration = Duration::from_secs(86_400);
/// The free space that the default byte limit leaves alone: the default of `log.disk_free_bytes_min`.
const RESERVED_BYTES: u64 = 1 << 30;
/// The records of a temporary topic expire even if the command is killed.
const RETENTION_MS: &str = "600000";

/// Measures produce throughput and latency.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  duolog bench
  duolog bench --rate 5000 --batch 1 --record-size 200
  duolog bench --durability sync/async --duration 1m --concurrency 64 --output json
  duolog bench --topic load-test --yes

Each mode gets a temporary topic, which is deleted at the end. The load competes with the cluster's other clients.
The exit code is 1 if a batch failed.")]
pub struct BenchCommand {
    /// The modes to measure, separated by commas. Default: all four.
    #[arg(long, alias = "mode", value_name = "REPLICATION/FLUSH", value_delimiter = ',', value_parser = mode)]
    durability: Vec<Durability>,
    /// Write to this existing topic instead. It keeps the random records.
    #[arg(short, long, conflicts_with_all = ["durability", "partitions"])]
    topic: Option<String>,
    /// Do not prompt before writing to --topic.
    #[arg(short, long)]
    yes: bool,
    /// The measured time per mode, such as 500ms, 30s or 2m.
    #[arg(short, long, value_name = "TIME", default_value = "5s", value_parser = positive_duration)]
    duration: Duration,
    /// The time under load before each measurement.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
    warm_up: Duration,
    /// The size of a record's value, such as 100 or 4KiB.
    #[arg(long, value_name = "SIZE", default_value_t = 1_000, value_parser = record_size)]
    record_size: u64,
    /// Records per batch.
    #[arg(long, value_name = "RECORDS", default_value_t = 16, value_parser = value_parser!(u64).range(1..=100_000))]
    batch: u64,
    /// The number of producers. Each has its own connections and one batch in flight.
    #[arg(short, long, value_name = "PRODUCERS", default_value_t = 16, value_parser = value_parser!(u64).range(1..=1_024))]
    concurrency: u64,
    /// Records per second of all producers. Default: as many as the cluster acknowledges.
    #[arg(long, value_name = "RECORDS", value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    rate: Option<u64>,
    /// Partitions of each temporary topic.
    #[arg(short, long, default_value_t = 6, value_parser = value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// The most that all modes together write to each node. Default: a part of the free disk space.
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u32).range(1..))]
    max_mib: Option<u32>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl BenchCommand {
    /// Runs the command. The outcome is [`Exit::Degraded`] if a batch failed.
    ///
    /// # Errors
    /// The cluster is unavailable or rejects the load, a temporary topic could not be deleted, or a signal arrived.
    pub fn run(self) -> anyhow::Result<Exit> {
        ensure!(
            self.shape().value_bytes() <= BATCH_BYTES_MAX,
            "--record-size times --batch is {}: expected at most {}",
            size(self.shape().value_bytes()),
            size(BATCH_BYTES_MAX)
        );
        if let Some(topic) = self.topic.as_ref().filter(|_| !self.yes) {
            run::confirm(&format!("The consumers of topic {topic:?} will receive random records."), topic)?;
        }
        run::block_on(self.bench())
    }

    fn shape(&self) -> Shape {
        Shape { record_bytes: self.record_size, batch_records: self.batch, rate: self.rate }
    }

    async fn bench(&self) -> anyhow::Result<Exit> {
        let cluster = self.connection.connect().await?;
        let api = cluster.api()?;
        // With --max-mib, the user needs no permission to describe the cluster.
        let nodes = api.get::<admin::Cluster>("/cluster").await.map(|cluster| cluster.nodes);
        warn_of_quick_builds(nodes.as_deref().unwrap_or_default());
        let bytes_max = match self.max_mib {
            Some(mib) => u64::from(mib) << 20,
            None => nodes
                .map_err(anyhow::Error::from)
                .and_then(|nodes| disk_share(&nodes))
                .context("cannot derive a byte limit from the free disk space; set --max-mib")?,
        };
        let mut temporary = Vec::new();
        let mut measurements = Vec::new();
        let measured = self.measure_all(&cluster, bytes_max, &mut temporary, &mut measurements).await;
        let deleted = delete(&api, &temporary).await;
        let printed = if measurements.is_empty() { Ok(()) } else { self.print(bytes_max, &measurements) };
        if let (Err(error), Err(_)) = (&measured, &deleted) {
            crate::note!("duolog: {error:#}\n");
        }
        deleted.and(measured).and(printed)?;
        Ok(if measurements.iter().any(Measurement::has_errors) { Exit::Degraded } else { Exit::Success })
    }

    /// Measures one topic after the other. `temporary` receives every topic that may have been created.
    async fn measure_all(
        &self,
        cluster: &Cluster,
        bytes_max: u64,
        temporary: &mut Vec<String>,
        measurements: &mut Vec<Measurement>,
    ) -> anyhow::Result<()> {
        let is_selected = |mode: &Durability| self.durability.is_empty() || self.durability.contains(mode);
        let modes: Vec<Durability> = Durability::ALL.into_iter().filter(is_selected).collect();
        let runs = if self.topic.is_some() { 1 } else { modes.len() };
        let bytes_max = bytes_max / runs as u64;
        ensure!(
            bytes_max >= 2 * self.shape().stored_bytes(),
            "the limit of {} per topic is too small for these batches; free disk space or raise --max-mib",
            size(bytes_max)
        );
        // The first poll installs the signal handlers. A signal then ends only the load, never the creation of a topic.
        let mut interrupted = pin!(run::interrupted());
        ensure!(interrupted.as_mut().now_or_never().is_none(), "interrupted");
        let api = cluster.api()?;
        let run_id = rand::random::<u32>();
        for mode in modes.into_iter().take(runs) {
            let target = match &self.topic {
                Some(topic) => describe(&api, topic).await?,
                None => {
                    let name = format!("duolog-bench-{run_id:08x}-{}-{}", mode.replication, mode.flush);
                    self.create(&api, name, mode, temporary).await?
                }
            };
            if !self.output.is_json() {
                crate::note!("measuring {} for {:?} on topic {}\n", target.durability, self.duration, target.topic);
                if self.topic.is_some() {
                    explain_mode(&api, &target.topic).await;
                }
            }
            tokio::select! {
                biased;
                () = &mut interrupted => return Err(anyhow!("interrupted")),
                measurement = self.measure(cluster, target, bytes_max) => measurements.push(measurement?),
            }
        }
        Ok(())
    }

    async fn create(
        &self,
        api: &Api,
        name: String,
        durability: Durability,
        temporary: &mut Vec<String>,
    ) -> anyhow::Result<Target> {
        let request = CreateTopic {
            name,
            partitions: Some(self.partitions),
            durability: Some(durability.to_string()),
            configs: [
                ("retention.ms", RETENTION_MS),
                ("cleanup.policy", "delete"),
                ("duolog.deletion.protection", "false"),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
            ..CreateTopic::default()
        };
        let created = api.post::<CreatedTopic>("/topics", &request).await;
        if matches!(created, Ok(_) | Err(admin::Error { code: ErrorCode::TimedOut | ErrorCode::Internal, .. })) {
            temporary.push(request.name.clone());
        }
        let created = created.with_context(|| format!("cannot create topic {}", request.name))?;
        Ok(Target {
            topic: request.name,
            partitions: created.partitions.into(),
            replicas: created.replicas,
            durability,
        })
    }

    async fn measure(&self, cluster: &Cluster, target: Target, bytes_max: u64) -> anyhow::Result<Measurement> {
        let api = cluster.api()?;
        let producers = (0..self.concurrency).map(|_| cluster.kafka()).collect::<anyhow::Result<Vec<_>>>()?;
        let load = Load::new(&producers, &target.topic, target.partitions, self.shape());
        let warm_up_bytes = bytes_max / 5;
        load.run(self.warm_up, warm_up_bytes).await?;
        let measured = load.run(self.duration, bytes_max - warm_up_bytes);
        let (tally, durability) = if self.topic.is_some() {
            weakest_during(measured, target.durability, || current_mode(&api, &target.topic)).await
        } else {
            (measured.await, target.durability)
        };
        if durability != target.durability {
            crate::note!(
                "warning: the mode of topic {} changed during the run; the result names the weakest\n",
                target.topic
            );
        }
        Ok(Measurement::new(Target { durability, ..target }, self.shape(), tally?))
    }

    fn print(&self, bytes_max: u64, measurements: &[Measurement]) -> anyhow::Result<()> {
        let mut out = Out::default();
        if self.output.is_json() {
            return out.json(&json!({
                "record_bytes": self.record_size,
                "batch_records": self.batch,
                "concurrency": self.concurrency,
                "rate": self.rate,
                "bytes_max": bytes_max,
                "results": measurements,
            }));
        }
        out.line(&format!(
            "\n{}, batches of {} of {} bytes, {}\n",
            count(self.concurrency, "producer"),
            count(self.batch, "record"),
            self.record_size,
            self.rate.map_or_else(|| "no rate limit".to_owned(), |rate| format!("{rate} records/s")),
        ))?;
        out.table(&report::table(measurements))?;
        measurements.iter().flat_map(Measurement::notes).try_for_each(|note| out.line(&note))
    }
}

/// An unoptimized node or load generator makes the result meaningless.
fn warn_of_quick_builds(nodes: &[admin::Node]) {
    if let Some(notice) = nodes.iter().find_map(|node| quick_build_notice(node.version.as_ref()?)) {
        crate::note!("warning: {notice}\n");
    } else if quick_build_notice(VERSION).is_some() {
        crate::note!("warning: this command is the quick build, and limits the load: use target/release/duolog\n");
    }
}

/// A quarter of the fullest disk's spare space, divided by the number of nodes, which may share that disk.
fn disk_share(nodes: &[admin::Node]) -> anyhow::Result<u64> {
    let free_bytes = nodes.iter().filter_map(|node| node.disk).map(|disk| disk.free_bytes).min();
    Ok(free_bytes.context("no node reports its disk")?.saturating_sub(RESERVED_BYTES) / 4 / nodes.len() as u64)
}

async fn describe(api: &Api, name: &str) -> anyhow::Result<Target> {
    let path = format!("/topics/{}", segment(name));
    let page = Page { skip: None, limit: Some(1) };
    let topic = api.query::<TopicDetails>(&path, &page).await?.topic;
    ensure!(topic.partitions > 0, "topic {name:?} has no partitions");
    let durability = mode(&topic.durability)?;
    Ok(Target { topic: topic.name, partitions: topic.partitions.into(), replicas: topic.replicas, durability })
}

async fn current_mode(api: &Api, topic: &str) -> Option<Durability> {
    Some(describe(api, topic).await.ok()?.durability)
}

/// Prints the conditions of a topic's mode, if the user may describe the cluster.
async fn explain_mode(api: &Api, topic: &str) {
    let filter = admin::TopicFilter { topic: Some(topic.to_owned()) };
    let Ok(report) = api.query::<admin::DurabilityReport>("/durability", &filter).await else { return };
    for note in report.topics.into_iter().filter_map(|topic| topic.note) {
        crate::note!("note: {note}\n");
    }
}

async fn delete(api: &Api, topics: &[String]) -> anyhow::Result<()> {
    let api = api.with(api.limit(), Retry::Always);
    let paths: Vec<String> = topics.iter().map(|topic| format!("/topics/{}", segment(topic))).collect();
    let results = join_all(paths.iter().map(|path| api.delete(path))).await;
    let failures = topics.iter().zip(results).filter_map(|(topic, result)| Some((topic.as_str(), result.err()?)));
    let (left, errors): (Vec<&str>, Vec<admin::Error>) =
        failures.filter(|(_, error)| error.code != ErrorCode::NotFound).unzip();
    match errors.first() {
        None => Ok(()),
        Some(error) => Err(anyhow!("cannot delete {}: {error}; use `duolog topic delete`", left.join(", "))),
    }
}

fn mode(text: &str) -> anyhow::Result<Durability> {
    let found = Durability::ALL.into_iter().find(|mode| mode.to_string() == text);
    found.context("expected sync/sync, sync/async, async/sync or async/async")
}

/// A number without a unit counts seconds.
fn record_size(text: &str) -> anyhow::Result<u64> {
    let bytes = duolog_admin_api::units::parse_size(text)?;
    anyhow::ensure!((1..=BATCH_BYTES_MAX).contains(&bytes), "expected 1 to {BATCH_BYTES_MAX} bytes");
    Ok(bytes)
}

fn duration(text: &str) -> anyhow::Result<Duration> {
    let duration = parse_duration(text).ok().filter(|time| *time <= DURATION_MAX);
    duration.context("expected a time such as 500ms, 30s or 2m, at most 24h")
}

fn positive_duration(text: &str) -> anyhow::Result<Duration> {
    Some(duration(text)?).filter(|time| !time.is_zero()).context("expected a time above 0")
}
