//! One round on one side: start → warm-up runs → { fdatasync probe → case → probe } × cases → stop.

use std::path::Path;

use anyhow::{Context, Result};

use super::measure::{Sample, fsync_probe};
use super::page_cache::PageCache;
use super::report::{Figures, Report};
use super::side::Side;

/// The cluster of one side and its load tool.
pub trait Bench {
    type Case;

    fn side(&self) -> &Side;

    /// Loads the cluster until its throughput is steady.
    fn warm(&mut self) -> Result<()>;

    fn measure(&mut self, case: &Self::Case) -> Result<Figures>;

    /// Runs `load`, which returns its message count and results, and adds the brokers' resource usage.
    fn sampled(&self, load: impl FnOnce() -> Result<(u64, Figures)>) -> Result<Figures> {
        let before = Sample::take(&self.side().pids()?);
        let (messages, mut figures) = load()?;
        let used = Sample::take(&self.side().pids()?).since(&before);
        figures.insert("broker_cpu_s_per_million", used.broker_cpu_s / messages as f64 * 1e6);
        figures.insert("rss_mib", used.rss_mib);
        figures.insert("rss_anon_mib", used.rss_anon_mib);
        figures.insert("disk_read_mib", used.disk_read_mib);
        figures.insert("other_cores", used.other_cores);
        Ok(figures)
    }
}

/// A case on one side, with their names in the report.
pub struct Run<C> {
    pub name: String,
    pub side: &'static str,
    pub case: C,
}

/// Runs one round. Stops the cluster even after a failure.
pub fn measure<B: Bench>(
    bench: &mut B,
    runs: &[Run<B::Case>],
    round: u32,
    dir: &Path,
    report: &mut Report,
) -> Result<()> {
    bench.side().start()?;
    let result = measure_started(bench, runs, round, dir, report);
    bench.side().stop()?;
    result
}

fn measure_started<B: Bench>(
    bench: &mut B,
    runs: &[Run<B::Case>],
    round: u32,
    dir: &Path,
    report: &mut Report,
) -> Result<()> {
    bench.warm()?;
    let mut page_cache = PageCache::new(dir)?;
    for Run { name, side, case } in runs {
        page_cache.fill()?;
        report.fsync(name, "before", &fsync_probe(dir)?);
        let figures = bench.measure(case).with_context(|| format!("case {name}, {side}, round {round}"))?;
        report.run(name, side, round, figures);
        report.fsync(name, "after", &fsync_probe(dir)?);
    }
    Ok(())
}

/// Repeats a warm-up run until its rate stops improving. Java's JIT compiler works for minutes; without warm-up, the
/// first case would show half of a reference broker's speed.
pub fn until_steady(mut run: impl FnMut() -> Result<f64>) -> Result<()> {
    const RUNS_MAX: u32 = 8;
    const CLEARLY_FASTER: f64 = 1.1;
    let mut best = 0.0;
    for _ in 0..RUNS_MAX {
        let rate = run()?;
        if rate < best * CLEARLY_FASTER {
            break;
        }
        best = rate;
    }
    Ok(())
}
