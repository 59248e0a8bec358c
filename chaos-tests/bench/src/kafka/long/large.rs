//! The case `long-large`: a node with the default settings is filled, killed, copied to a second node, and emptied.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::{FILE_BYTES, FREED_BYTES, MIB, create_topic, node};
use crate::Lab;
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::kafka::hot_path::HotPath;
use crate::kafka::scale::add_paused;
use crate::kafka::storage::wait_until;
use crate::load::LoadProcess;
use crate::measure::Sample;
use crate::report::{DUOLOG, Report};
use crate::round::{self, Against};
use crate::script::Script;

pub const NAME: &str = "long-large";

const TOPIC: &str = "large";
const BYTES_MAX: u64 = 30_000_000_000;
const PARTITIONS: u64 = 1_000;
/// Records of 1 KiB. The cleaner does not pack batches of this size.
const BATCH_RECORDS: u64 = 16;
/// The values of one batch in each partition.
const ROUND_BYTES: u64 = PARTITIONS * BATCH_RECORDS * 1_024;
/// The share of the free disk that is copied at most. Both nodes use that disk, and the balancer demands spare room.
const COPIED_PERCENT: u64 = 35;
/// After a deletion, each of the three data groups may keep a segment that is partly dead.
const PARTLY_DEAD_BYTES: f64 = 3.0 * 256.0 * MIB;
/// Each of the four groups may keep 16 MiB of dead records in its active segment.
const EMPTY_BYTES: f64 = 4.0 * 16.0 * MIB;
/// A request for the metrics or the balance costs the nodes CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let sides = round::sides(lab, Against::Nothing, script, 1, Setup::default());
    let side = &sides[0].1;
    round::while_running(side, || measure(&HotPath { side, lab, program }, report))
}

fn measure(bench: &HotPath, report: &mut Report) -> Result<()> {
    let (cluster, shrink) = (bench.duolog()?, bench.lab.shrink);
    let mut add = |step: &str, figures: Figures| report.add(&format!("{NAME}-{step}"), DUOLOG, figures);
    let disk = rustix::fs::statvfs(cluster.dir())?;
    let free_bytes = disk.f_bavail * disk.f_frsize;
    let rounds = (BYTES_MAX.min(free_bytes / 2) / u64::from(shrink)).div_ceil(ROUND_BYTES);
    let window = node::IDLE_WINDOW / 2 / shrink;

    add("empty", node::idle(cluster, window)?)?;
    let flags = format!("-topic {TOPIC} -partitions {PARTITIONS} -batch {BATCH_RECORDS} -producers 4");
    let mut topic = create_topic(bench, &flags)?;
    add("partitions", node::idle(cluster, window)?)?;
    add("fill", topic.request(&format!("fill {rounds}"), &cluster.pids())?)?;
    add("start", node::start_after_kill(cluster)?)?;
    add("after-start", node::idle(cluster, window)?)?;
    add("idle", node::idle(cluster, window)?)?;
    let excess_rounds = rounds.saturating_sub(free_bytes * COPIED_PERCENT / 100 / ROUND_BYTES);
    add("trim", trim(cluster, &mut topic, excess_rounds)?)?;
    add("replica", add_replica(cluster, &mut topic)?)?;
    add("expiry", expire(cluster)?)
}

/// Deletes the oldest batches of each partition, to make room for the copy.
fn trim(cluster: &Duolog, topic: &mut LoadProcess, rounds: u64) -> Result<Figures> {
    let (begin, bytes) = (Instant::now(), (rounds * ROUND_BYTES) as f64);
    topic.request(&format!("delete {}", rounds * BATCH_RECORDS), &[])?;
    wait_until("the deletion of the oldest files", || {
        sleep(POLL_INTERVAL);
        Ok(cluster.metrics()?.sum(FREED_BYTES).is_some_and(|freed| freed >= bytes - PARTLY_DEAD_BYTES))
    })?;
    Ok(Figures::from([("deleted_mib", bytes / MIB), ("free_s", begin.elapsed().as_secs_f64())]))
}

/// The copy has no throttle. The rate and the latencies are those of the single records beside it.
fn add_replica(cluster: &Duolog, topic: &mut LoadProcess) -> Result<Figures> {
    add_paused(cluster, "0")?;
    topic.request("start", &[])?;
    let brokers = cluster.pids();
    let (begin, before) = (Instant::now(), topic.sample(&brokers));
    cluster.balancer(&["resume"])?;
    // The balancer is also at rest while it finds no room for a group, which is a third of the data.
    wait_until("the replicas of the second node", || {
        sleep(POLL_INTERVAL);
        Ok(matches!(cluster.wait_for_rest()?[..], [first, second] if second >= 0.8 * first))
    })?;
    let copy_s = begin.elapsed().as_secs_f64();
    topic.write_line("lap")?;
    let mut figures = topic.result_since(&before, &brokers)?;
    topic.request("stop", &[])?;
    figures.insert("copy_s", copy_s);
    for (id, bytes) in cluster.wait_for_rest()?.into_iter().enumerate() {
        figures.insert(&format!("node_{id}_mib"), bytes / MIB);
    }
    Ok(figures)
}

/// The time until both logs are empty. It includes a restart that shortens the interval of the retention check.
fn expire(cluster: &Duolog) -> Result<Figures> {
    let begin = Instant::now();
    cluster.topic_command(&["alter", TOPIC, "--config", "retention.ms=1s", "--yes"])?;
    let restart = cluster.restart_all(&[("DUOLOG_BROKER_RETENTION_CHECK_INTERVAL_MS", "1000")])?;
    let brokers = cluster.pids();
    let before = Sample::take(&brokers, None);
    wait_until("the deletion of the expired files", || {
        sleep(POLL_INTERVAL);
        let metrics = cluster.metrics()?;
        // The sizes are incomplete before the cleaner has run.
        let has_cleaned = metrics.is_positive_on_every_node(FREED_BYTES);
        Ok(has_cleaned && metrics.mean_of_nodes(FILE_BYTES).is_some_and(|bytes| bytes <= EMPTY_BYTES))
    })?;
    let mut figures = node::disk_use(cluster);
    figures.insert("free_s", begin.elapsed().as_secs_f64());
    figures.insert("restart_s", restart.as_secs_f64());
    Sample::take(&brokers, None).add_use_since(&before, &mut figures);
    Ok(figures)
}
