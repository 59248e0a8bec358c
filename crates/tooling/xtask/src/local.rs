//! `up` and `down`: the build of the server, followed by `duolog dev`.

// A dependency on the crate would compile its libraries before xtask starts.
#[path = "../../../local-cluster/src/ports.rs"]
#[allow(dead_code)]
mod ports;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use clap::Args;

use crate::build::{self, Profile, ProfileArgs, console, disk, rocksdb, toolchains, tools};

/// The disk space of a first build.
const BUILD_MIB: u64 = 4_096;

#[derive(Args)]
pub struct UpOptions {
    /// The number of nodes.
    #[arg(long, default_value = "3", value_parser = ["1", "3"])]
    nodes: String,
    /// Require TLS, a login and ACLs on every port. Creates certificates and the super user `admin`.
    #[arg(long)]
    secure: bool,
    /// Delete the data of earlier runs first.
    #[arg(long)]
    fresh: bool,
    /// Return when every node is ready, and leave the cluster running.
    #[arg(long)]
    detach: bool,
    /// Use free ports instead of the default ones.
    #[arg(long)]
    free_ports: bool,
    #[command(flatten)]
    build: ProfileArgs,
    #[command(flatten)]
    directory: DirectoryArgs,
}

#[derive(Args)]
pub struct DirectoryArgs {
    /// The directory for data, configs and logs. Default: ~/.local/share/duolog/dev.
    #[arg(long)]
    data_dir: Option<String>,
}

pub fn up(options: &UpOptions) -> Result<()> {
    let (profile, started_at) = (options.build.profile(), Instant::now());
    let step = |number, name: &str| eprintln!("[{number}/5, {} s] {name}", started_at.elapsed().as_secs());
    step(1, "checking ports, disk space and system packages");
    check_ports(options)?;
    // The directory exists before a first build, because it holds xtask.
    if !profile.dir().join(build::SERVER).exists() {
        disk::require(&profile.dir(), BUILD_MIB, disk::TARGET_REMEDY)?;
    }
    tools::ensure(&tools::BUILD)?;
    toolchains::NODE.ensure()?;
    step(2, "preparing RocksDB");
    rocksdb::configure()?;
    step(3, "building the console");
    console::bundle()?;
    step(4, "compiling duolog");
    let binary = build::compile(build::SERVER, profile)?;
    step(5, &format!("starting the nodes; the command line is {}", binary.display()));
    let flags = [
        options.secure.then_some("--secure"),
        options.fresh.then_some("--fresh"),
        options.detach.then_some("--detach"),
        options.free_ports.then_some("--free-ports"),
    ];
    let mut command = Command::new(binary);
    command.args(["dev", "--example-topics", "--nodes", &options.nodes]).args(flags.iter().flatten());
    build::exec(command.args(options.directory.option()))
}

/// Reports a busy port before the build, which takes minutes.
fn check_ports(options: &UpOptions) -> Result<()> {
    // A running cluster holds the ports itself.
    if options.free_ports || is_running(&options.directory.path()?) {
        return Ok(());
    }
    for id in 0..options.nodes.parse()? {
        ports::Ports::default_of(id).check_free().map_err(|error| anyhow!("node {id} {error}. Or use --free-ports"))?;
    }
    Ok(())
}

/// A running cluster locks its directory.
fn is_running(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|dir| dir.try_lock_shared().is_err())
}

/// Builds and installs nothing. It uses the newest binary of this checkout, or else the one on the PATH.
pub fn down(directory: &DirectoryArgs) -> Result<()> {
    let binaries = [Profile::Quick, Profile::Release].map(|profile| profile.dir().join(build::SERVER));
    let newest = binaries.into_iter().filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path))).max();
    if let Some(binary) = newest.map(|(_, binary)| binary).or_else(|| tools::find_on_path(build::SERVER)) {
        return build::exec(Command::new(binary).args(["dev", "stop"]).args(directory.option()));
    }
    let dir = directory.path()?;
    ensure!(
        !is_running(&dir),
        "a cluster is running in {}, and this checkout has no binary: run `duolog dev stop` with the one that started it",
        dir.display()
    );
    println!("no cluster is running in {}", dir.display());
    Ok(())
}

impl DirectoryArgs {
    fn path(&self) -> Result<PathBuf> {
        match &self.data_dir {
            Some(dir) => Ok(dir.into()),
            None => Ok(build::user_dir("XDG_DATA_HOME", ".local/share")?.join("dev")),
        }
    }

    fn option(&self) -> Option<String> {
        self.data_dir.as_ref().map(|dir| format!("--data-dir={dir}"))
    }
}
