//! The table of `docs/internals/benchmarks.md`. Its cases run by default.

use super::figures::rounded;
use super::report::{DUOLOG, PEER, Report};

pub struct Row {
    pub case: &'static str,
    /// The load, in words.
    pub label: &'static str,
    /// The figure of the brokers' CPU use and its unit. None if the row shows the lateness instead.
    pub cpu: Option<(&'static str, &'static str)>,
}

pub const RATE: &str = "records_per_s";
/// A peer whose JIT compilers used more than this during its runs was not warm, in percent of a core.
const COLD_JIT_CPU_PERCENT: f64 = 15.0;
const PER_RECORD: Option<(&str, &str)> = Some(("broker_cpu_us_per_record", "µs"));

pub const ROWS: [Row; 10] = [
    Row { case: "calls-1", label: "Kafka: 1 producer, single records", cpu: PER_RECORD },
    Row { case: "calls-64", label: "Kafka: 64 producers, single records", cpu: PER_RECORD },
    Row { case: "stream-1k", label: "Kafka: batches of 1 KiB records", cpu: PER_RECORD },
    Row { case: "stream-100b", label: "Kafka: batches of 100 B records", cpu: PER_RECORD },
    Row { case: "idle", label: "Kafka: idle", cpu: Some(("broker_cpu_percent", "% of a core")) },
    Row { case: "rocketmq-send", label: "RocketMQ gRPC: send, 256 in flight", cpu: PER_RECORD },
    Row { case: "rocketmq-receive", label: "RocketMQ gRPC: receive and ack", cpu: PER_RECORD },
    Row { case: "rocketmq-delay", label: "RocketMQ gRPC: 1,000 delayed messages/s", cpu: None },
    Row { case: "rocketmq-classic-send", label: "RocketMQ classic: send, 256 in flight", cpu: PER_RECORD },
    Row { case: "rocketmq-classic-push", label: "RocketMQ classic: push consumer", cpu: PER_RECORD },
];

/// Prints the rows that have results, in Markdown. A cell is "Duolog / peer (ratio)".
pub fn print(report: &Report) {
    let mut lines = Vec::new();
    for Row { case, label, cpu } in ROWS {
        let cell = |figure: &str, unit: &str| {
            let (ours, theirs) = (report.median(case, DUOLOG, figure)?, report.median(case, PEER, figure)?);
            Some(format!("{} / {}{unit} (**{:.2}**)", rounded(ours), rounded(theirs), ours / theirs))
        };
        let cells = match cpu {
            Some((figure, unit)) => {
                [cell(RATE, ""), cell(figure, &format!(" {unit}")), cell("tool_cpu_us_per_record", " µs")]
            }
            None => [cell("late_p99_ms", " ms late at p99"), None, None],
        };
        if cells.iter().any(Option::is_some) {
            lines.push(format!("| `{case}` | {label} | {} |", cells.map(Option::unwrap_or_default).join(" | ")));
        }
    }
    if !lines.is_empty() {
        println!("\n| case | peer and load | records/s | broker CPU per record | load tool CPU per record |");
        println!("|---|---|---|---|---|\n{}", lines.join("\n"));
    }
    for Row { case, .. } in ROWS {
        if let Some(percent) = report.median(case, PEER, "jit_cpu_percent").filter(|used| *used > COLD_JIT_CPU_PERCENT)
        {
            println!(
                "{case}: the peer was not warm: JIT compilers used {percent:.0} % of a core; raise --warm-up-seconds"
            );
        }
    }
}
