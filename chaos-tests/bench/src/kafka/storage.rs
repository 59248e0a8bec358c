//! The storage cases: reads from a cold cache, produce latency beside such reads and beside the cleaner, and restarts.
//! Their load is `chaos-tests/bench/load/kafka/storage_load.go`.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use super::cases::LATENCY_RECORDS_PER_SECOND;
use super::go;
use super::side::{KafkaFlush, Topic};
use super::tools::Tools;
use crate::duolog::Durability;
use crate::figures::Figures;
use crate::report::Report;
use crate::round::{self, Against, Bench};
use crate::script::Script;
use crate::side::Side;
use crate::{Lab, page_cache};

const RECORD_BYTES: u64 = 1_024;
/// The topic that is written in small batches, and read by the catch-up cases.
const SLOW_TOPIC: &str = "slow";
const SLOW_PARTITIONS: u32 = 200;
const SLOW_RECORDS_PER_PARTITION: u64 = 3_000;
/// The partitions that a consumer reads at a time.
const READ_PARTITIONS: u32 = 20;
/// Measured reads of a catch-up case. One more warms the broker up.
const READS: usize = 3;
/// The partitions of every other topic.
const PARTITIONS: u32 = 8;
/// How long the latency is measured without a disturbance.
const UNDISTURBED: Duration = Duration::from_secs(10);
const RESTART_LIMIT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    CatchUp,
    LatencyBesideCatchUp,
    CatchUpPacked,
    LatencyBesideCleaner,
    Restart,
}

/// The cases that share a cluster, and its nodes.
type Suite = (u16, Against, &'static [(&'static str, Case)]);

/// The cases that need unpacked segments are first. Kafka's retention deletes whole files, so it has no cleaner to measure.
const SUITES: [Suite; 3] = [
    (
        3,
        Against::FreshPeer,
        &[
            ("catch-up", Case::CatchUp),
            ("latency-beside-catch-up", Case::LatencyBesideCatchUp),
            ("catch-up-packed", Case::CatchUpPacked),
        ],
    ),
    (3, Against::Baseline, &[("latency-beside-cleaner", Case::LatencyBesideCleaner)]),
    (1, Against::FreshPeer, &[("restart", Case::Restart)]),
];

pub fn case_names() -> impl Iterator<Item = String> {
    SUITES.into_iter().flat_map(|(.., cases)| cases).map(|(name, _)| (*name).to_owned())
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    for (nodes, against, cases) in SUITES {
        let cases = lab.selected(cases.iter().map(|&(name, case)| (name.to_owned(), case)).collect());
        if cases.is_empty() {
            continue;
        }
        let (tools, program) = (Tools::new(script.clone(), &lab.dir)?, go::build("storage_load", &lab.dir)?);
        let sides = round::sides(lab, against, script, nodes, None);
        round::compare(lab, against, &sides, &cases, report, |side| {
            let bench = StorageBench { side, tools: &tools, lab, program: &program };
            if cases.iter().any(|(_, case)| !matches!(case, Case::LatencyBesideCleaner | Case::Restart)) {
                bench.fill_slow_topic()?;
            }
            Ok(bench)
        })?;
    }
    Ok(())
}

/// One side in one round.
struct StorageBench<'a> {
    side: &'a Side,
    tools: &'a Tools,
    lab: &'a Lab,
    program: &'a Path,
}

impl Bench for StorageBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    fn measure(&self, case: &Case) -> Result<Figures> {
        match case {
            Case::CatchUp => self.catch_up(),
            Case::CatchUpPacked => self.side.clean().and_then(|()| self.catch_up()),
            Case::LatencyBesideCatchUp => self.latency_beside_catch_up(),
            Case::LatencyBesideCleaner => self.latency_beside_cleaner(),
            Case::Restart => self.restart(),
        }
    }
}

impl StorageBench<'_> {
    /// This also warms the brokers up.
    fn fill_slow_topic(&self) -> Result<()> {
        self.create(SLOW_TOPIC, SLOW_PARTITIONS)?;
        self.load("trickle", SLOW_TOPIC, 0..SLOW_PARTITIONS, SLOW_RECORDS_PER_PARTITION).map(drop)
    }

    fn catch_up(&self) -> Result<Figures> {
        let records = u64::from(READ_PARTITIONS) * SLOW_RECORDS_PER_PARTITION;
        let read = |_| {
            page_cache::evict(&self.side.data_dir()?)?;
            self.sampled(|| Ok((records, Figures::from([("records_per_s", self.read_slow_partitions(0)?)]))))
        };
        let reads: Vec<Figures> = (0..=READS).map(read).collect::<Result<_>>()?;
        Ok(Figures::medians(&reads[1..]))
    }

    /// Returns the records per second.
    fn read_slow_partitions(&self, first: u32) -> Result<f64> {
        let output = self.load("read", SLOW_TOPIC, first..first + READ_PARTITIONS, SLOW_RECORDS_PER_PARTITION)?;
        figure(&output, "records_per_s")
    }

    fn latency_beside_catch_up(&self) -> Result<Figures> {
        page_cache::evict(&self.side.data_dir()?)?;
        let mut firsts = (0..SLOW_PARTITIONS).step_by(READ_PARTITIONS as usize);
        self.latency_beside("beside-catch-up", || {
            firsts.try_for_each(|first| self.read_slow_partitions(first).map(drop))
        })
    }

    /// Two topics fill the same segments, and one is deleted. The cleaner must copy the other.
    fn latency_beside_cleaner(&self) -> Result<Figures> {
        self.create("kept", PARTITIONS)?;
        self.create("deleted", PARTITIONS)?;
        self.stream("kept,deleted", self.lab.load_bytes)?;
        let Side::Duolog(cluster) = self.side else { bail!("only Duolog has this cleaner") };
        self.latency_beside("beside-cleaner", || cluster.delete_topic("deleted").and_then(|()| cluster.clean()))
    }

    /// Measures the p99 of a paced producer alone, then for as long as `disturbance` runs.
    fn latency_beside(&self, topic: &str, disturbance: impl FnOnce() -> Result<()>) -> Result<Figures> {
        self.create(topic, PARTITIONS)?;
        let (alone_ms, _) = self.p99_ms_during(topic, || {
            sleep(UNDISTURBED);
            Ok(())
        })?;
        let (beside_ms, duration) = self.p99_ms_during(topic, disturbance)?;
        Ok(Figures::from([
            ("p99_alone_ms", alone_ms),
            ("p99_ms", beside_ms),
            ("p99_to_alone", beside_ms / alone_ms),
            ("disturbance_s", duration.as_secs_f64()),
        ]))
    }

    fn p99_ms_during(&self, topic: &str, work: impl FnOnce() -> Result<()>) -> Result<(f64, Duration)> {
        let mut command = self.command("paced", topic, 0..PARTITIONS, LATENCY_RECORDS_PER_SECOND.into())?;
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("the program's output is piped")?).lines();
        lines.next().context("the paced producer ended during its warm-up")??;
        let begin = Instant::now();
        let worked = work();
        let duration = begin.elapsed();
        // `wait` closes the program's input, which ends it.
        let status = child.wait()?;
        worked?;
        ensure!(status.success(), "the paced producer failed ({status})");
        Ok((figure(&lines.next().context("the paced producer printed no result")??, "p99_ms")?, duration))
    }

    /// The kill is first, because a clean stop would spare the next start its recovery.
    fn restart(&self) -> Result<Figures> {
        const TOPIC: &str = "retained";
        self.create(TOPIC, PARTITIONS)?;
        self.stream(TOPIC, self.lab.retained_bytes)?;
        let bootstrap = self.side.bootstrap()?;
        let mut figures = Figures::default();
        for (name, signal) in [("ready_after_kill_s", Signal::KILL), ("ready_after_stop_s", Signal::TERM)] {
            self.side.signal(0, signal)?;
            wait_until("the node's exit", || Ok(self.side.pids()?.is_empty()))?;
            page_cache::evict(&self.side.data_dir()?)?;
            let begin = Instant::now();
            self.side.launch(0)?;
            wait_until("the node's port", || Ok(TcpStream::connect(&bootstrap).is_ok()))?;
            self.load("stream", TOPIC, 0..PARTITIONS, 1)?;
            figures.insert(name, begin.elapsed().as_secs_f64());
        }
        Ok(figures)
    }

    fn create(&self, name: &str, partitions: u32) -> Result<()> {
        let topic = Topic { partitions, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
        self.side.create_topic(self.tools, name, &topic)
    }

    /// Writes `bytes` to each of the comma-separated topics.
    fn stream(&self, topics: &str, bytes: u64) -> Result<()> {
        self.load("stream", topics, 0..PARTITIONS, bytes / RECORD_BYTES / u64::from(PARTITIONS)).map(drop)
    }

    /// Runs a load to its end and returns its output.
    fn load(&self, load: &str, topics: &str, partitions: Range<u32>, count: u64) -> Result<String> {
        let output = self.command(load, topics, partitions, count)?.stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "the load `{load}` on {topics} failed ({})", output.status);
        Ok(String::from_utf8(output.stdout)?)
    }

    fn command(&self, load: &str, topics: &str, partitions: Range<u32>, count: u64) -> Result<Command> {
        let mut command = Command::new(self.program);
        let partitions = format!("{}:{}", partitions.start, partitions.end);
        command.args([load, &self.side.bootstrap()?, topics, &partitions, &count.to_string()]);
        Ok(command)
    }
}

/// Parses the line `NAME VALUE`.
fn figure(line: &str, name: &str) -> Result<f64> {
    let value = line.strip_prefix(name).and_then(|value| value.trim().parse().ok());
    value.with_context(|| format!("no {name} in {line}"))
}

fn wait_until(what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
    let begin = Instant::now();
    while !condition()? {
        ensure!(begin.elapsed() < RESTART_LIMIT, "timed out after {} s waiting for {what}", RESTART_LIMIT.as_secs());
        sleep(Duration::from_millis(20));
    }
    Ok(())
}
