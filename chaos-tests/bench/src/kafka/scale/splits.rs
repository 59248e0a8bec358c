//! The cases in which the broker groups of a default cluster split.

use std::collections::BTreeSet;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{REPORT_DELAY, fill, stored_mib};
use crate::duolog::Duolog;
use crate::figures::Figures;
use crate::kafka::hot_path::HotPath;
use crate::load::LoadProcess;

const PARTITIONS: u32 = 48;
const DEFAULT_DATA_GROUPS: u32 = 3;
/// The figures are taken after this time even if the cleaners or the leaders have not settled.
const SETTLE_LIMIT: Duration = Duration::from_secs(90);
const BACKLOG_TOPIC: &str = "backlog";
const PROBE_TOPIC: &str = "probes";
/// The load goes on for this long after a kill or a split.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The fullest node and the busiest leader, after three nodes have grown to six and to twelve.
pub fn growth(bench: &HotPath) -> Result<Figures> {
    let cluster = bench.duolog()?;
    let mut topic = fill(bench, PARTITIONS, 960 / bench.lab.shrink)?;
    let mut figures = Figures::from([("busiest_leader_share_3", busiest_share(cluster, &mut topic)?)]);
    let (stored_before, disk_before) = (largest(stored_mib(cluster)?), disk_mib(cluster)?);
    for nodes in [6, 12] {
        let begin = Instant::now();
        cluster.add_nodes(nodes / 2)?;
        sleep(REPORT_DELAY);
        cluster.wait_for_rest()?;
        let move_s = begin.elapsed().as_secs_f64();
        settle(cluster, disk_before.iter().sum())?;
        for (name, value) in [
            ("move_s", move_s),
            ("fullest_node_to_before", largest(stored_mib(cluster)?) / stored_before),
            ("fullest_disk_to_before", largest(disk_mib(cluster)?) / largest(disk_before.iter().copied())),
            ("busiest_leader_share", busiest_share(cluster, &mut topic)?),
        ] {
            figures.insert(&format!("{name}_{nodes}"), value);
        }
    }
    Ok(figures)
}

fn largest(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}

/// The space of each node's replicas. Unlike the sizes that nodes report, it includes preallocation and the halves that are not freed yet.
fn disk_mib(cluster: &Duolog) -> Result<Vec<f64>> {
    let measure = |node: u32| -> Result<f64> {
        // A file that vanishes changes only the exit code.
        let output = Command::new("du").arg("-sm").arg(cluster.data_dir(node).join("groups")).output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(text.split_whitespace().next().context("du has printed nothing")?.parse()?)
    };
    (0..cluster.pids().len() as u32).map(measure).collect()
}

/// Waits until every node leads, and the cleaners have freed the other halves.
fn settle(cluster: &Duolog, before_mib: f64) -> Result<()> {
    let begin = Instant::now();
    while begin.elapsed() < SETTLE_LIMIT
        && (disk_mib(cluster)?.iter().sum::<f64>() > 1.03 * before_mib
            || !cluster.metrics()?.leads_data_on_every_node())
    {
        sleep(REPORT_DELAY);
    }
    Ok(())
}

/// Writes to all partitions evenly, and returns the largest share of these records that one node has acknowledged.
fn busiest_share(cluster: &Duolog, topic: &mut LoadProcess) -> Result<f64> {
    const RECORDS: &str = "duolog_topic_records_in_total";
    let before = cluster.metrics()?.by_node(RECORDS);
    topic.write_line("grow")?;
    topic.await_result()?;
    let after = cluster.metrics()?.by_node(RECORDS);
    let counts = Vec::from_iter(after.iter().zip(before).map(|(after, before)| after - before));
    let total: f64 = counts.iter().sum();
    ensure!(total > 0.0, "{RECORDS} has not grown");
    Ok(largest(counts) / total)
}

/// The longest wait of a producer during the split of a broker group with 4 GiB, and after kill -9 of its leader.
/// A failed send fails the case.
pub fn pause(bench: &HotPath) -> Result<Figures> {
    let (cluster, records) = (bench.duolog()?, (4 << 20) / bench.lab.shrink);
    let options = format!("-partitions {PARTITIONS} -step {DEFAULT_DATA_GROUPS} -records {records}");
    let mut backlog = bench.spawn(&format!("-topic {BACKLOG_TOPIC} {options} large-batches"), 300)?;
    backlog.await_result()?;
    rustix::fs::sync();
    let groups = broker_groups(cluster, BACKLOG_TOPIC)?;
    let mut written = groups.iter().step_by(DEFAULT_DATA_GROUPS as usize);
    ensure!(written.all(|group| *group == groups[0]), "the backlog is in several broker groups");

    let leader = cluster.leader(BACKLOG_TOPIC)?;
    let after_kill = probe(bench, "probes-of-kill", || bench.side.kill(leader), || bench.side.restart(leader))?;
    let split = || {
        let (group, bootstrap) = (groups[0].to_string(), cluster.bootstrap());
        cluster.command(&["cluster", "split", "--broker-group", &group, "--yes", "-b", &bootstrap]).map(drop)
    };
    let check = || {
        let probed = BTreeSet::from_iter(broker_groups(cluster, PROBE_TOPIC)?);
        ensure!(probed.len() > DEFAULT_DATA_GROUPS as usize, "the split has left one half without producers");
        Ok(())
    };
    probe(bench, PROBE_TOPIC, split, check)?.relative_to(&after_kill, "kill", &["max_ms"])
}

/// Sends single records to all broker groups during `event`. Calls `finish` before it deletes the topic.
fn probe(
    bench: &HotPath,
    topic: &str,
    event: impl FnOnce() -> Result<()>,
    finish: impl FnOnce() -> Result<()>,
) -> Result<Figures> {
    let mut load =
        bench.spawn(&format!("-topic {topic} -partitions 12 -producers 12 -bytes 16 -lead-in 5s calls"), 0)?;
    load.await_start()?;
    event()?;
    sleep(AFTERMATH);
    load.write_line("")?;
    let figures = load.await_result()?;
    finish()?;
    load.finish()?;
    Ok(figures)
}

/// The broker group of each partition.
fn broker_groups(cluster: &Duolog, topic: &str) -> Result<Vec<u64>> {
    let details = cluster.get(&format!("/api/v1/topics/{topic}"))?;
    let partitions = details["partitions"].as_array().with_context(|| format!("no partitions in {details}"))?;
    Ok(partitions.iter().filter_map(|partition| partition["broker_group"].as_u64()).collect())
}
