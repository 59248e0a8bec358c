//! The cases of backups and tiered storage. The S3 server shares the cores and the disk with the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::go;
use super::hot_path::{CALLS_64, HotPath, Load, STREAM_1K};
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::measure::{self, Sample};
use crate::report::{DUOLOG, Report};
use crate::s3_proxy::Proxy;
use crate::script::Script;
use crate::side::Side;
use crate::table::{CPU, RATE};
use crate::{Lab, page_cache, round};

const TOPIC: &str = "backlog";
/// The topic configs with which every record leaves the local disk at the next retention check.
const TIERED: [&str; 2] = ["remote.storage.enable=true", "local.retention.ms=1000"];
const TIERING_LIMIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MIB: f64 = (1 << 20) as f64;
const SMALL_CACHE_MIB: u32 = 64;
/// In `bucket-slow-partitions`, the producers and the retention check are this much faster than in real time.
const TIME_FACTOR: u32 = 60;

#[derive(Clone, Copy)]
enum Case {
    Produce(Load),
    Read { delay_ms: u64 },
    SlowPartitions,
    SecondBackup,
    Memory,
}

const CASES: [(&str, Case); 7] = [
    ("bucket-produce-calls", Case::Produce(CALLS_64)),
    ("bucket-produce-stream", Case::Produce(STREAM_1K)),
    ("bucket-read", Case::Read { delay_ms: 0 }),
    ("bucket-read-30ms", Case::Read { delay_ms: 30 }),
    ("bucket-slow-partitions", Case::SlowPartitions),
    ("bucket-second-backup", Case::SecondBackup),
    ("bucket-memory", Case::Memory),
];

pub fn case_names() -> Vec<String> {
    CASES.map(|(name, _)| name.to_owned()).into()
}

/// Returns the script for a server with ports of its own.
pub fn install() -> Result<Script> {
    Ok(Script::install("s3")?.with("S3_BASE_PORT", "28402"))
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    let program = go::build("kafka", "load", &lab.dir)?;
    let store = Side::Peer { script: script.clone(), nodes: 1 };
    let mut cases = lab.selected(CASES.map(|(name, case)| (name.to_owned(), case)).into());
    for _ in 0..lab.rounds {
        round::while_running(&store, || {
            cases.iter().try_for_each(|(name, case)| {
                let figures = measure(*case, script, &store, lab, &program).with_context(|| format!("case {name}"))?;
                report.add(name, DUOLOG, figures)
            })
        })?;
        // Only rates need several rounds.
        cases.retain(|(_, case)| matches!(case, Case::Produce(_) | Case::Read { .. }));
        if cases.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Runs a case on an empty cluster.
fn measure(case: Case, script: &Script, store: &Side, lab: &Lab, program: &Path) -> Result<Figures> {
    let environment = script.call(&["environment"])?;
    let environment: BTreeMap<&str, &str> = environment.lines().filter_map(|line| line.split_once('=')).collect();
    let server: SocketAddr = environment["AWS_ENDPOINT"].trim_start_matches("http://").parse()?;
    let delay_ms = if let Case::Read { delay_ms } = case { delay_ms } else { 0 };
    let proxy = Proxy::start(server, Duration::from_millis(delay_ms))?;
    // The proxy costs CPU.
    let needs_proxy = delay_ms > 0 || matches!(case, Case::SlowPartitions | Case::SecondBackup);
    let options = json!({
        "endpoint": format!("http://{}", if needs_proxy { proxy.address } else { server }),
        "region": environment["AWS_REGION"],
        "access_key_id": environment["AWS_ACCESS_KEY_ID"],
        "secret_access_key": environment["AWS_SECRET_ACCESS_KEY"],
    });
    let check_interval_ms = if matches!(case, Case::SlowPartitions) { 300_000 / TIME_FACTOR } else { 1_000 };
    let mut config = json!({
        "bucket": { "url": environment["BUCKET_URL"], "options": options },
        "broker": { "retention_check_interval_ms": check_interval_ms },
    });
    if matches!(case, Case::Memory) {
        config["bucket"]["cache_bytes"] = json!(SMALL_CACHE_MIB << 20);
    }
    let setup = Setup { config: Some(config), ..Setup::default() };
    let side = Side::Duolog(Duolog::new(&lab.server, lab.dir.join(DUOLOG), 0..3, setup));
    let loads = HotPath { side: &side, lab, program };
    let bench = BucketBench { loads: &loads, cluster: loads.duolog()?, store, proxy };
    round::while_running(&side, || match case {
        Case::Produce(load) => bench.produce(load),
        Case::Read { .. } => bench.read(),
        Case::SlowPartitions => bench.slow_partitions(),
        Case::SecondBackup => bench.second_backup(),
        Case::Memory => bench.memory(),
    })
}

struct BucketBench<'a> {
    loads: &'a HotPath<'a>,
    cluster: &'a Duolog,
    store: &'a Side,
    proxy: Proxy,
}

impl BucketBench<'_> {
    /// A load on a plain topic, and then on a tiered topic beside a first backup.
    fn produce(&self, load: Load) -> Result<Figures> {
        let _backlog = self.fill(8, "")?;
        let without = self.produce_beside(load, false)?;
        let mut with = self.produce_beside(&format!("-configs {} {load}", TIERED[0]), true)?;
        let ratio = with.require(RATE)? / without.require(RATE)?;
        // The store counts only as far as it took cores that the load had used.
        let cores_left = thread::available_parallelism()?.get() as f64 - with.require("store_cores")?;
        with.insert("rate_to_without", ratio);
        with.insert("rate_to_without_apart_from_store", ratio * (without.require("busy_cores")? / cores_left).max(1.0));
        for name in [RATE, CPU, "busy_cores"] {
            with.insert(&format!("{name}_without"), without.require(name)?);
        }
        Ok(with)
    }

    /// The measurement ends early if the backup does.
    fn produce_beside(&self, load: &str, has_backup: bool) -> Result<Figures> {
        let (lab, nodes, store) = (self.loads.lab, self.cluster.pids(), self.store.pids()?);
        rustix::fs::sync();
        if load.ends_with(STREAM_1K) {
            self.loads.prepare_stream()?;
        }
        let mut process = self.loads.spawn(load, 0)?;
        process.await_start()?;
        let (begin, before, store_before) = (Instant::now(), process.sample(&nodes), Sample::take(&store, None));
        let uploaded_before = self.metric("duolog_bucket_uploaded_bytes_total")?;
        let mut backup = has_backup.then(|| LoadProcess::spawn(&mut self.cluster.backup_command())).transpose()?;
        while begin.elapsed().as_secs() < lab.seconds.into()
            && !backup.as_mut().map_or(Ok(false), LoadProcess::has_ended)?
        {
            sleep(POLL_INTERVAL);
        }
        process.write_line("")?;
        let mut figures = process.result_since(&before, &nodes)?;
        figures.insert("store_cores", Sample::take(&store, None).broker_cpu_percent_since(&store_before) / 100.0);
        let uploaded_mib = (self.metric("duolog_bucket_uploaded_bytes_total")? - uploaded_before) / MIB;
        figures.insert("uploaded_mib_per_s", uploaded_mib / begin.elapsed().as_secs_f64());
        figures.insert("measured_s", begin.elapsed().as_secs_f64());
        // The topic stays, because the cleaner would free its files during the next measurement.
        Ok(figures)
    }

    /// One consumer reads a backlog from the cold disk, and then from the cold bucket.
    fn read(&self) -> Result<Figures> {
        let (mut backlog, nodes, store) = (self.fill(8, "")?, self.cluster.pids(), self.store.pids()?);
        page_cache::evict(self.cluster.dir())?;
        let local = backlog.request("0 1", &nodes)?;
        self.move_to_bucket()?;
        page_cache::evict(&self.store.data_dir()?)?;
        let before = Sample::take(&store, None);
        let mut figures = backlog.request("0 1", &nodes)?;
        figures.insert("store_cores", Sample::take(&store, None).broker_cpu_percent_since(&before) / 100.0);
        figures.insert("rate_to_local", figures.require(RATE)? / local.require(RATE)?);
        figures.insert("loaded_bytes_per_byte", self.loaded_bytes_per_byte(&figures)?);
        for name in [RATE, CPU, "busy_cores"] {
            figures.insert(&format!("{name}_local"), local.require(name)?);
        }
        Ok(figures)
    }

    /// 1,000 partitions with 1 KiB/s each, in accelerated time.
    fn slow_partitions(&self) -> Result<Figures> {
        self.proxy.take();
        let _backlog = self.fill(1_000, &format!("-rate {} -configs {}", 1_000 * TIME_FACTOR, TIERED.join(",")))?;
        self.wait_until_tiered()?;
        let (sent, gib) = (self.proxy.take(), self.backlog_records(1_000) as f64 / MIB);
        Ok(Figures::from([
            ("writes_per_gib", f64::from(sent.writes) / gib),
            ("reads_per_gib", f64::from(sent.reads) / gib),
        ]))
    }

    fn second_backup(&self) -> Result<Figures> {
        let back_up = || {
            let begin = Instant::now();
            LoadProcess::spawn(&mut self.cluster.backup_command())?.finish().context("the backup failed")?;
            anyhow::Ok((self.proxy.take().bytes as f64 / MIB, begin.elapsed().as_secs_f64()))
        };
        let mut backlog = self.fill(8, "")?;
        let (first_mib, first_s) = back_up()?;
        backlog.request("grow", &[])?;
        let (second_mib, second_s) = back_up()?;
        Ok(Figures::from([
            ("first_mib", first_mib),
            ("first_s", first_s),
            ("second_s", second_s),
            ("second_percent_of_first", 100.0 * second_mib / first_mib),
        ]))
    }

    /// 50 consumers read a partition each: from the disk, and then through a small cache.
    fn memory(&self) -> Result<Figures> {
        let (mut backlog, nodes) = (self.fill(50, "")?, self.cluster.pids());
        let mut read = || {
            thread::scope(|scope| {
                let (reading, mut peak_mib) = (scope.spawn(|| backlog.request("each", &nodes)), 0.0);
                while !reading.is_finished() {
                    peak_mib = nodes.iter().map(|pid| measure::memory_mib(*pid, "RssAnon:")).fold(peak_mib, f64::max);
                    sleep(POLL_INTERVAL);
                }
                anyhow::Ok((reading.join().expect("a read does not panic")?, peak_mib))
            })
        };
        let (_, local_mib) = read()?;
        self.move_to_bucket()?;
        let (figures, peak_mib) = read()?;
        Ok(Figures::from([
            (RATE, figures.require(RATE)?),
            ("peak_anon_mib_per_node", peak_mib),
            ("peak_anon_mib_per_node_local", local_mib),
            ("added_memory_to_cache", (peak_mib - local_mib) / f64::from(SMALL_CACHE_MIB)),
            ("loaded_bytes_per_byte", self.loaded_bytes_per_byte(&figures)?),
        ]))
    }

    /// Twice `--load-mib`, which by default exceeds the caches of the three nodes.
    fn backlog_records(&self, partitions: u64) -> u64 {
        (2 * self.loads.lab.load_bytes / 1024).next_multiple_of(partitions)
    }

    fn fill(&self, partitions: u64, flags: &str) -> Result<LoadProcess> {
        let records = self.backlog_records(partitions);
        let load = format!("-topic {TOPIC} -partitions {partitions} -records {records} {flags} large-batches");
        let mut process = self.loads.spawn(&load, 300)?;
        process.await_result()?;
        Ok(process)
    }

    /// The cleaner must not free the local files during the next read.
    fn move_to_bucket(&self) -> Result<()> {
        self.cluster.topic_command(&["alter", TOPIC, "--config", TIERED[0], "--config", TIERED[1]])?;
        self.wait_until_tiered()?;
        self.cluster.clean()
    }

    /// Waits until no record is local.
    fn wait_until_tiered(&self) -> Result<()> {
        let begin = Instant::now();
        loop {
            let text = self.cluster.topic_command(&["describe", TOPIC, "--output", "json"])?;
            let topic: serde_json::Value = serde_json::from_str(&text)?;
            let mut partitions = topic["partitions"].as_array().context("the topic has no partitions")?.iter();
            let is_local = |partition: &&serde_json::Value| {
                partition["high_watermark"].is_null() || partition["local_start_offset"] != partition["high_watermark"]
            };
            let Some(local) = partitions.find(is_local) else { return Ok(()) };
            ensure!(begin.elapsed() < TIERING_LIMIT, "still local after {} s: {local}", TIERING_LIMIT.as_secs());
            sleep(Duration::from_millis(250));
        }
    }

    /// Above 1 if the cache dropped records before they were read.
    fn loaded_bytes_per_byte(&self, read: &Figures) -> Result<f64> {
        Ok(self.metric("duolog_tiered_read_bytes_total")? / (1024.0 * read.require("records")?))
    }

    fn metric(&self, name: &str) -> Result<f64> {
        self.cluster.metrics()?.sum(name).with_context(|| format!("there is no metric {name}"))
    }
}
