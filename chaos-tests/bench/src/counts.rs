//! What a Duolog cluster does per Raft entry and per record, summed over its nodes. Counts vary less than times.
//!
//! A count whose source is not available is omitted.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::duolog::{Duolog, Metrics};
use super::figures::Figures;
use super::measure::{schedstat, threads};

/// Counts for `seconds`. The cluster must be under a steady load.
pub fn measure(cluster: &Duolog, seconds: u32) -> Result<Figures> {
    let before = Counters::read(cluster)?;
    let system_calls_per_s = system_calls_per_s(&cluster.pids(), seconds);
    sleep(Duration::from_secs(seconds.into()).saturating_sub(before.at.elapsed()));
    let after = Counters::read(cluster)?;
    let increase = |read: &dyn Fn(&Counters) -> Option<f64>| Some(read(&after)? - read(&before)?);
    let entries = increase(&|counters| counters.metrics.mean_of_nodes("duolog_broker_group_applied_index"));
    let records = increase(&|counters| counters.metrics.sum("duolog_topic_records_in_total"));
    let (entries, records) = entries.zip(records).context("the metrics have no entries or no records")?;
    let wake_ups = after.runs.iter().map(|(thread, runs)| runs - before.runs.get(thread).unwrap_or(&0.0));
    let counts = [
        ("wake_ups", wake_ups.reduce(|sum, runs| sum + runs)),
        ("system_calls", system_calls_per_s.map(|rate| rate * (after.at - before.at).as_secs_f64())),
        ("node_messages", increase(&|counters| counters.node_messages)),
    ];
    let mut figures = Figures::from([("records_per_entry", records / entries)]);
    for (name, count) in counts.into_iter().filter_map(|(name, count)| Some((name, count?))) {
        figures.insert(&format!("{name}_per_entry"), count / entries);
        figures.insert(&format!("{name}_per_record"), count / records);
    }
    Ok(figures)
}

struct Counters {
    at: Instant,
    metrics: Metrics,
    /// How often each thread was put on a CPU, after a wait or after preemption.
    runs: BTreeMap<PathBuf, f64>,
    node_messages: Option<f64>,
}

impl Counters {
    fn read(cluster: &Duolog) -> Result<Counters> {
        let runs = |thread: PathBuf| schedstat(&thread, 2).map(|runs| (thread, runs));
        Ok(Counters {
            at: Instant::now(),
            metrics: cluster.metrics()?,
            runs: threads(&cluster.pids()).filter_map(runs).collect(),
            node_messages: node_messages(cluster),
        })
    }
}

/// The TCP segments with data that the open connections between the nodes have sent, in both directions. Needs `ss`.
fn node_messages(cluster: &Duolog) -> Option<f64> {
    let ports: Vec<String> = cluster.node_ports().map(|port| format!("sport = :{port} or dport = :{port}")).collect();
    let output = Command::new("ss").args(["--tcp", "--info", "--numeric", &ports.join(" or ")]).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let counts = text.split_whitespace().filter_map(|word| word.strip_prefix("data_segs_out:")?.parse::<f64>().ok());
    counts.reduce(|sum, count| sum + count)
}

/// Needs `perf` and the permission to use tracepoints.
fn system_calls_per_s(pids: &[u32], seconds: u32) -> Option<f64> {
    const EVENT: &str = "raw_syscalls:sys_enter";
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x,", "-e", EVENT, "-p", &pids.join(","), "--", "sleep", &seconds.to_string()]);
    let output = perf.output().ok()?;
    let text = String::from_utf8_lossy(&output.stderr);
    let count: f64 = text.lines().find(|line| line.contains(EVENT))?.split(',').next()?.parse().ok()?;
    (count > 0.0).then(|| count / f64::from(seconds))
}
