//! The cases whose load is `chaos-tests/bench/load/kafka/load.go`.

use std::path::Path;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::backlog::{self, Backlog};
use crate::duolog::Duolog;
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::measure::ThreadTimes;
use crate::round::{self, Bench};
use crate::side::Side;
use crate::table::{CPU, RATE};
use crate::{Lab, counts, disk, page_cache};

/// The arguments of the program for a load.
pub type Load = &'static str;

pub const IDLE: Load = "idle";
pub const CALLS_1: Load = "calls";
pub const CALLS_64: Load = "-producers 64 calls";
pub const STREAM_1K: Load = "stream";
pub const STREAM_100B: Load = "-bytes 100 stream";
pub const KEYED_1000: Load = "-partitions 1000 -bytes 200 keyed";
pub const PACED: Load = "-partitions 100 -producers 4 -rate 2000 -groups 3 paced";
const PACED_LIGHT: Load = "-producers 32 -rate 600 paced";
const FLUSHED: &str = "-configs flush.messages=1";
const SHARE: Load = "-partitions 4 -consumers 16 share";

/// About what all replicas of a stream write.
const STREAM_BYTES_PER_SECOND: u64 = 1 << 30;
const KILLS: usize = 3;

#[derive(Clone, Copy)]
pub enum Case {
    /// The rate and the resource usage of a load.
    Load(Load),
    /// The same for a load that writes gigabytes.
    Stream(Load),
    /// [`STREAM_1K`], and the bytes of Duolog's three replicas relative to the disk's best rate.
    StreamAndDisk,
    /// A load on a topic with `flush.messages=1`, which makes Kafka flush before it acknowledges.
    Flushed(Load),
    /// A load on a topic with this durability, such as `sync-async`.
    Mode(Load, &'static str),
    /// The latency of independent senders to their consumer, relative to that of [`CALLS_1`].
    PacedToLone,
    /// Reads of large batches from the page cache. The first read after the write has figures of its own.
    ReadWarm,
    /// 16 share consumers drain 4 partitions, with these further flags.
    Share(&'static str),
    /// [`CALLS_64`] before and while a backlog of small batches is packed.
    Packing,
    /// The counts per entry and per record under a load. Counting slows the nodes down.
    Counts(Load),
    /// A load on 8 partitions, then on 10,000.
    Partitions(Load),
    /// An idle cluster and [`CALLS_64`], without and with 5,000 idle connections.
    Connections,
    /// The peak resident memory of a node after the loads of the table.
    Memory,
    /// The longest wait of [`CALLS_1`] when its leader is killed.
    LeaderKill,
    /// The CPU time of a fetch that watches 1,000 partitions, of which one gets records.
    WideFetch,
    /// Sends of RocketMQ's classic protocol through another node, relative to sends at the leader.
    Forwarded { in_flight: u32 },
    /// The CPU time of the busiest thread, in a stream to one broker group.
    BusiestThread,
}

pub struct HotPath<'a> {
    pub side: &'a Side,
    pub lab: &'a Lab,
    pub program: &'a Path,
}

impl Bench for HotPath<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    fn measure(&self, case: &Case) -> Result<Figures> {
        match *case {
            Case::Load(CALLS_1) => self.run_with_control(CALLS_1),
            Case::Load(load) => self.run(load),
            Case::Stream(load) => self.stream(load),
            Case::StreamAndDisk => self.stream_and_disk(),
            Case::Flushed(load @ (CALLS_1 | CALLS_64)) => self.run(&format!("{FLUSHED} {load}")),
            Case::Flushed(load) => self.stream(&format!("{FLUSHED} {load}")),
            Case::Mode(STREAM_1K, mode) => self.stream(&format!("-durability {mode} {STREAM_1K}")),
            Case::Mode(load, mode) => self.run(&format!("-lead-in 300ms -durability {mode} {load}")),
            Case::PacedToLone => self.run(PACED_LIGHT)?.relative_to(&self.run(CALLS_1)?, "lone", &["p50_ms"]),
            Case::ReadWarm => self.read_warm(),
            Case::Share(flags) => self.run(&format!("{flags} -records 600000 {SHARE}")),
            Case::Packing => self.packing(),
            Case::Counts(load) => self.counts(load),
            Case::Partitions(load) => self.partitions(load),
            Case::Connections => self.connections(),
            Case::Memory => self.memory(),
            Case::LeaderKill => self.leader_kills(),
            Case::WideFetch => self.wide_fetch(),
            Case::Forwarded { in_flight } => self.forwarded(in_flight),
            Case::BusiestThread => self.busiest_thread(),
        }
    }

    /// A JVM compiles what is called often, so the warm-up spends its time on small requests.
    fn warm(&self, case: &Case) -> Result<Figures> {
        match *case {
            Case::Load(IDLE) => self.run_for(CALLS_64, 8),
            Case::Load(load) => self.run_for(load, 8),
            Case::Stream(load) => self.run_for(load, 2),
            Case::StreamAndDisk => self.run_for(STREAM_1K, 2),
            Case::Flushed(load @ (CALLS_1 | CALLS_64)) => self.run_for(&format!("{FLUSHED} {load}"), 8),
            Case::Flushed(load) => self.run_for(&format!("{FLUSHED} {load}"), 2),
            Case::Share(flags) => {
                self.run_for(&format!("{flags} -records 400000 -poll 100 {SHARE}"), 20)?;
                self.measure(case)
            }
            _ => self.measure(case),
        }
    }
}

impl HotPath<'_> {
    pub fn run(&self, load: &str) -> Result<Figures> {
        self.run_for(load, self.lab.seconds)
    }

    fn run_for(&self, load: &str, seconds: u32) -> Result<Figures> {
        let brokers = self.side.pids()?;
        let mut process = self.spawn(load, seconds)?;
        let figures = process.measure(&brokers)?;
        process.finish()?;
        Ok(figures)
    }

    /// Like `run`, with the disk's control loop beside the measurement.
    pub fn run_with_control(&self, load: &str) -> Result<Figures> {
        let brokers = self.side.pids()?;
        let mut process = self.spawn(load, self.lab.seconds)?;
        process.await_start()?;
        let before = process.sample(&brokers);
        let figures = disk::with_control(&self.lab.dir, || process.result_since(&before, &brokers))?;
        process.finish()?;
        Ok(figures)
    }

    pub fn stream(&self, load: &str) -> Result<Figures> {
        self.prepare_stream()?;
        self.run(load)
    }

    pub fn prepare_stream(&self) -> Result<()> {
        page_cache::touch_free_memory(&self.lab.dir, STREAM_BYTES_PER_SECOND * u64::from(self.lab.seconds + 1))
    }

    fn stream_and_disk(&self) -> Result<Figures> {
        if matches!(self.side, Side::Peer { .. }) {
            return self.stream(STREAM_1K);
        }
        let disk_bytes_per_s = disk::best_bytes_per_s(&self.lab.dir)?;
        let mut figures = self.stream(STREAM_1K)?;
        figures.insert("disk_best_mb_per_s", disk_bytes_per_s / 1e6);
        figures.insert("rate_to_disk", 3.0 * 1024.0 * figures.require(RATE)? / disk_bytes_per_s);
        Ok(figures)
    }

    fn read_warm(&self) -> Result<Figures> {
        let mut backlog = Backlog::of_large_batches(self)?;
        let first = backlog.read_all()?;
        // Kafka's writeback must not run beside the other reads.
        rustix::fs::sync();
        let mut figures = round::repeat_read(|| backlog.read_all())?;
        for name in [RATE, CPU, "disk_read_mib"] {
            figures.insert(&format!("first_{name}"), first.require(name)?);
        }
        backlog.delete()?;
        Ok(figures)
    }

    /// The packing is requested, because the cleaner would wait for a pause of the writes.
    fn packing(&self) -> Result<Figures> {
        let (cluster, _backlog) = (self.duolog()?, Backlog::of_small_batches(self)?);
        let alone = self.run(CALLS_64)?;
        let (mut figures, duration) = thread::scope(|scope| {
            let begin = Instant::now();
            let cleaning = scope.spawn(move || cluster.clean().map(|()| begin.elapsed()));
            anyhow::Ok((self.run(CALLS_64)?, cleaning.join().expect("cleaning does not panic")?))
        })?;
        figures.insert("rate_to_alone", figures.require(RATE)? / alone.require(RATE)?);
        figures.insert("p99_alone_ms", alone.require("p99_ms")?);
        figures.insert("packing_s", duration.as_secs_f64());
        figures.insert("packed_bytes_per_byte", cluster.packed_bytes_per_node()? / backlog::BYTES as f64);
        Ok(figures)
    }

    fn counts(&self, load: Load) -> Result<Figures> {
        // The load must outlast the counting.
        let mut process = self.spawn(load, self.lab.seconds + 1)?;
        process.await_start()?;
        let figures = counts::measure(self.duolog()?, self.lab.seconds)?;
        process.finish()?;
        Ok(figures)
    }

    fn partitions(&self, load: Load) -> Result<Figures> {
        let few = self.stream(load)?;
        let mut many = self.stream(&format!("-partitions 10000 {load}"))?;
        for name in [RATE, CPU, "busy_cores", "peak_rss_mib_per_node"] {
            many.insert(&format!("{name}_with_8"), few.require(name)?);
        }
        many.insert("rate_to_8_partitions", many.require(RATE)? / few.require(RATE)?);
        Ok(many)
    }

    fn connections(&self) -> Result<Figures> {
        const COUNT: u32 = 5_000;
        let (alone, idle) = (self.run(CALLS_64)?, self.run(IDLE)?);
        let mut holder = self.spawn(&format!("-connections {COUNT} idle"), self.lab.seconds)?;
        let (holding, beside) = (holder.measure(&self.side.pids()?)?, self.run(CALLS_64)?);
        let open = self.duolog()?.metrics()?.sum("duolog_kafka_connections").unwrap_or_default();
        ensure!(open >= COUNT.into(), "expected {COUNT} open connections, found {open}");
        holder.finish()?;
        let added_mib = holding.require("rss_anon_mib")? - idle.require("rss_anon_mib")?;
        Ok(Figures::from([
            ("kib_per_connection", added_mib * 1024.0 / f64::from(COUNT)),
            ("peak_rss_mib_per_node", beside.require("peak_rss_mib_per_node")?),
            ("idle_cpu_percent", holding.require("broker_cpu_percent")?),
            ("idle_cpu_percent_without", idle.require("broker_cpu_percent")?),
            (RATE, beside.require(RATE)?),
            ("rate_to_without", beside.require(RATE)? / alone.require(RATE)?),
        ]))
    }

    fn memory(&self) -> Result<Figures> {
        const PEAK: &str = "peak_rss_mib_per_node";
        self.run(CALLS_64)?;
        self.run(STREAM_100B)?;
        Ok(Figures::from([(PEAK, self.run(STREAM_1K)?.require(PEAK)?)]))
    }

    /// Returns the median and the maximum over the kills.
    fn leader_kills(&self) -> Result<Figures> {
        let mut waits_ms = (0..KILLS).map(|_| self.leader_kill()).collect::<Result<Vec<_>>>()?;
        waits_ms.sort_by(f64::total_cmp);
        Ok(Figures::from([("no_ack_ms", waits_ms[KILLS / 2]), ("no_ack_ms_max", waits_ms[KILLS - 1])]))
    }

    /// The program waits for its last acknowledgement, however long the fail-over takes.
    fn leader_kill(&self) -> Result<f64> {
        let mut process = self.spawn(CALLS_1, 2)?;
        let leader = process.await_start()?.require("leader")? as u32;
        sleep(Duration::from_millis(200));
        self.side.kill(leader)?;
        let wait_ms = process.await_result()?.require("max_ms")?;
        process.finish()?;
        self.side.restart(leader)?;
        Ok(wait_ms)
    }

    /// The runs without a consumer enclose the others, so that a drift of the machine's speed cancels out.
    fn wide_fetch(&self) -> Result<Figures> {
        let [before, mut wide, narrow, after] =
            self.run_each("-partitions 3000 -rate 100 watched", [0, 1_000, 1, 0])?;
        let unwatched_us = f64::midpoint(before.require(CPU)?, after.require(CPU)?);
        let per_fetch_us = |run: &Figures| -> Result<f64> {
            Ok((run.require(CPU)? - unwatched_us) * run.require("records")? / run.require("fetches")?)
        };
        wide.insert("fetch_cpu_us", per_fetch_us(&wide)?);
        wide.insert("fetch_cpu_us_with_1", per_fetch_us(&narrow)?);
        wide.insert("unwatched_cpu_us_per_record", unwatched_us);
        Ok(wide)
    }

    fn forwarded(&self, in_flight: u32) -> Result<Figures> {
        let load =
            format!("-partitions 24 -producers {in_flight} -name-servers {} classic", self.duolog()?.name_servers());
        let [at_leader, forwarded] = self.run_each(&load, [0, 1])?;
        forwarded.relative_to(&at_leader, "leader", &[RATE, CPU, "reordered"])
    }

    /// Runs a load that takes a number for each of its measurements.
    fn run_each<const N: usize>(&self, load: &str, numbers: [u32; N]) -> Result<[Figures; N]> {
        let brokers = self.side.pids()?;
        let mut process = self.spawn(load, self.lab.seconds)?;
        let mut runs = numbers.map(|_| Figures::default());
        for (run, number) in runs.iter_mut().zip(numbers) {
            process.write_line(&number.to_string())?;
            *run = process.measure(&brokers)?;
        }
        process.finish()?;
        Ok(runs)
    }

    fn busiest_thread(&self) -> Result<Figures> {
        self.prepare_stream()?;
        let brokers = self.side.pids()?;
        let mut process = self.spawn("-partitions 24 -one-leader bulk", self.lab.seconds)?;
        process.await_start()?;
        let before = process.sample(&brokers);
        let threads_before = ThreadTimes::take(&brokers);
        let mut figures = process.result_since(&before, &brokers)?;
        let threads = ThreadTimes::take(&brokers).since(&threads_before);
        process.finish()?;
        let mib = figures.require("records")? / 1024.0;
        let shards = threads.iter().filter(|(name, _)| name == "shard");
        figures.insert("busiest_thread_us_per_mib", threads.iter().map(|(_, us)| *us).fold(0.0, f64::max) / mib);
        figures.insert("busiest_shard_us_per_mib", shards.map(|(_, us)| *us).fold(0.0, f64::max) / mib);
        Ok(figures)
    }

    pub fn spawn(&self, load: &str, seconds: u32) -> Result<LoadProcess> {
        let mut command = Command::new(self.program);
        command.args(["-bootstrap", &self.side.bootstrap()?, "-seconds", &seconds.to_string()]);
        if let Some(dir) = self.side.security_dir() {
            command.arg("-security").arg(dir);
        }
        LoadProcess::spawn(command.args(load.split_whitespace()))
    }

    pub fn duolog(&self) -> Result<&Duolog> {
        let Side::Duolog(cluster) = self.side else { bail!("this case reads Duolog's metrics") };
        Ok(cluster)
    }
}
