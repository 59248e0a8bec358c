//! The training of a server with counters. It uses only Duolog's own clients, on free ports of loopback.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::build::{self, output};

/// The commands that load a cluster through Kafka's protocol.
const KAFKA_LOAD: [&str; 9] = [
    "bench --durability sync/sync --batch 1 --concurrency 1 --duration 8s",
    "bench --batch 1 --concurrency 48 --duration 2s",
    "bench --durability sync/sync --batch 200 --record-size 200 --partitions 100 --duration 2s --max-mib 200",
    "topic create training --partitions 12",
    "bench --topic training --yes --batch 1 --concurrency 48 --duration 4s",
    "bench --topic training --yes --batch 300 --concurrency 4 --duration 2s --max-mib 300",
    "consume training --from-beginning --until-end",
    "cluster clean --wait",
    "consume training --from-beginning --until-end",
];
/// The chaos runner adds RocketMQ's protocols, groups and transactions. Without faults, it only sends and verifies.
const MIXED_LOAD: [&str; 9] = ["--yes", "--seed", "1", "--duration", "30s", "--load", "full", "--rate", "500"];
/// The mixed load has far fewer requests. With this weight, its paths count as hot too.
const MIXED_WEIGHT: u32 = 10;
/// The runner's exit code after too few messages for a verdict. The server has been trained anyway.
const INCONCLUSIVE: i32 = 3;

/// Runs the loads, and returns the weight and the directory of the counts of each. They are in `dir`, which is emptied first.
pub(super) fn run(server: &Path, runner: &Path, dir: &Path) -> Result<[(u32, PathBuf); 2]> {
    eprintln!("training {} for about three minutes", server.display());
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    let programs = Programs { server, counts: dir.join("clients") };
    let (kafka, mixed) = (dir.join("kafka"), dir.join("mixed"));

    let cluster = programs.start(&kafka)?;
    for load in KAFKA_LOAD {
        let mut command = programs.command(server);
        build::run(command.args(load.split(' ')).args(["--bootstrap", &cluster.status.bootstrap_servers]))?;
    }
    drop(cluster);

    let cluster = programs.start(&mixed)?;
    let status =
        programs.command(runner).args(MIXED_LOAD).args(["--target", &cluster.status.bootstrap_servers]).status()?;
    ensure!(matches!(status.code(), Some(0 | INCONCLUSIVE)), "the chaos runner failed during the training ({status})");
    Ok([(1, kafka), (MIXED_WEIGHT, mixed)])
}

struct Programs<'a> {
    server: &'a Path,
    /// Where the processes that are not nodes leave their counts.
    counts: PathBuf,
}

impl Programs<'_> {
    /// A command that ignores the user's settings and saved profile.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DUOLOG_")) {
            command.env_remove(name);
        }
        command.env("DUOLOG_CLIENT_PROFILE", "none").stdin(Stdio::null()).stdout(Stdio::null());
        count_in(&mut command, &self.counts);
        command
    }

    fn start(&self, counts: &Path) -> Result<Cluster<'_>> {
        let mut command = self.command(self.server);
        count_in(&mut command, counts);
        let status = output(command.args(["dev", "--temporary", "--free-ports", "--detach", "--output", "json"]))?;
        Ok(Cluster { programs: self, status: serde_json::from_str(&status)? })
    }
}

/// A node ends without its exit handlers, so `%c` keeps the counters in the file all the time.
fn count_in(command: &mut Command, dir: &Path) {
    command.env("LLVM_PROFILE_FILE", dir.join("%p%c.profraw"));
}

#[derive(Deserialize)]
struct Status {
    data_dir: PathBuf,
    bootstrap_servers: String,
}

/// Three nodes, which are stopped and deleted on drop.
struct Cluster<'a> {
    programs: &'a Programs<'a>,
    status: Status,
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        let mut stop = self.programs.command(self.programs.server);
        if let Err(error) = build::run(stop.args(["dev", "stop", "--data-dir"]).arg(&self.status.data_dir)) {
            eprintln!("xtask: {error:#}");
        }
    }
}
