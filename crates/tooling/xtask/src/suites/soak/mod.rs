//! `soak`: runs every check of a commit, and prints one table.
//!
//! Each step is another xtask command, in its own process. Its result is stored when it ends, so a repeated command
//! continues after an interruption.

mod inputs;
mod results;
mod steps;
mod table;

use std::env;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;

use self::inputs::Prebuilt;
use self::results::{Outcome, StepResult, Store};
use self::steps::{Requirement, Step};
use crate::build;
use crate::suites::{conformance, sim};

#[derive(Args)]
pub struct Options {
    /// The steps to run: a name such as `conformance/link`, or its first part. Default: all.
    #[arg(value_name = "STEP")]
    steps: Vec<String>,
    /// Leave out these comma-separated steps.
    #[arg(long, value_name = "STEPS", value_delimiter = ',')]
    except: Vec<String>,
    /// Run nothing, and print the table of the stored results. It names every step.
    #[arg(long)]
    report: bool,
    /// Also repeat the steps that have passed.
    #[arg(long, conflicts_with = "report")]
    again: bool,
    /// Skip no step for lack of root or of an internet connection. Such a step then fails.
    #[arg(long, conflicts_with = "report")]
    strict: bool,
    #[command(flatten)]
    prebuilt: Prebuilt,
}

/// Runs the selected steps, and prints the table of all steps.
///
/// # Errors
/// A selected step has failed, or has no result.
pub fn run(options: &Options) -> Result<()> {
    let parts: Vec<String> = conformance::parts()?.into_iter().map(|part| part.name).collect();
    let all = steps::all(&parts, &sim::injected_bugs()?, &options.prebuilt);
    let selected = steps::select(&all, &options.steps, &options.except)?;
    let commit = inputs::commit()?;
    let dir = build::target_dir().join("soak").join(&commit);
    let store = Store::open(&dir)?;
    if !options.report {
        // A step may rebuild xtask. The path of this process then names a deleted file.
        let xtask = env::current_exe().context("cannot determine the path of xtask")?;
        let runner = Runner { xtask: &xtask, store: &store, repeats_passed: options.again, is_strict: options.strict };
        for step in &selected {
            runner.run(step, inputs::deviations(&commit, &step.prebuilt)?)?;
        }
    }
    let rows: Vec<_> = all.iter().map(|step| (step.name.as_str(), store.load(&step.name))).collect();
    println!("commit {commit}\n\n{}\nThe logs are in {}.", table::render(&rows), dir.display());
    check(&selected, &store)
}

/// Fails unless each step has passed or was skipped.
fn check(steps: &[&Step], store: &Store) -> Result<()> {
    let is_open = |name: &str| store.load(name).is_none_or(|result| result.outcome == Outcome::Failed);
    let count = steps.iter().filter(|step| is_open(&step.name)).count();
    ensure!(count == 0, "soak: {count} of {} selected steps have failed or have not run", steps.len());
    Ok(())
}

struct Runner<'a> {
    xtask: &'a Path,
    store: &'a Store,
    repeats_passed: bool,
    is_strict: bool,
}

impl Runner<'_> {
    /// Runs a step and stores its result, unless it has passed with the same `deviations`. A failed step is no error.
    fn run(&self, step: &Step, deviations: Vec<String>) -> Result<()> {
        let previous = self.store.load(&step.name);
        let has_passed = |result: &StepResult| result.outcome == Outcome::Passed && result.deviations == deviations;
        if !self.repeats_passed && previous.as_ref().is_some_and(has_passed) {
            return Ok(());
        }
        let earlier_failures = previous.map_or(0, |result| result.failures());
        let started_at = Instant::now();
        let (outcome, skips) = match step.requirement.filter(|_| !self.is_strict).and_then(Requirement::obstacle) {
            Some(reason) => (Outcome::Skipped, vec![reason.to_owned()]),
            None => self.execute(step, &self.store.log_path(&step.name, earlier_failures))?,
        };
        let duration_s = started_at.elapsed().as_secs();
        eprintln!("soak: {}: {} after {duration_s} s", step.name, outcome.name());
        self.store.save(&step.name, &StepResult { outcome, duration_s, skips, deviations, earlier_failures })
    }

    /// Returns the outcome of the step's command, and the tests that it has skipped.
    fn execute(&self, step: &Step, log_path: &Path) -> Result<(Outcome, Vec<String>)> {
        eprintln!("soak: {}: cargo xtask {} > {}", step.name, step.arguments.join(" "), log_path.display());
        let log = File::create(log_path).with_context(|| format!("cannot write {}", log_path.display()))?;
        let mut command = Command::new(self.xtask);
        command.args(&step.arguments).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let status = command.status().with_context(|| format!("cannot run {}", self.xtask.display()))?;
        let output = fs::read(log_path).with_context(|| format!("cannot read {}", log_path.display()))?;
        let outcome = if status.success() { Outcome::Passed } else { Outcome::Failed };
        Ok((outcome, skips(&String::from_utf8_lossy(&output))))
    }
}

/// A command reports the tests that it skips in lines of the form `SKIPPED TESTS: REASON`.
fn skips(output: &str) -> Vec<String> {
    output.lines().filter_map(|line| line.strip_prefix("SKIPPED ")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "suite/part";

    /// Calls `test` with an empty store, and with a shell in place of xtask.
    fn with_runner(name: &str, test: impl FnOnce(Runner<'_>)) {
        let dir = env::temp_dir().join(format!("duolog-soak-{name}-{}", std::process::id()));
        let store = Store::open(&dir).unwrap();
        test(Runner { xtask: Path::new("sh"), store: &store, repeats_passed: false, is_strict: false });
        fs::remove_dir_all(dir).unwrap();
    }

    fn step(script: &str) -> Step {
        Step { arguments: vec!["-c".to_owned(), script.to_owned()], ..Step::new(NAME, "") }
    }

    fn attempt(runner: &Runner<'_>, script: &str, deviation: &str) -> StepResult {
        runner.run(&step(script), vec![deviation.to_owned()]).unwrap();
        runner.store.load(NAME).unwrap()
    }

    #[test]
    fn a_passed_step_runs_again_only_with_other_inputs_or_on_request() {
        with_runner("passed", |mut runner| {
            assert_eq!(attempt(&runner, "true", "old").outcome, Outcome::Passed);
            assert_eq!(attempt(&runner, "false", "old").outcome, Outcome::Passed);
            assert_eq!(attempt(&runner, "false", "new").outcome, Outcome::Failed);
            assert_eq!(attempt(&runner, "true", "new").outcome, Outcome::Passed);
            runner.repeats_passed = true;
            assert_eq!(attempt(&runner, "false", "new").outcome, Outcome::Failed);
        });
    }

    #[test]
    fn a_failure_and_its_log_outlive_a_later_pass() {
        with_runner("failed", |runner| {
            attempt(&runner, "echo seed 7 >&2; false", "");
            assert_eq!(attempt(&runner, "true", "").earlier_failures, 1);
            assert_eq!(fs::read_to_string(runner.store.log_path(NAME, 0)).unwrap(), "seed 7\n");
        });
    }

    #[test]
    fn a_missing_or_failed_result_fails_the_command() {
        with_runner("check", |runner| {
            assert!(check(&[&step("")], runner.store).is_err());
            attempt(&runner, "false", "");
            assert!(check(&[&step("")], runner.store).is_err());
            attempt(&runner, "true", "");
            assert!(check(&[&step("")], runner.store).is_ok());
        });
    }

    #[test]
    fn skipped_tests_are_stored_with_their_reason() {
        with_runner("skips", |runner| {
            let result = attempt(&runner, "echo 1 SKIPPED test; echo SKIPPED burrow: not installed", "");
            assert_eq!(result.skips, ["burrow: not installed"]);
        });
    }
}
