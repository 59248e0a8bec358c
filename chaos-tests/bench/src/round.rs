//! The rounds of a comparison. The sides take turns, because two cores cannot sustain two clusters and a load tool.
//!
//! ```text
//!   warm peer   start, warm-up, cases   paused                resume, cases   paused                …  stop
//!   Duolog                              start, cases, stop                    start, cases, stop    …
//! ```
//! Duolog needs no warm-up, so it gets an empty cluster in each round. A JVM needs minutes, so the peer is kept.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use duolog_local_cluster::SecurityFiles;

use super::Lab;
use super::duolog::Duolog;
use super::figures::Figures;
use super::measure::{Sample, fdatasync_ms};
use super::report::{BASELINE, DUOLOG, PEER, Report};
use super::script::Script;
use super::side::Side;

/// A peer is warm when its JIT compilers use less than this during a pass over the cases, in percent of a core.
const WARM_JIT_CPU_PERCENT: f64 = 5.0;
/// A run waits until the brokers use less than this, in percent of a core, but no longer than [`QUIET_LIMIT`].
const QUIET_CPU_PERCENT: f64 = 50.0;
const QUIET_LIMIT: Duration = Duration::from_secs(5);

/// What Duolog is compared with. All but `Nothing` include the baseline, if there is one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Against {
    /// A peer that is warmed up once and paused between its turns. Its failure detection must be off.
    WarmPeer,
    /// A peer that is restarted in each round, for cases that kill nodes or depend on the stored data.
    FreshPeer,
    Baseline,
    /// Duolog alone, in one round.
    Nothing,
}

/// A running cluster and its load tools, for one pass over the cases.
pub trait Bench {
    type Case;

    fn side(&self) -> &Side;

    fn measure(&self, case: &Self::Case) -> Result<Figures>;

    /// Runs the case for a peer's warm-up.
    fn warm(&self, case: &Self::Case) -> Result<()> {
        self.measure(case).map(drop)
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
pub fn sides(
    lab: &Lab,
    against: Against,
    script: &Script,
    nodes: u16,
    secure: Option<&SecurityFiles>,
) -> Vec<(&'static str, Side)> {
    let duolog = |name, binary| (name, Side::Duolog(Duolog::new(binary, &lab.dir, nodes).secured_by(secure)));
    let mut sides = Vec::new();
    if lab.has_peer && matches!(against, Against::WarmPeer | Against::FreshPeer) {
        sides.push((PEER, Side::Peer { script: script.clone(), nodes }));
    }
    sides.push(duolog(DUOLOG, &lab.server));
    sides.extend(lab.baseline.as_ref().filter(|_| against != Against::Nothing).map(|binary| duolog(BASELINE, binary)));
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
        warm_up(lab, peer, || {
            let bench = prepare(peer)?;
            cases.iter().try_for_each(|(_, case)| bench.warm(case))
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
fn in_order<T>(sides: &[T], round: u32) -> impl Iterator<Item = &T> {
    sides.iter().cycle().skip(round as usize).take(sides.len())
}

fn while_running(side: &Side, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let result = side.start().and_then(|()| work());
    result.and(side.stop())
}

/// Repeats `pass` until the peer is warm or the time is up.
fn warm_up(lab: &Lab, peer: &Side, pass: impl Fn() -> Result<()>) -> Result<()> {
    let (begin, brokers) = (Instant::now(), peer.pids()?);
    while begin.elapsed() < lab.warm_up_limit {
        let before = Sample::take(&brokers, None);
        pass().context("in the peer's warm-up")?;
        let percent = Sample::take(&brokers, None).jit_cpu_percent_since(&before);
        eprintln!("warm-up after {} s: the JIT compilers used {percent:.0} % of a core", begin.elapsed().as_secs());
        if percent < WARM_JIT_CPU_PERCENT {
            break;
        }
    }
    Ok(())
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
    let fdatasync_ms = fdatasync_ms(&lab.dir)?;
    let mut figures = bench.measure(case)?;
    figures.insert("fdatasync_ms", fdatasync_ms);
    Ok(figures)
}
