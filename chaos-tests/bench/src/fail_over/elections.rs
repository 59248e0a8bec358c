//! The elections in a cluster without faults. Duolog and the baseline run at the same time, so they share the machine's noise.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use duolog_local_cluster::isolate;

use super::Run;
use crate::duolog::{Duolog, Setup};
use crate::figures::Figures;
use crate::kafka::go;
use crate::kafka::hot_path::{CALLS_64, HotPath, STREAM_1K};
use crate::load::LoadProcess;
use crate::preload;
use crate::report::Report;
use crate::side::Side;

const BUSY_LOOPS: usize = 16;

/// What runs beside the producers of single records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stress {
    Streams,
    BusyLoops,
}

pub fn under_full_load(run: &Run, report: &mut Report) -> Result<()> {
    measure(run, Setup::default(), Stress::Streams, report)
}

/// A disk that is as slow as the others is no reason for a transfer.
pub fn on_slow_disks(run: &Run, report: &mut Report) -> Result<()> {
    let preload = Some(preload::build("slow_disk", &run.lab.dir)?);
    measure(run, Setup { preload, ..Setup::default() }, Stress::Streams, report)
}

pub fn beside_busy_loops(run: &Run, report: &mut Report) -> Result<()> {
    measure(run, Setup::default(), Stress::BusyLoops, report)
}

fn measure(run: &Run, setup: Setup, stress: Stress, report: &mut Report) -> Result<()> {
    let program = go::build("kafka", "load", &run.lab.dir)?;
    let clusters = run.clusters(setup).into_iter();
    let sides: Vec<_> = clusters.map(|(name, cluster)| (name, Side::Duolog(cluster))).collect();
    sides.iter().try_for_each(|(_, side)| side.start())?;
    let loop_count = if stress == Stress::BusyLoops { BUSY_LOOPS } else { 0 };
    let loops = (0..loop_count).map(|_| busy_loop()).collect::<Result<Vec<_>>>()?;
    thread::scope(|scope| {
        let benches = sides.iter().map(|(name, side)| (name, HotPath { side, lab: run.lab, program: &program }));
        let threads: Vec<_> = benches.map(|(name, bench)| (name, scope.spawn(move || load(&bench, stress)))).collect();
        threads
            .into_iter()
            .try_for_each(|(name, thread)| report.add(run.case, name, thread.join().expect("the load does not panic")?))
    })?;
    drop(loops);
    sides.iter().try_for_each(|(_, side)| side.stop())
}

/// Linux may share the CPU by session, so each loop has its own, as each node has. The loop ends with the driver.
fn busy_loop() -> Result<LoadProcess> {
    let mut command = Command::new("sh");
    isolate(command.args(["-c", "while kill -0 $PPID; do :; done"]));
    LoadProcess::spawn(&mut command)
}

fn load(bench: &HotPath, stress: Stress) -> Result<Figures> {
    let (cluster, seconds) = (bench.duolog()?, bench.lab.election_seconds);
    let before = counts(cluster)?;
    ensure!(before.require("elections")? > 0.0, "the logs do not show the first elections: unset RUST_LOG");
    let mut calls = bench.spawn(&format!("-bytes 100 {CALLS_64}"), seconds)?;
    calls.await_start()?;
    let (begin, sample, mut failed_streams) = (Instant::now(), calls.sample(&cluster.pids()), 0);
    while stress == Stress::Streams && begin.elapsed().as_secs() < seconds.into() {
        // Each stream is deleted and cleaned, so that the disk suffices. An election can fail those requests.
        if let Err(error) = bench.run(STREAM_1K).and_then(|_| cluster.clean()) {
            eprintln!("a stream has failed: {error:#}");
            failed_streams += 1;
        }
    }
    let (mut figures, after) = (calls.result_since(&sample, &cluster.pids())?, counts(cluster)?);
    for name in after.names() {
        figures.insert(name, after.require(name)? - before.require(name)?);
    }
    figures.insert("failed_streams", failed_streams.into());
    Ok(figures)
}

fn counts(cluster: &Duolog) -> Result<Figures> {
    let mut figures = count_leaders(&cluster.logs()?);
    let terms = cluster.metrics()?.mean_of_nodes("duolog_broker_group_term");
    figures.insert("new_terms", terms.context("the metrics have no terms")?);
    Ok(figures)
}

/// Counts the leaders in the nodes' logs, because no metric tells `elections` from `transfers`.
/// A leader came by a transfer if the leader of the term before has named it.
fn count_leaders(logs: &[String]) -> Figures {
    // Both hold a broker group, a term and a node.
    let (mut leaders, mut named) = (BTreeSet::new(), BTreeSet::new());
    for (node, log) in (0_u64..).zip(logs) {
        let mut led_terms = BTreeMap::new();
        for line in log.lines() {
            let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
            let Some(group) = field("broker_group=") else { continue };
            if let Some(term) = field("term=").filter(|_| line.contains("became leader")) {
                led_terms.insert(group, term);
                leaders.insert((group, term, node));
            } else if let (Some(to), Some(term)) = (field("to="), led_terms.get(&group)) {
                if line.contains("leadership was not transferred") {
                    named.remove(&(group, term + 1, to));
                } else if line.contains("transferring leadership") || line.contains("transferred leadership") {
                    named.insert((group, term + 1, to));
                }
            }
        }
    }
    let transfers = leaders.intersection(&named).count();
    Figures::from([("elections", (leaders.len() - transfers) as f64), ("transfers", transfers as f64)])
}

#[cfg(test)]
mod tests {
    use super::count_leaders;

    #[test]
    fn only_a_completed_transfer_is_no_election() {
        let first = "became leader broker_group=1 term=1
            transferring leadership to the preferred leader broker_group=1 to=1
            became leader broker_group=1 term=3";
        let second = "became leader broker_group=1 term=2
            became leader broker_group=2 term=2
            transferring leadership to the preferred leader broker_group=1 to=0
            leadership was not transferred broker_group=1 to=0";
        assert_eq!(count_leaders(&[first.into(), second.into()]).to_string(), "elections=3.00 transfers=1.00");
    }
}
