//! The cases of a growing cluster. All nodes share one machine, so they measure work and not capacity.

mod splits;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::hot_path::HotPath;
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::load::LoadProcess;
use crate::measure::Sample;
use crate::report::{DUOLOG, Report};
use crate::round::{self, Against};
use crate::script::Script;
use crate::side::Side;
use crate::table::CPU;
use crate::{Lab, page_cache};

pub const NAMES: [&str; 5] = [SIX_NODES, REBALANCE, MOVE_LATENCY, SPLIT_GROWTH, SPLIT_PAUSE];
const SIX_NODES: &str = "scale-six-nodes";
const REBALANCE: &str = "scale-rebalance";
const MOVE_LATENCY: &str = "scale-move-latency";
const SPLIT_GROWTH: &str = "split-growth";
const SPLIT_PAUSE: &str = "split-pause";

/// In the cases without splits.
const DATA_GROUPS: u32 = 12;
/// Every node reports its size within this time.
const REPORT_DELAY: Duration = Duration::from_secs(2);

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    for case in NAMES.into_iter().filter(|case| lab.has_case(case)) {
        let data_groups = (!matches!(case, SPLIT_GROWTH | SPLIT_PAUSE)).then_some(DATA_GROUPS);
        let sides =
            |against, nodes| round::sides(lab, against, script, nodes, Setup { data_groups, ..Setup::default() });
        let on = |side: &Side, measure: fn(&HotPath) -> Result<Figures>| {
            round::while_running(side, || measure(&HotPath { side, lab, program }))
                .with_context(|| format!("case {case}"))
        };
        let alone = |nodes, measure| on(&sides(Against::Itself, nodes)[0].1, measure);
        for index in 0..lab.rounds {
            match case {
                SIX_NODES => report.add(case, DUOLOG, relate(&alone(3, work)?, alone(6, work)?)?)?,
                MOVE_LATENCY => report.add(case, DUOLOG, alone(3, move_latency)?)?,
                SPLIT_GROWTH => report.add(case, DUOLOG, alone(3, splits::growth)?)?,
                SPLIT_PAUSE => report.add(case, DUOLOG, alone(3, splits::pause)?)?,
                _ => {
                    for (name, side) in round::in_order(&sides(Against::FreshPeer, 3), index) {
                        report.add(case, name, on(side, rebalance)?)?;
                    }
                }
            }
        }
    }
    Ok(())
}

/// Writes about `mib` to the partitions of a topic, evenly.
fn fill(bench: &HotPath, partitions: u32, mib: u32) -> Result<LoadProcess> {
    let records = (mib << 10).next_multiple_of(partitions);
    let mut process = bench.spawn(&format!("-partitions {partitions} -records {records} large-batches"), 300)?;
    process.await_result()?;
    rustix::fs::sync();
    Ok(process)
}

fn stored_mib(cluster: &Duolog) -> Result<impl Iterator<Item = f64>> {
    sleep(REPORT_DELAY);
    Ok(cluster.wait_for_rest()?.into_iter().map(|bytes| bytes / f64::from(1 << 20)))
}

/// The fullest node, and the CPU time per record over all nodes, with 48 equally loaded partitions.
fn work(bench: &HotPath) -> Result<Figures> {
    bench.duolog()?.wait_for_rest()?;
    let _topic = fill(bench, 48, 240)?;
    Ok(Figures::from([
        ("fullest_node_mib", stored_mib(bench.duolog()?)?.fold(0.0, f64::max)),
        ("calls_cpu_us_per_record", bench.run("-partitions 48 -producers 48 calls")?.require(CPU)?),
        ("stream_cpu_us_per_record", bench.stream("-partitions 48 keyed")?.require(CPU)?),
    ]))
}

fn relate(three: &Figures, mut six: Figures) -> Result<Figures> {
    for name in three.names() {
        six.insert(&format!("{name}_with_3"), three.require(name)?);
        six.insert(&format!("{name}_to_3"), six.require(name)? / three.require(name)?);
    }
    Ok(six)
}

/// Adds a node, to which nothing moves yet.
pub fn add_paused(cluster: &Duolog, throttle: &str) -> Result<()> {
    cluster.balancer(&["pause"])?;
    cluster.balancer(&["set", "--throttle", throttle])?;
    cluster.add_nodes(1)?;
    sleep(REPORT_DELAY);
    Ok(())
}

fn even_out(cluster: &Duolog) -> Result<()> {
    cluster.balancer(&["resume"])?;
    cluster.wait_for_rest().map(drop)
}

/// The time in which a running fourth node gets its quarter of the replicas of 4 GiB. Kafka's copy is not yet on disk then.
fn rebalance(bench: &HotPath) -> Result<Figures> {
    let mut topic = fill(bench, DATA_GROUPS, 4 << 10)?;
    match bench.side {
        Side::Duolog(cluster) => add_paused(cluster, "0")?,
        Side::Peer { script, .. } => {
            let mut small = fill(bench, DATA_GROUPS, 600)?;
            script.call_unread(&["add-node", "3"])?;
            let brokers = bench.side.pids()?;
            let there_and_back = || (0..2).map(|_| small.request("reassign", &brokers)).collect();
            round::warm_up(bench.lab.warm_up_limit, &bench.side.pids()?, there_and_back)?;
            small.finish()?;
            rustix::fs::sync();
        }
    }
    page_cache::touch_free_memory(&bench.lab.dir, 4 << 30)?;
    let brokers = bench.side.pids()?;
    let (before, begin) = (Sample::take(&brokers, None), Instant::now());
    let mut figures = match bench.side {
        Side::Duolog(cluster) => even_out(cluster).map(|()| Figures::default())?,
        Side::Peer { .. } => topic.request("reassign", &brokers)?,
    };
    figures.insert("move_s", begin.elapsed().as_secs_f64());
    Sample::take(&brokers, None).add_use_since(&before, &mut figures);
    rustix::fs::sync();
    figures.insert("move_and_flush_s", begin.elapsed().as_secs_f64());
    if let Side::Duolog(cluster) = bench.side {
        figures.insert("moved_mib", stored_mib(cluster)?.nth(3).context("the fourth node reports no size")?);
    }
    Ok(figures)
}

/// Single records from the start to the end of the throttled moves to a fourth node. A failed send fails the case.
fn move_latency(bench: &HotPath) -> Result<Figures> {
    const LOAD: &str = "-partitions 12 -producers 12 calls";
    let (cluster, _topic) = (bench.duolog()?, fill(bench, DATA_GROUPS, 600)?);
    add_paused(cluster, "20MiB")?;
    let p99_before_ms = bench.run(LOAD)?.require("p99_ms")?;
    let mut load = bench.spawn(LOAD, 0)?;
    load.await_start()?;
    let begin = Instant::now();
    even_out(cluster)?;
    load.write_line("")?;
    let mut figures = load.await_result()?;
    figures.insert("move_s", begin.elapsed().as_secs_f64());
    figures.insert("p99_before_ms", p99_before_ms);
    figures.insert("p99_to_before", figures.require("p99_ms")? / p99_before_ms);
    figures.insert("moved_mib", stored_mib(cluster)?.nth(3).context("the fourth node reports no size")?);
    Ok(figures)
}
