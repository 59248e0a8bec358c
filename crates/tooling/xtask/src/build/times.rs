//! `build-times`: measures the commands of `docs/internals/build-times.md` in a copy of the checkout.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::build;

/// The file and the function that get one more line. Other crates compile this future too.
const EDITED: (&str, &str) = ("crates/broker/src/partition/produce.rs", "async fn produce");
const CRATES_SHOWN: usize = 5;

#[derive(Args)]
pub struct Options {
    /// What to measure. A row also runs the rows that it builds on. Default: all.
    rows: Vec<Row>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Row {
    /// `up` from an empty target directory.
    Up,
    /// Then `test`.
    Test,
    /// Then `test -p broker` after a change of one line.
    Edit,
    /// Then `.ci/run` after another such change.
    Ci,
    /// `up --release` from an empty target directory.
    Release,
}

/// The directory of the copy, its cluster and the logs. It is kept until the next run.
struct Sandbox(PathBuf);

pub fn run(options: &Options) -> Result<()> {
    let rows = if options.rows.is_empty() { Row::value_variants() } else { &options.rows };
    let needs = |row| rows.iter().any(|selected| (row..Row::Release).contains(selected));
    build::prepare()?;
    build::cargo(&["fetch", "--quiet"])?;
    let sandbox = Sandbox::create()?;
    println!("| command | seconds | CPU seconds of rustc | most expensive crates |\n|---|---|---|---|");
    if needs(Row::Up) {
        sandbox.measure_up("up")?;
    }
    if needs(Row::Test) {
        sandbox.measure("then test", "cargo xtask test")?;
    }
    if needs(Row::Edit) {
        sandbox.edit()?;
        sandbox.measure("test -p broker after a change", "cargo xtask test -p broker")?;
    }
    if needs(Row::Ci) {
        sandbox.measure("other builds of .ci/run", "cargo xtask lint && cargo xtask sim --seeds 0")?;
        sandbox.edit()?;
        sandbox.measure(".ci/run after a change", ".ci/run")?;
    }
    if rows.contains(&Row::Release) {
        sandbox.shell("rm -rf target crates/console/web/node_modules")?;
        sandbox.measure_up("up --release")?;
    }
    Ok(())
}

impl Sandbox {
    /// Copies the files that git does not ignore, with their uncommitted changes.
    fn create() -> Result<Self> {
        let sandbox = Self(build::cache_dir()?.join("build-times"));
        if sandbox.0.exists() {
            fs::remove_dir_all(&sandbox.0).with_context(|| format!("cannot delete {}", sandbox.0.display()))?;
        }
        fs::create_dir_all(sandbox.0.join("checkout"))?;
        eprintln!("the commands write their output to {}", sandbox.0.join("log").display());
        sandbox.shell(
            "git -C \"$SOURCE\" ls-files -z --cached --others --exclude-standard \
             | tar -c -C \"$SOURCE\" --null --ignore-failed-read -T - | tar -x",
        )?;
        Ok(sandbox)
    }

    fn edit(&self) -> Result<()> {
        let file = self.0.join("checkout").join(EDITED.0);
        Ok(fs::write(&file, add_line(&fs::read_to_string(&file)?)?)?)
    }

    fn measure_up(&self, command: &str) -> Result<()> {
        self.measure(command, &format!("cargo xtask {command} --fresh --detach --data-dir ../data"))?;
        self.shell("cargo xtask down --data-dir ../data")
    }

    /// Runs a script and prints its row.
    fn measure(&self, name: &str, script: &str) -> Result<()> {
        let (times, started_at) = (self.0.join("rustc-times"), Instant::now());
        fs::write(&times, "")?;
        self.shell(script)?;
        println!("| {name} | {} | {} |", started_at.elapsed().as_secs(), summarize(&fs::read_to_string(times)?));
        Ok(())
    }

    fn shell(&self, script: &str) -> Result<()> {
        let (checkout, log_path) = (self.0.join("checkout"), self.0.join("log"));
        let log = File::options().create(true).append(true).open(&log_path)?;
        let mut command = build::command("bash");
        command.args(["-o", "pipefail", "-c", script]).current_dir(&checkout).env("SOURCE", build::root());
        command.env("CARGO_TARGET_DIR", checkout.join("target"));
        command.env("RUSTC_WRAPPER", checkout.join("crates/tooling/xtask/src/build/timed-rustc.sh"));
        command.env("DUOLOG_RUSTC_TIMES", self.0.join("rustc-times"));
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
        ensure!(status.success(), "`{script}` failed ({status}): see {}", log_path.display());
        Ok(())
    }
}

fn add_line(source: &str) -> Result<String> {
    let (file, function) = EDITED;
    let start = source.find(function).with_context(|| format!("{file} has no `{function}`"))?;
    let (before, rest) = source.split_at(start);
    Ok(before.to_owned() + &rest.replacen("{\n", "{\n    std::hint::black_box(());\n", 1))
}

/// Two cells from the lines of `timed-rustc.sh`: the sum of the CPU seconds, and the most expensive crates.
fn summarize(times: &str) -> String {
    let mut by_crate = BTreeMap::<&str, f64>::new();
    for (name, seconds) in times.lines().filter_map(|line| line.split_once(' ')) {
        *by_crate.entry(name).or_default() += seconds.split(' ').flat_map(str::parse::<f64>).sum::<f64>();
    }
    let total: f64 = by_crate.values().sum();
    let mut crates = Vec::from_iter(by_crate);
    crates.sort_by(|a, b| b.1.total_cmp(&a.1));
    let top: Vec<_> = crates.iter().take(CRATES_SHOWN).map(|(name, seconds)| format!("{name} {seconds:.0}")).collect();
    format!("{total:.0} | {}", top.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edit_adds_one_line_to_the_broker() {
        let source = fs::read_to_string(build::root().join(EDITED.0)).unwrap();
        assert_eq!(add_line(&source).unwrap().lines().count(), source.lines().count() + 1);
    }

    #[test]
    fn times_are_summed_by_crate() {
        assert_eq!(summarize("b 2.0 1.0\na 4.0 0.1\nb 1.5 0.5\n"), "9 | b 5, a 4");
    }
}
