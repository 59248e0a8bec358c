//! The cases of backups and tiered storage. The S3 server shares the cores and the disk with the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::json;

use super::go;
use super::hot_path::{CALLS_64, HotPath, Load, STREAM_1K};
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::measure::{self, Sample};
use crate::proxy::{Delay, Proxy};
use crate::report::Report;
use crate::round::{self, Against};
use crate::script::Script;
use crate::side::{Side, send_signal};
use crate::table::{CPU, RATE};
use crate::{Lab, page_cache};

const TOPIC: &str = "backlog";
/// The topic configs with which every record leaves the local disk at the next retention check.
const TIERED: [&str; 2] = ["remote.storage.enable=true", "local.retention.ms=1000"];
const TIERING_LIMIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Conditions alternate this often, so that each gets the same share of the machine's noise.
const SLICE: Duration = Duration::from_secs(1);
const MIB: f64 = (1 << 20) as f64;
const CACHE_MIB: u32 = 192;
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
    for index in 0..lab.rounds {
        round::while_running(&store, || {
            for (name, case) in &cases {
                let (setup, proxy) = prepare(*case, script)?;
                let sides = round::sides(lab, Against::Baseline, script, 3, setup);
                for (side_name, side) in round::in_order(&sides, index) {
                    let loads = HotPath { side, lab, program: &program };
                    let bench = BucketBench { loads: &loads, cluster: loads.duolog()?, store: &store, proxy: &proxy };
                    let figures = round::while_running(side, || bench.measure(*case));
                    report.add(name, side_name, figures.with_context(|| format!("case {name}, {side_name}"))?)?;
                }
            }
            Ok(())
        })?;
        // Counts of requests and bytes need only one round.
        cases.retain(|(_, case)| !matches!(case, Case::SlowPartitions | Case::SecondBackup));
        if cases.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Returns the setup of a case's clusters, and a proxy in front of the store.
fn prepare(case: Case, script: &Script) -> Result<(Setup, Proxy)> {
    let environment = script.call(&["environment"])?;
    let environment: BTreeMap<&str, &str> = environment.lines().filter_map(|line| line.split_once('=')).collect();
    let server: SocketAddr = environment["AWS_ENDPOINT"].trim_start_matches("http://").parse()?;
    let delay_ms = if let Case::Read { delay_ms } = case { delay_ms } else { 0 };
    let proxy = Proxy::start(server, Delay { to_server: Duration::from_millis(delay_ms), to_client: Duration::ZERO })?;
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
        "bucket": { "url": environment["BUCKET_URL"], "options": options, "cache_bytes": CACHE_MIB << 20 },
        // The limit makes room for that cache. The log tail and the write buffers must not grow with it.
        "memory": { "limit_bytes": 2_u64 << 30, "log_tail_bytes": 48 << 20, "write_buffer_bytes": 32 << 20 },
        "broker": { "retention_check_interval_ms": check_interval_ms },
    });
    if matches!(case, Case::Memory) {
        config["bucket"]["cache_bytes"] = json!(SMALL_CACHE_MIB << 20);
    }
    Ok((Setup { config: Some(config), ..Setup::default() }, proxy))
}

/// The sums over some slices of a load.
#[derive(Clone, Copy, Default)]
struct Slices {
    records: f64,
    /// That of the store or of its substitute.
    cpu_s: f64,
    elapsed_s: f64,
}

impl Slices {
    fn rate(&self) -> f64 {
        self.records / self.elapsed_s
    }

    fn cores(&self) -> f64 {
        self.cpu_s / self.elapsed_s
    }
}

fn signal(processes: &[u32], signal: Signal) -> Result<()> {
    processes.iter().try_for_each(|pid| send_signal(*pid, signal))
}

struct BucketBench<'a> {
    loads: &'a HotPath<'a>,
    cluster: &'a Duolog,
    store: &'a Side,
    proxy: &'a Proxy,
}

impl BucketBench<'_> {
    fn measure(&self, case: Case) -> Result<Figures> {
        self.proxy.take();
        match case {
            Case::Produce(load) => self.produce(load),
            Case::Read { .. } => self.read(),
            Case::SlowPartitions => self.slow_partitions(),
            Case::SecondBackup => self.second_backup(),
            Case::Memory => self.memory(),
        }
    }

    /// A load on a tiered topic beside a first backup. A paused store stalls all uploads, which gives the rate without them.
    fn produce(&self, load: Load) -> Result<Figures> {
        let _backlog = self.fill(8, "")?;
        rustix::fs::sync();
        if load == STREAM_1K {
            self.loads.prepare_stream()?;
        }
        // The kernel shares the cores among sessions. One thread would get less than the store's threads.
        let spin = || LoadProcess::spawn(Command::new("setsid").args(["md5sum", "/dev/zero"]));
        let substitute = [spin()?, spin()?];
        let mut process = self.loads.spawn(&format!("-configs {} {load}", TIERED[0]), 0)?;
        process.await_start()?;
        let mut backup = LoadProcess::spawn(&mut self.cluster.backup_command())?;
        let (store, substitute) = (self.store.pids()?, substitute.each_ref().map(LoadProcess::pid));
        let [mut with, mut without, mut apart] = [Slices::default(); 3];
        let mut alternate = || {
            signal(&substitute, Signal::STOP)?;
            while with.elapsed_s < 2.0 * f64::from(self.loads.lab.seconds) && !backup.has_ended()? {
                self.add_slice(&mut with, &store, f64::INFINITY)?;
                self.add_slice(&mut without, &[], 0.0)?;
                self.add_slice(&mut apart, &substitute, with.cores())?;
            }
            anyhow::Ok(())
        };
        alternate().and(signal(&store, Signal::CONT))?;
        let uploaded_mib = self.metric("duolog_bucket_uploaded_bytes_total")? / MIB;
        process.write_line("")?;
        process.await_result()?;
        Ok(Figures::from([
            (RATE, with.rate()),
            ("rate_to_without", with.rate() / without.rate()),
            ("rate_to_without_apart_from_store", with.rate() / apart.rate()),
            ("store_cores", with.cores()),
            ("substitute_cores", apart.cores()),
            ("uploaded_mib_per_s", uploaded_mib / with.elapsed_s),
        ]))
    }

    /// Lets `processes` use up to `cores_max` for one slice, and pauses them again.
    fn add_slice(&self, slices: &mut Slices, processes: &[u32], cores_max: f64) -> Result<()> {
        let records = || self.metric("duolog_topic_records_in_total");
        let cpu_s = || processes.iter().map(|pid| measure::cpu_s(*pid)).sum::<f64>();
        let (records_before, cpu_before_s, begin) = (records()?, cpu_s(), Instant::now());
        while begin.elapsed() < SLICE {
            let is_over_limit = cpu_s() - cpu_before_s > cores_max * begin.elapsed().as_secs_f64();
            signal(processes, if is_over_limit { Signal::STOP } else { Signal::CONT })?;
            sleep(POLL_INTERVAL);
        }
        slices.records += records()? - records_before;
        slices.cpu_s += cpu_s() - cpu_before_s;
        slices.elapsed_s += begin.elapsed().as_secs_f64();
        signal(processes, Signal::STOP)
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
        self.cluster.topic_command(&[
            "alter",
            TOPIC,
            "--config",
            TIERED[0],
            "--config",
            &format!("{}ms", TIERED[1]),
        ])?;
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
