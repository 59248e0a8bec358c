//! The rounds of a comparison. The sides take turns, because two cores cannot sustain two clusters and a load tool.
//!
//! ```text
//!   warm peer   start, warm-up, cases   paused                resume, cases   paused                …  stop
//!   Duolog                              start, cases, stop                    start, cases, stop    …
//! ```
//! Duolog needs no warm-up, so it gets an empty cluster in each round. A JVM needs minutes, so the peer is kept.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::duolog::{Duolog, Setup};
use super::figures::Figures;
use super::measure::Sample;
use super::report::{BASELINE, DUOLOG, PEER, Report};
use super::script::Script;
use super::side::Side;
use super::table::RATE;
use super::{Lab, disk};

/// A peer is warm when a pass over the cases exceeds the best earlier rate by less than this factor.
const WARM_GAIN: f64 = 1.02;
/// One slow pass may be noise, so the JIT compilers must also have used less than this, in percent of a core.
const WARM_JIT_CPU_PERCENT: f64 = 10.0;
/// The reads of one run take at least this long in all.
const READ_SECONDS: f64 = 2.0;
/// A run waits until the brokers use less than this, in percent of a core, but no longer than [`QUIET_LIMIT`].
const QUIET_CPU_PERCENT: f64 = 50.0;
const QUIET_LIMIT: Duration = Duration::from_secs(5);

/// What Duolog is compared with. The peers include the baseline, if there is one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Against {
    /// A peer that is warmed up once and paused between its turns. Its failure detection must be off.
    WarmPeer,
    /// A peer that is restarted in each round, for cases that kill nodes or depend on the stored data.
    FreshPeer,
    Baseline,
    /// Duolog alone, for cases that are compared with other runs of Duolog.
    Itself,
    /// Duolog alone, in one round.
    Nothing,
}

/// A running cluster and its load tools, for one pass over the cases.
pub trait Bench {
    type Case;

    fn side(&self) -> &Side;

    fn measure(&self, case: &Self::Case) -> Result<Figures>;

    /// Runs the case for a peer's warm-up.
    fn warm(&self, case: &Self::Case) -> Result<Figures> {
        self.measure(case)
    }

    /// Runs `load`, which returns its record count and results, and adds the resource usage.
    fn sampled(&self, load: impl FnOnce() -> Result<(u64, Figures)>) -> Result<Figures> {
        let brokers = self.side().pids()?;
        let before = Sample::take(&brokers, None);
        let (records, mut figures) = load()?;
        figures.insert("records", records as f64);
        Sample::take(&brokers, None).add_use_since(&before, &mut figures);
        Ok(figures)
    }
}

/// Returns the clusters to compare and their names. The peer is first, so its warm-up also warms a shared load tool.
pub fn sides(lab: &Lab, against: Against, script: &Script, nodes: u16, setup: Setup) -> Vec<(&'static str, Side)> {
    let setup = Setup { round_trip_ms: setup.round_trip_ms.or(lab.round_trip_ms), ..setup };
    let duolog = |name: &'static str, binary: &Path, first: u16| {
        (name, Side::Duolog(Duolog::new(binary, lab.dir.join(name), first..first + nodes, setup.clone())))
    };
    let mut sides = Vec::new();
    if lab.has_peer && matches!(against, Against::WarmPeer | Against::FreshPeer) {
        sides.push((PEER, Side::Peer { script: script.clone(), nodes }));
    }
    sides.push(duolog(DUOLOG, &lab.server, 0));
    if !matches!(against, Against::Itself | Against::Nothing) {
        sides.extend(lab.baseline.as_deref().map(|binary| duolog(BASELINE, binary, nodes)));
    }
    sides
}

/// Measures the named cases on all sides. `prepare` is called before each pass. Stops the clusters even after a failure.
pub fn compare<'a, B: Bench>(
    lab: &Lab,
    against: Against,
    sides: &'a [(&'static str, Side)],
    cases: &[(String, B::Case)],
    report: &mut Report,
    prepare: impl Fn(&'a Side) -> Result<B>,
) -> Result<()> {
    let mut turn = |name: &str, side| {
        let bench = prepare(side)?;
        if !matches!(bench.side(), Side::Duolog(cluster) if cluster.setup().is_in_memory) {
            disk::wait_until_steady(&lab.dir)?;
        }
        cases.iter().try_for_each(|(case_name, case)| {
            let figures = run(lab, &bench, case).with_context(|| format!("case {case_name}, {name}"))?;
            report.add(case_name, name, figures)
        })
    };
    let rounds = if against == Against::Nothing { 1 } else { lab.rounds };
    let ([(name, peer @ Side::Peer { .. }), others @ ..], Against::WarmPeer) = (sides, against) else {
        let mut turns = (0..rounds).flat_map(|round| in_order(sides, round));
        return turns.try_for_each(|(name, side)| while_running(side, || turn(name, side)));
    };
    while_running(peer, || {
        warm_up(lab.warm_up_limit, &peer.pids()?, || {
            let bench = prepare(peer)?;
            cases.iter().map(|(_, case)| bench.warm(case)).collect()
        })?;
        for round in 0..rounds {
            if round > 0 {
                peer.resume()?;
            }
            turn(name, peer)?;
            peer.pause()?;
            in_order(others, round).try_for_each(|(name, side)| while_running(side, || turn(name, side)))?;
        }
        Ok(())
    })
}

/// Each round begins with the next side, so that a load tool that is still warming up favours none.
pub fn in_order<T>(sides: &[T], round: u32) -> impl Iterator<Item = &T> {
    sides.iter().cycle().skip(round as usize).take(sides.len())
}

/// Starts an empty cluster for `work`, and stops it even after a failure.
pub fn while_running<T>(side: &Side, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let result = side.start().and_then(|()| work());
    let stopped = side.stop();
    result.and_then(|value| stopped.map(|()| value))
}

/// Repeats `pass` until the peer's processes are warm or the time is up. The rate of a pass is the geometric mean over its runs.
pub fn warm_up(limit: Duration, pids: &[u32], mut pass: impl FnMut() -> Result<Vec<Figures>>) -> Result<()> {
    let (begin, mut best_rate) = (Instant::now(), 0.0_f64);
    while begin.elapsed() < limit {
        let before = Sample::take(pids, None);
        let runs = pass().context("in the peer's warm-up")?;
        let percent = Sample::take(pids, None).jit_cpu_percent_since(&before);
        let rates: Vec<f64> = runs.iter().filter_map(|run| run.get(RATE)).collect();
        let rate: f64 = rates.iter().map(|rate| rate.powf(1.0 / rates.len() as f64)).product();
        let seconds = begin.elapsed().as_secs();
        eprintln!("warm-up after {seconds} s: {rate:.0} records/s; the JIT compilers used {percent:.0} % of a core");
        if rate < best_rate * WARM_GAIN && percent < WARM_JIT_CPU_PERCENT {
            return Ok(());
        }
        best_rate = best_rate.max(rate);
    }
    eprintln!("the warm-up reached its limit of {} s before the peer was warm", limit.as_secs());
    Ok(())
}

/// Repeats a read until the reads have taken two seconds, and returns their medians. The rate is that of all reads together.
pub fn repeat_read(mut read: impl FnMut() -> Result<Figures>) -> Result<Figures> {
    let (mut reads, mut records, mut seconds) = (Vec::new(), 0.0, 0.0);
    while seconds < READ_SECONDS {
        let figures = read()?;
        let count = figures.require("records")?;
        ensure!(count > 0.0, "the consumer received no records");
        records += count;
        seconds += count / figures.require(RATE)?;
        reads.push(figures);
    }
    let mut figures = Figures::medians(&reads);
    figures.insert(RATE, records / seconds);
    figures.insert("reads", reads.len() as f64);
    Ok(figures)
}

/// Measures a case once the writes and the background work of earlier runs are done.
fn run<B: Bench>(lab: &Lab, bench: &B, case: &B::Case) -> Result<Figures> {
    let (begin, brokers) = (Instant::now(), bench.side().pids()?);
    while begin.elapsed() < QUIET_LIMIT {
        let before = Sample::take(&brokers, None);
        sleep(Duration::from_millis(250));
        if Sample::take(&brokers, None).broker_cpu_percent_since(&before) < QUIET_CPU_PERCENT {
            break;
        }
    }
    rustix::fs::sync();
    let fdatasync_ms = disk::fdatasync_ms(&lab.dir)?;
    let mut figures = bench.measure(case)?;
    figures.insert("fdatasync_ms", fdatasync_ms);
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_repeated_for_two_seconds_and_a_stall_lowers_its_rate() -> Result<()> {
        let mut reads = [400.0, 400.0, 50.0].into_iter().map(|rate| Figures::from([("records", 100.0), (RATE, rate)]));
        let figures = repeat_read(|| reads.next().context("too many reads"))?;
        assert_eq!((figures.get("reads"), figures.get(RATE)), (Some(3.0), Some(120.0)));
        Ok(())
    }
}
