//! The cases `long-old-…`: a node with the files and rows of a much larger one. The selected cases share that node.
//!
//! ```text
//!   start    fill, settle, kill -9, idle                     the baseline runs only this
//!   calls    calls-64 on it and on an empty node, in turns
//!   growth   free files, fill to four times the size, settle, kill -9, idle, free files
//! ```

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{create_topic, node};
use crate::Lab;
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::kafka::hot_path::{CALLS_64, HotPath};
use crate::load::LoadProcess;
use crate::measure::Sample;
use crate::report::{DUOLOG, Report};
use crate::round::{self, Against};
use crate::script::Script;
use crate::side::Side;
use crate::table::{CPU, RATE};

pub const START: &str = "long-old-start";
pub const CALLS: &str = "long-old-calls";
pub const GROWTH: &str = "long-old-growth";

const BATCHES_PER_PARTITION: u32 = 6_000;
/// The node has settled when it has used less than this, in percent of a core, for [`node::IDLE_WINDOW`].
const SETTLED_CPU_PERCENT: f64 = 20.0;
/// The longest wait for that, per [`BATCHES_PER_PARTITION`].
const SETTLE_LIMIT: Duration = Duration::from_secs(180);
const AFTER_START: Duration = Duration::from_secs(60);

/// The deletions at each size.
const DELETIONS: u32 = 11;
/// The records of 64 KiB in a deletion: two files.
const DELETED_RECORDS: u32 = 32;
const FREE_LIMIT: Duration = Duration::from_secs(300);

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    for (name, side) in &round::sides(lab, Against::Baseline, script, 1, setup()) {
        round::while_running(side, || measure(&HotPath { side, lab, program }, name, report))?;
    }
    Ok(())
}

fn setup() -> Setup {
    Setup { config: Some(serde_json::json!({ "log": { "segment_size_bytes": 1 << 20 } })), ..Setup::default() }
}

fn measure(bench: &HotPath, name: &str, report: &mut Report) -> Result<()> {
    let (cluster, lab) = (bench.duolog()?, bench.lab);
    let mut oldest = OldestTopic::write(bench)?;
    let mut topic = create_topic(bench, "-partitions 1000 -bytes 300")?;
    report.add("long-old-fill", name, fill(bench, &mut topic, 1)?)?;
    report.add(START, name, node::start_after_kill(cluster)?)?;
    let idle = idle_after_start(bench)?;
    report.add("long-old-idle", name, idle.clone())?;
    if name == DUOLOG && lab.has_case(CALLS) {
        for round in 0..lab.rounds {
            report.add(CALLS, name, calls(bench, round)?)?;
        }
    }
    if name == DUOLOG && lab.has_case(GROWTH) {
        let free = oldest.free_files(cluster)?;
        report.add("long-old-free", name, free.clone())?;
        report.add("long-old-growth-fill", name, fill(bench, &mut topic, 3)?)?;
        report.add("long-old-growth-start", name, node::start_after_kill(cluster)?)?;
        let names = ["broker_cpu_percent", "rss_anon_mib", "log_files"];
        report.add("long-old-growth-idle", name, idle_after_start(bench)?.relative_to(&idle, "before", &names)?)?;
        let free = oldest.free_files(cluster)?.relative_to(&free, "before", &["free_ms", "first_free_ms"])?;
        report.add("long-old-growth-free", name, free)?;
    }
    Ok(())
}

/// Writes `times` the batches of the old node, and waits for the packing that they cause.
fn fill(bench: &HotPath, topic: &mut LoadProcess, times: u32) -> Result<Figures> {
    let (brokers, shrink) = (bench.side.pids()?, bench.lab.shrink);
    let mut figures = topic.request(&format!("fill {}", times * (BATCHES_PER_PARTITION / shrink)), &brokers)?;
    eprintln!("filled, and waiting for the node to settle: {figures}");
    let (begin, mut busy_at) = (Instant::now(), Instant::now());
    while busy_at.elapsed() < node::IDLE_WINDOW / shrink && begin.elapsed() < SETTLE_LIMIT * times / shrink {
        let before = Sample::take(&brokers, None);
        sleep(Duration::from_secs(3) / shrink);
        if Sample::take(&brokers, None).broker_cpu_percent_since(&before) >= SETTLED_CPU_PERCENT {
            busy_at = Instant::now();
        }
    }
    figures.insert("busy_after_fill_s", (busy_at - begin).as_secs_f64());
    Ok(figures)
}

fn idle_after_start(bench: &HotPath) -> Result<Figures> {
    sleep(AFTER_START / bench.lab.shrink);
    node::idle(bench.duolog()?, node::IDLE_WINDOW / bench.lab.shrink)
}

/// One pair of runs. The old node is suspended during the other run, which its background work would slow down.
fn calls(bench: &HotPath, round: u32) -> Result<Figures> {
    let HotPath { lab, program, .. } = *bench;
    let side = &Side::Duolog(Duolog::new(&lab.server, lab.dir.join("empty"), 1..2, setup()));
    let on_empty = || -> Result<Figures> {
        bench.side.pause()?;
        let figures = round::while_running(side, || HotPath { side, lab, program }.run(CALLS_64));
        bench.side.resume()?;
        bench.duolog()?.wait_ready()?;
        figures
    };
    let (old, empty) = if round.is_multiple_of(2) {
        (bench.run(CALLS_64)?, on_empty()?)
    } else {
        let empty = on_empty()?;
        (bench.run(CALLS_64)?, empty)
    };
    old.relative_to(&empty, "empty", &[RATE, CPU])
}

/// A topic of one partition that is written first, so that it has the oldest files of its broker group to itself.
struct OldestTopic {
    process: LoadProcess,
    log_dir: PathBuf,
    start_offset: u32,
}

impl OldestTopic {
    fn write(bench: &HotPath) -> Result<OldestTopic> {
        let mut process = create_topic(bench, "-partitions 1 -bytes 65536")?;
        process.request(&format!("fill {}", (2 * DELETIONS + 2) * DELETED_RECORDS), &[])?;
        // A file's name begins with its first log index, and no other group has come as far.
        let paths = node::files(bench.duolog()?).into_iter().map(|(path, _)| path);
        let newest = paths.filter(|path| node::is_log_file(path)).max_by(|a, b| a.file_name().cmp(&b.file_name()));
        let log_dir = newest.as_deref().and_then(Path::parent).context("the node has no log file")?.to_owned();
        Ok(OldestTopic { process, log_dir, start_offset: 0 })
    }

    /// The node runs with a short cleaner interval meanwhile, so that the time is that of the cleaner's work.
    fn free_files(&mut self, cluster: &Duolog) -> Result<Figures> {
        cluster.restart_all(&[("DUOLOG_LOG_CLEANER_INTERVAL_MS", "5")])?;
        let runs = (0..DELETIONS).map(|_| self.free_file(cluster)).collect::<Result<Vec<_>>>()?;
        let mut figures = Figures::medians(&runs);
        figures.insert("first_free_ms", runs[0].require("free_ms")?);
        cluster.restart_all(&[])?;
        Ok(figures)
    }

    /// The time from a DeleteRecords request until the oldest file is deleted. Its renaming to an archive does not count.
    fn free_file(&mut self, cluster: &Duolog) -> Result<Figures> {
        let mut files = node::files(cluster);
        files.retain(|(path, bytes)| path.starts_with(&self.log_dir) && node::is_log_file(path) && *bytes >= 64 << 10);
        let (path, _) = files.into_iter().min().context("the broker group has no log file")?;
        let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        self.start_offset += DELETED_RECORDS;
        let begin = Instant::now();
        self.process.write_line(&format!("delete {}", self.start_offset))?;
        self.process.await_result()?;
        let request_ms = begin.elapsed().as_secs_f64() * 1e3;
        while file.metadata()?.nlink() > 0 {
            ensure!(begin.elapsed() < FREE_LIMIT, "{} still exists after {FREE_LIMIT:?}", path.display());
            sleep(Duration::from_millis(1));
        }
        let elapsed = begin.elapsed();
        // The other files of this deletion must be gone before the next.
        sleep((elapsed * 2).clamp(Duration::from_millis(300), Duration::from_secs(5)));
        Ok(Figures::from([("request_ms", request_ms), ("free_ms", elapsed.as_secs_f64() * 1e3)]))
    }
}
