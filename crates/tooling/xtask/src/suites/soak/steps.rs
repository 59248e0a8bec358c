//! The list of all checks, and the selection among them.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::inputs::Prebuilt;
use crate::suites::{bucket_test, fuzz, power_cuts};

/// So many consecutive seeds include the rare themes `scale` and `lost-quorum`.
const SEEDS_PER_BATCH: u32 = 20;
const SEED_BATCHES: u32 = 15;
/// The search ends at the first seed that finds the bug.
const SEEDS_PER_BUG_MAX: u32 = 200;
/// The default database of cargo-deny.
const ADVISORY_DATABASE: &str = "https://github.com/RustSec/advisory-db";

/// One check.
pub struct Step {
    /// `SUITE` or `SUITE/PART`.
    pub name: String,
    /// The arguments of xtask.
    pub arguments: Vec<String>,
    /// The paths of the prebuilt programs among the arguments.
    pub prebuilt: Vec<String>,
    pub requirement: Option<Requirement>,
}

impl Step {
    /// Spaces separate the arguments in `command`.
    pub fn new(name: &str, command: &str) -> Self {
        let arguments = command.split_whitespace().map(str::to_owned).collect();
        Self { name: name.to_owned(), arguments, prebuilt: Vec::new(), requirement: None }
    }

    /// Passes a prebuilt program, if there is one.
    fn using(mut self, option: &str, program: Option<&str>) -> Self {
        if let Some(path) = program {
            self.arguments.insert(1, format!("{option}={path}"));
            self.prebuilt.push(path.to_owned());
        }
        self
    }

    fn requiring(self, requirement: Requirement) -> Self {
        Self { requirement: Some(requirement), ..self }
    }

    fn matches(&self, name: &str) -> bool {
        self.name == name || self.name.split('/').next() == Some(name)
    }
}

/// What a step cannot install. These are the only reasons to skip a whole step.
#[derive(Clone, Copy)]
pub enum Requirement {
    Root,
    AdvisoryDatabase,
}

impl Requirement {
    /// Returns why this machine does not meet the requirement, or `None` if it does.
    pub fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::Root => {
                (!rustix::process::geteuid().is_root()).then_some("it needs root to create namespaces or guests")
            }
            Self::AdvisoryDatabase => {
                let mut git = Command::new("git");
                git.args(["ls-remote", ADVISORY_DATABASE, "HEAD"]).env("GIT_TERMINAL_PROMPT", "0");
                let is_unreachable = git.output().is_ok_and(|output| !output.status.success());
                is_unreachable.then_some("there is no internet connection to the advisory database")
            }
        }
    }
}

/// Every step, in the order in which they run. `parts` are those of the conformance tests.
pub fn all(parts: &[String], injected_bugs: &[String], prebuilt: &Prebuilt) -> Vec<Step> {
    let mut steps = vec![
        Step::new("site", "site"),
        Step::new("workflows", "workflow-check"),
        Step::new("advisories", "advisories").requiring(Requirement::AdvisoryDatabase),
        Step::new("deploy/files", "deploy-check files"),
        Step::new("deploy/monitoring", "deploy-check monitoring"),
        Step::new("lint", "lint"),
        Step::new("test/workspace", "test"),
        Step::new("test/bench", "test --package bench"),
        Step::new("arm64", "arm64"),
        Step::new("install", "install-check"),
    ];
    steps.extend(of_server(parts, prebuilt));
    // These build their own server: a release cannot omit its flush, and the quick build is too slow for an emulated CPU.
    for part in power_cuts::Part::value_variants().iter().map(|part| part.name()) {
        steps
            .push(Step::new(&format!("power-cuts/{part}"), &format!("power-cuts {part}")).requiring(Requirement::Root));
    }
    steps.extend(of_simulation(injected_bugs, prebuilt));
    for target in fuzz::Target::value_variants() {
        let name = target.name();
        steps.push(Step::new(&format!("fuzz/{name}"), &format!("fuzz --seconds 60 --target {name}")));
    }
    steps
}

fn of_server(parts: &[String], prebuilt: &Prebuilt) -> Vec<Step> {
    let runner = prebuilt.chaos_runner.as_deref();
    let mut steps = vec![
        Step::new("console", "console-test"),
        Step::new("chaos", "chaos --release --duration 10m").using("--chaos-runner", runner),
    ];
    for part in parts {
        steps.push(Step::new(&format!("conformance/{part}"), &format!("conformance {part}")));
    }
    for server in bucket_test::SERVERS {
        steps.push(Step::new(&format!("bucket/{server}"), &format!("bucket-test --server {server}")));
    }
    for part in ["systemd", "compose", "helm", "docker", "kubelet"] {
        let step = Step::new(&format!("deploy/{part}"), &format!("deploy-check {part}"));
        steps.push(step.using("--chaos-runner", runner).requiring(Requirement::Root));
    }
    steps.into_iter().map(|step| step.using("--binary", prebuilt.binary.as_deref())).collect()
}

fn of_simulation(injected_bugs: &[String], prebuilt: &Prebuilt) -> Vec<Step> {
    let new_seeds = format!("sim --release --seeds {SEEDS_PER_BATCH}");
    let mut steps = vec![
        Step::new("determinism", &format!("{new_seeds} -- --twice")),
        Step::new("seeds/known", "sim --release --known --seeds 0"),
    ];
    for batch in 1..=SEED_BATCHES {
        steps.push(Step::new(&format!("seeds/{batch}"), &new_seeds));
    }
    for bug in injected_bugs {
        let command = format!("sim --release --seed 1 --seeds {SEEDS_PER_BUG_MAX} -- --inject {bug}");
        steps.push(Step::new(&format!("bugs/{bug}"), &command));
    }
    steps.into_iter().map(|step| step.using("--binary", prebuilt.sim.as_deref())).collect()
}

/// The steps that match a name of `included` and none of `excluded`. An empty `included` matches all.
///
/// # Errors
/// A name matches no step, or no step remains.
pub fn select<'a>(steps: &'a [Step], included: &[String], excluded: &[String]) -> Result<Vec<&'a Step>> {
    for name in included.iter().chain(excluded) {
        let exists = steps.iter().any(|step| step.matches(name));
        ensure!(exists, "there is no step {name}: `cargo xtask soak --report` lists them");
    }
    let is_in = |step: &Step, names: &[String]| names.iter().any(|name| step.matches(name));
    let is_selected = |step: &&Step| (included.is_empty() || is_in(step, included)) && !is_in(step, excluded);
    let selected: Vec<&Step> = steps.iter().filter(is_selected).collect();
    ensure!(!selected.is_empty(), "--except leaves no step to run");
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn sample(prebuilt: &Prebuilt) -> Vec<Step> {
        all(&words("mqadmin mqadmin-4"), &words("early-ack"), prebuilt)
    }

    fn programs() -> Prebuilt {
        Prebuilt { binary: Some("server".into()), chaos_runner: Some("runner".into()), sim: Some("sim".into()) }
    }

    fn selection(included: &str, excluded: &str) -> Result<Vec<String>> {
        let steps = sample(&Prebuilt::default());
        let selected = select(&steps, &words(included), &words(excluded))?;
        Ok(selected.iter().map(|step| step.name.clone()).collect())
    }

    #[test]
    fn every_step_is_a_command_with_its_own_name() {
        for prebuilt in [Prebuilt::default(), programs()] {
            let mut names = BTreeSet::new();
            for step in sample(&prebuilt) {
                let command = [words("xtask"), step.arguments].concat();
                assert!(crate::Options::try_parse_from(&command).is_ok(), "{command:?}");
                assert!(names.insert(step.name), "{command:?}");
            }
        }
    }

    #[test]
    fn a_step_gets_only_the_programs_that_it_runs() {
        let steps = sample(&programs());
        for (name, expected) in [("site", ""), ("console", "server"), ("chaos", "runner server"), ("bugs", "sim")] {
            let step = steps.iter().find(|step| step.matches(name)).unwrap();
            let passed: Vec<&str> = step.arguments.iter().rev().filter_map(|word| word.split('=').nth(1)).collect();
            assert_eq!(passed.join(" "), expected);
            assert_eq!(step.prebuilt.join(" "), expected);
        }
    }

    #[test]
    fn a_name_selects_a_step_or_a_suite() {
        assert_eq!(selection("conformance/mqadmin site", "").unwrap(), ["site", "conformance/mqadmin"]);
        assert_eq!(selection("conformance", "conformance/mqadmin").unwrap(), ["conformance/mqadmin-4"]);
        assert_eq!(selection("", "conformance").unwrap().len(), sample(&Prebuilt::default()).len() - 2);
    }

    #[test]
    fn an_unknown_name_and_an_empty_selection_are_rejected() {
        for (included, excluded) in [("site conform", ""), ("", "bugs/none"), ("site", "site")] {
            assert!(selection(included, excluded).is_err(), "{included} except {excluded}");
        }
    }
}
