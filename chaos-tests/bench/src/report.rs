//! The results of all runs, and their file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::figures::{Figures, rounded};

/// The names of the sides.
pub const DUOLOG: &str = "duolog";
pub const BASELINE: &str = "baseline";
pub const PEER: &str = "peer";

pub struct Report {
    path: PathBuf,
    /// Case → side → one run per round. The file holds this as JSON.
    runs: BTreeMap<String, BTreeMap<String, Vec<Figures>>>,
    /// The cases that this process has measured.
    measured: BTreeSet<String>,
}

impl Report {
    /// An empty report, which overwrites the file with its first run.
    pub fn new(path: PathBuf) -> Report {
        Report { path, runs: BTreeMap::new(), measured: BTreeSet::new() }
    }

    /// Continues the report in the file.
    pub fn open(path: PathBuf) -> Result<Report> {
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let runs = serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))?;
        Ok(Report { runs, ..Report::new(path) })
    }

    /// Adds a run and saves the report. The first run of a case replaces the case's results from the file.
    pub fn add(&mut self, case: &str, side: &str, figures: Figures) -> Result<()> {
        println!("{case}, {side}: {figures}");
        if self.measured.insert(case.to_owned()) {
            self.runs.remove(case);
        }
        self.runs.entry(case.to_owned()).or_default().entry(side.to_owned()).or_default().push(figures);
        let text = serde_json::to_string_pretty(&self.runs)? + "\n";
        fs::write(&self.path, text).with_context(|| format!("cannot write {}", self.path.display()))
    }

    /// The median over the rounds.
    pub fn median(&self, case: &str, side: &str, figure: &str) -> Option<f64> {
        Figures::medians(self.runs.get(case)?.get(side)?).get(figure)
    }

    /// Duolog's median divided by that of `side`.
    pub fn ratio(&self, case: &str, side: &str, figure: &str) -> Option<f64> {
        Some(self.median(case, DUOLOG, figure)? / self.median(case, side, figure)?).filter(|ratio| ratio.is_finite())
    }

    /// Prints the medians of every figure, and Duolog's ratios to the other sides.
    pub fn print(&self) {
        let line = |name: &str, cells: [String; 5]| {
            println!("{name:<40}{}", cells.map(|cell| format!("{cell:>12}")).concat().trim_end());
        };
        for (case, sides) in &self.runs {
            println!();
            line(case, [DUOLOG, PEER, "ratio", BASELINE, "ratio"].map(str::to_owned));
            for name in sides.values().flatten().flat_map(Figures::names).collect::<BTreeSet<_>>() {
                let (median, ratio) = (|side| self.median(case, side, name), |side| self.ratio(case, side, name));
                let values = [median(DUOLOG), median(PEER), ratio(PEER), median(BASELINE), ratio(BASELINE)];
                line(&format!("  {name}"), values.map(|value| value.map(rounded).unwrap_or_default()));
            }
        }
        println!("\nthe figures of every round are in {}", self.path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_continued_report_replaces_only_the_cases_that_are_measured_again() -> Result<()> {
        let path = std::env::temp_dir().join(format!("duolog-bench-report-{}.json", std::process::id()));
        let rate = |value| Figures::from([("rate", value)]);
        let mut first = Report::new(path.clone());
        for (case, side, value) in [("a", DUOLOG, 6.0), ("a", PEER, 3.0), ("b", DUOLOG, 100.0), ("b", PEER, 1.0)] {
            first.add(case, side, rate(value))?;
        }
        let mut second = Report::open(path.clone())?;
        second.add("b", DUOLOG, rate(1.0))?;
        second.add("b", DUOLOG, rate(2.0))?;
        fs::remove_file(path)?;
        assert_eq!(second.ratio("a", PEER, "rate"), Some(2.0));
        assert_eq!(second.median("b", DUOLOG, "rate"), Some(1.5));
        assert_eq!(second.ratio("b", PEER, "rate"), None);
        Ok(())
    }
}
