//! The tables of `docs/internals/benchmarks.md`. The cases of the first run by default.

use super::figures::rounded;
use super::report::{DUOLOG, PEER, Report};

pub struct Row {
    pub case: &'static str,
    /// The load, in words.
    pub label: &'static str,
    /// The figure of the rate and its unit. A load with a fixed rate has a latency instead.
    pub speed: (&'static str, &'static str),
    /// The figure of the brokers' CPU use and its unit.
    pub cpu: Option<(&'static str, &'static str)>,
}

pub const RATE: &str = "records_per_s";
pub const CPU: &str = "broker_cpu_us_per_record";
/// A peer whose JIT compilers used more than this during its runs was not warm, in percent of a core.
const COLD_JIT_CPU_PERCENT: f64 = 15.0;

pub const ROWS: [Row; 26] = [
    row("calls-1", "Kafka: 1 producer, single records"),
    row("calls-64", "Kafka: 64 producers, single records"),
    row("stream-1k", "Kafka: batches of 1 KiB records"),
    row("stream-100b", "Kafka: batches of 100 B records"),
    row("keyed-1000", "Kafka: batches to 1,000 partitions"),
    row("read-warm", "Kafka: read large batches, cached"),
    row("catch-up", "Kafka: read small batches, cold"),
    Row { speed: ("p99_ms", " ms at p99"), ..row("paced", "Kafka: fixed rate, 3 consumer groups") },
    Row { cpu: Some(("broker_cpu_percent", " % of a core")), ..row("idle", "Kafka: idle") },
    row("xfs-calls-1", "Kafka, on XFS: 1 producer"),
    row("xfs-calls-64", "Kafka, on XFS: 64 producers"),
    row("xfs-stream-1k", "Kafka, on XFS: batches of 1 KiB records"),
    row("flushed-calls-1", "Kafka flushes: 1 producer"),
    row("flushed-calls-64", "Kafka flushes: 64 producers"),
    row("flushed-stream-1k", "Kafka flushes: batches of 1 KiB records"),
    row("flushed-stream-100b", "Kafka flushes: batches of 100 B records"),
    row("flushed-keyed-1000", "Kafka flushes: 1,000 partitions"),
    row("nats-calls-1", "NATS: 1 producer, single records"),
    row("nats-calls-64", "NATS: 64 producers, single records"),
    row("rocketmq-send", "RocketMQ gRPC: send, 256 in flight"),
    row("rocketmq-receive", "RocketMQ gRPC: receive and ack"),
    Row {
        speed: ("late_p99_ms", " ms late at p99"),
        cpu: None,
        ..row("rocketmq-delay", "RocketMQ gRPC: 1,000 delayed messages/s")
    },
    row("rocketmq-classic-send", "RocketMQ classic: send, 256 in flight"),
    row("rocketmq-classic-push", "RocketMQ classic: push consumer"),
    row("partitions-calls-64", "Itself: 10,000 partitions vs 8, single"),
    row("partitions-stream", "Itself: 10,000 partitions vs 8, batches"),
];

/// Replication, then flush.
pub const MODES: [&str; 4] = ["sync-sync", "sync-async", "async-sync", "async-async"];
/// The clusters on which the modes are measured.
pub const ENVIRONMENTS: [Environment; 6] = [
    Environment { has_slow_flushes: false, round_trip_ms: 0 },
    Environment { has_slow_flushes: false, round_trip_ms: 2 },
    Environment { has_slow_flushes: false, round_trip_ms: 20 },
    Environment { has_slow_flushes: true, round_trip_ms: 0 },
    Environment { has_slow_flushes: true, round_trip_ms: 2 },
    Environment { has_slow_flushes: true, round_trip_ms: 20 },
];

/// The disks of a cluster, and the network between its nodes.
#[derive(Clone, Copy)]
pub struct Environment {
    pub has_slow_flushes: bool,
    pub round_trip_ms: u32,
}

impl Environment {
    pub fn disk(self) -> &'static str {
        if self.has_slow_flushes { "slow" } else { "fast" }
    }

    pub fn case(self, load: &str, mode: &str) -> String {
        format!("modes-{}-{}ms-{load}-{mode}", self.disk(), self.round_trip_ms)
    }
}

const fn row(case: &'static str, label: &'static str) -> Row {
    Row { case, label, speed: (RATE, ""), cpu: Some((CPU, " µs")) }
}

impl Row {
    /// The medians of Duolog and of the peer. The cases of 10,000 partitions have Duolog's 8 partitions as their peer.
    pub fn medians(&self, report: &Report, figure: &str) -> Option<(f64, f64)> {
        let own = || report.median(self.case, DUOLOG, &format!("{figure}_with_8"));
        report.median(self.case, DUOLOG, figure).zip(report.median(self.case, PEER, figure).or_else(own))
    }

    /// A cell is "Duolog / peer (ratio)".
    fn line(&self, report: &Report) -> Option<String> {
        let pair = |figure: &str| {
            self.medians(report, figure).map(|(ours, theirs)| format!("{} / {}", rounded(ours), rounded(theirs)))
        };
        let cell = |(figure, unit): (&str, &str)| {
            let (ours, theirs) = self.medians(report, figure)?;
            Some(format!("{}{unit} (**{:.2}**)", pair(figure)?, ours / theirs))
        };
        let cells = [cell(self.speed), self.cpu.and_then(cell), pair("busy_cores"), pair("peak_rss_mib_per_node")];
        line(&format!("`{}` | {}", self.case, self.label), cells)
    }
}

fn mode_line(report: &Report, environment: Environment, mode: &str) -> Option<String> {
    let median = |load: &str, figure: &str| report.median(&environment.case(load, mode), DUOLOG, figure).map(rounded);
    let latency = |load: &str| Some(format!("{} / {}", median(load, "p50_ms")?, median(load, "p99_ms")?));
    let cells = [median("calls-1", RATE), latency("calls-1"), median("calls-64", RATE), latency("calls-64")];
    line(&format!("{}, {} ms | `{}`", environment.disk(), environment.round_trip_ms, mode.replace('-', "/")), cells)
}

/// None if all cells are empty.
fn line(head: &str, cells: [Option<String>; 4]) -> Option<String> {
    let has_results = cells.iter().any(Option::is_some);
    has_results.then(|| format!("| {head} | {} |", cells.map(Option::unwrap_or_default).join(" | ")))
}

fn print_table(header: &str, lines: impl Iterator<Item = Option<String>>) {
    let lines: Vec<String> = lines.flatten().collect();
    if !lines.is_empty() {
        println!("\n| {header} |\n|---|---|---|---|---|---|\n{}", lines.join("\n"));
    }
}

/// Prints the rows that have results, in Markdown.
pub fn print(report: &Report) {
    print_table(
        "case | peer and load | records/s | broker CPU per record | busy cores | peak MiB per node",
        ROWS.iter().map(|row| row.line(report)),
    );
    print_table(
        "disk, round trip | durability | 1 producer: records/s | p50 / p99 ms | 64 producers: records/s | p50 / p99 ms",
        ENVIRONMENTS.into_iter().flat_map(|environment| MODES.map(|mode| mode_line(report, environment, mode))),
    );
    for Row { case, .. } in ROWS {
        if let Some(percent) = report.median(case, PEER, "jit_cpu_percent").filter(|used| *used > COLD_JIT_CPU_PERCENT)
        {
            println!(
                "{case}: the peer was not warm: JIT compilers used {percent:.0} % of a core; raise --warm-up-seconds"
            );
        }
    }
}
