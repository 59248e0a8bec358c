//! The storage cases: produce latency beside cold reads and beside the cleaner, and restarts.
//! Their load is `chaos-tests/bench/load/kafka/storage_load.go`.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use super::backlog::Backlog;
use super::cases::LATENCY_RECORDS_PER_SECOND;
use super::go;
use super::hot_path::HotPath;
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
const PARTITIONS: u32 = 8;
/// How long the latency is measured without a disturbance.
const UNDISTURBED: Duration = Duration::from_secs(10);
const WAIT_LIMIT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    LatencyBesideCatchUp,
    LatencyBesideCleaner,
    Restart,
}

/// Each case has its own cluster of this many nodes. Kafka's retention deletes whole files, so it has no cleaner to measure.
const CASES: [(&str, Case, u16, Against); 3] = [
    ("latency-beside-catch-up", Case::LatencyBesideCatchUp, 3, Against::FreshPeer),
    ("latency-beside-cleaner", Case::LatencyBesideCleaner, 3, Against::Baseline),
    ("restart", Case::Restart, 1, Against::FreshPeer),
];

pub fn case_names() -> impl Iterator<Item = String> {
    CASES.into_iter().map(|(name, ..)| name.to_owned())
}

pub fn run(script: &Script, lab: &Lab, backlog_program: &Path, report: &mut Report) -> Result<()> {
    for (name, case, nodes, against) in CASES {
        let cases = lab.selected(vec![(name.to_owned(), case)]);
        if cases.is_empty() {
            continue;
        }
        let (tools, program) = (Tools::new(script.clone(), &lab.dir)?, go::build("kafka", "storage_load", &lab.dir)?);
        let sides = round::sides(lab, against, script, nodes, Default::default());
        round::compare(lab, against, &sides, &cases, report, |side| {
            Ok(StorageBench { side, tools: &tools, lab, program: &program, backlog_program })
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
    /// Built from `load.go`.
    backlog_program: &'a Path,
}

impl Bench for StorageBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    fn measure(&self, case: &Case) -> Result<Figures> {
        match case {
            Case::LatencyBesideCatchUp => self.latency_beside_catch_up(),
            Case::LatencyBesideCleaner => self.latency_beside_cleaner(),
            Case::Restart => self.restart(),
        }
    }
}

impl StorageBench<'_> {
    fn latency_beside_catch_up(&self) -> Result<Figures> {
        let writer = HotPath { side: self.side, lab: self.lab, program: self.backlog_program };
        let mut backlog = Backlog::of_small_batches(&writer)?;
        page_cache::evict(&self.side.data_dir()?)?;
        self.latency_beside("beside-catch-up", || (0..10).try_for_each(|first| backlog.read_tenth(first).map(drop)))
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
        let mut command = self.command("paced", topic, LATENCY_RECORDS_PER_SECOND.into())?;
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
            self.stream(TOPIC, RECORD_BYTES * u64::from(PARTITIONS))?;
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
        let status = self.command("stream", topics, bytes / RECORD_BYTES / u64::from(PARTITIONS))?.status()?;
        ensure!(status.success(), "the stream to {topics} failed ({status})");
        Ok(())
    }

    fn command(&self, load: &str, topics: &str, count: u64) -> Result<Command> {
        let mut command = Command::new(self.program);
        command.args([load, &self.side.bootstrap()?, topics, &PARTITIONS.to_string(), &count.to_string()]);
        Ok(command)
    }
}

/// Parses the line `NAME VALUE`.
fn figure(line: &str, name: &str) -> Result<f64> {
    let value = line.strip_prefix(name).and_then(|value| value.trim().parse().ok());
    value.with_context(|| format!("no {name} in {line}"))
}

pub fn wait_until(what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
    let begin = Instant::now();
    while !condition()? {
        ensure!(begin.elapsed() < WAIT_LIMIT, "timed out after {} s waiting for {what}", WAIT_LIMIT.as_secs());
        sleep(Duration::from_millis(20));
    }
    Ok(())
}
