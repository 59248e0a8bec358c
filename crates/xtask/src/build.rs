//! Cargo invocations, all with the same features and target directory.
//!
//! Every build selects `--workspace`, even for one binary. Cargo unifies the features of the selected packages, so
//! another selection would recompile dependencies.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use crate::console;

pub const SERVER: &str = "duolog";
/// The program behind `duolog chaos`.
pub const CHAOS_RUNNER: &str = "duolog-chaos";
/// The simulation has its own workspace: it needs a tokio feature that the server must not enable.
pub const SIM_MANIFEST: &str = "crates/sim/Cargo.toml";

/// The checkout that `cargo xtask` runs in. The binary may have been built in another one.
pub fn root() -> PathBuf {
    let manifest = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&manifest).ancestors().nth(2).expect("xtask is in crates/xtask of the repository").to_path_buf()
}

/// `$CARGO_TARGET_DIR`, else `duolog/target` in the user's cache directory, so that all checkouts share the dependencies.
pub fn target_dir() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("CARGO_TARGET_DIR") {
        return Ok(root().join(dir));
    }
    Ok(cache_dir()?.join("target"))
}

/// `duolog` in the user's cache directory.
pub fn cache_dir() -> Result<PathBuf> {
    Ok(user_dir("XDG_CACHE_HOME", ".cache")?.join("duolog"))
}

/// A directory of the XDG base directory specification.
pub fn user_dir(variable: &str, below_home: &str) -> Result<PathBuf> {
    if let Some(dir) = env::var_os(variable).filter(|dir| !dir.is_empty()) {
        return Ok(dir.into());
    }
    let home = env::var_os("HOME").with_context(|| format!("neither {variable} nor HOME is set"))?;
    Ok(Path::new(&home).join(below_home))
}

/// Prepares the shared target directory for this checkout.
///
/// Cargo detects stale artifacts by modification time and workspace-relative path, so it could reuse those of another
/// checkout. If another checkout built last, the workspace crates are cleaned. Dependencies are kept.
fn adopt_target_dir() -> Result<()> {
    let (root, marker) = (root(), target_dir()?.join("last-checkout"));
    let root = root.to_str().with_context(|| format!("{} is not UTF-8", root.display()))?;
    let last = fs::read_to_string(&marker).ok();
    if last.as_deref() == Some(root) {
        return Ok(());
    }
    if target_dir()?.exists() {
        let members = members()?;
        for profile in ["dev", "release", "dist"] {
            let packages = members.iter().flat_map(|name| ["--package", name.as_str()]);
            let status = cargo_command()?.args(["clean", "--quiet", "--profile", profile]).args(packages).status()?;
            ensure!(status.success(), "`cargo clean` failed ({status})");
        }
    }
    fs::create_dir_all(target_dir()?)?;
    fs::write(&marker, root).with_context(|| format!("cannot write {}", marker.display()))
}

/// Names of the workspace's packages.
fn members() -> Result<Vec<String>> {
    let output = cargo_command()?.args(["metadata", "--no-deps", "--format-version", "1"]).output()?;
    ensure!(output.status.success(), "`cargo metadata` failed: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().context("`cargo metadata` lists no packages")?;
    Ok(packages.iter().filter_map(|package| package["name"].as_str()).map(str::to_string).collect())
}

/// Runs cargo in the repository and shows its output.
pub fn cargo(arguments: &[&str]) -> Result<()> {
    let status = build_command()?.args(arguments).status().context("cannot run cargo")?;
    ensure!(status.success(), "`cargo {}` failed ({status})", arguments.join(" "));
    Ok(())
}

/// A cargo command that may compile.
pub fn build_command() -> Result<Command> {
    adopt_target_dir()?;
    cargo_command()
}

pub fn cargo_command() -> Result<Command> {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root()).env("CARGO_TARGET_DIR", target_dir()?);
    // `cargo run` sets these for xtask. Build scripts must not inherit them.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    Ok(command)
}

/// The cargo profile of a build.
#[derive(Clone, Copy)]
pub enum Profile {
    /// Not optimized: compiles in seconds. The tests use it.
    Dev,
    Release,
    /// `Release` with thin link-time optimization. It links the same prebuilt RocksDB, if there is one.
    Dist,
}

/// Builds a binary of the workspace and returns its path.
pub fn binary(name: &str, profile: Profile) -> Result<PathBuf> {
    if name == SERVER {
        console::bundle()?;
    }
    let (option, dir) = match profile {
        // With `--tests`, cargo unifies the same features as for `test` and reuses that binary.
        Profile::Dev => ("--tests", "debug"),
        Profile::Release => ("--release", "release"),
        Profile::Dist => ("--profile=dist", "dist"),
    };
    cargo(&["build", "--workspace", "--bin", name, option])?;
    Ok(target_dir()?.join(dir).join(name))
}

/// Builds the optimized server and returns the binary's path.
pub fn server() -> Result<PathBuf> {
    binary(SERVER, Profile::Release)
}

/// Builds the fuzz targets and returns their directory.
///
/// Cargo stores artifacts built through a wrapper separately and applies the wrapper to workspace crates only. The
/// dependencies are shared with the tests.
pub fn fuzz_targets() -> Result<PathBuf> {
    let mut command = build_command()?;
    command.env("RUSTC_WORKSPACE_WRAPPER", root().join("crates/fuzz/instrument.sh"));
    command.args(["build", "--workspace", "--features", "duolog-fuzz/libfuzzer"]);
    command.args(["--bin", "fuzz_frame", "--bin", "fuzz_login", "--bin", "fuzz_remoting"]);
    command.args(["--bin", "fuzz_batch", "--bin", "fuzz_recovery"]);
    let status = command.status().context("cannot run cargo")?;
    ensure!(status.success(), "failed to build the fuzz targets ({status})");
    Ok(target_dir()?.join("debug"))
}

/// Builds the simulation and returns the binary's path.
pub fn sim() -> Result<PathBuf> {
    cargo(&["build", "--release", "--manifest-path", SIM_MANIFEST, "--bin", "duolog-sim"])?;
    Ok(target_dir()?.join("release/duolog-sim"))
}
