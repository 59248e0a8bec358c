//! The server of the archive, built with profile-guided optimization.
//!
//! ```text
//!  build with counters ─▶ training ─▶ duolog.profdata ─▶ build with the counts
//! ```
//!
//! Both builds go through a wrapper of rustc. Cargo applies it to the workspace only, and keeps the results of each wrapper apart.
//! So the dependencies are compiled once, and a repeated command does nothing. Their generic code is compiled in the workspace, and
//! gains too.

mod training;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::build::{self, Profile, output};

/// The counts with which [`server`] has built the server.
pub fn profdata() -> PathBuf {
    Profile::Dist.dir().join("duolog.profdata")
}

/// Builds the server, and returns its path. With the counts of an earlier build in `given`, it does not train.
pub fn server(given: Option<&Path>) -> Result<PathBuf> {
    build::prepare()?;
    build::console::bundle()?;
    match given {
        Some(file) => merge(&[(1, std::path::absolute(file)?)])?,
        None => train_if_changed()?,
    }
    compile("optimize.sh")
}

fn train_if_changed() -> Result<()> {
    // A missing tool fails before the long build.
    llvm_profdata()?;
    let server = compile("instrument.sh")?;
    let modified = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
    if modified(&profdata()) > modified(&server) {
        return Ok(());
    }
    let runner = build::compile(build::CHAOS_RUNNER, Profile::Dist)?;
    let dir = Profile::Dist.dir().join("training");
    merge(&training::run(&server, &runner, &dir)?)?;
    Ok(fs::remove_dir_all(dir)?)
}

/// Writes [`profdata`] from files or directories of counts, each with its weight. Unlike rustc, it rejects an invalid file.
fn merge(counts: &[(u32, PathBuf)]) -> Result<()> {
    fs::create_dir_all(Profile::Dist.dir())?;
    let merged = profdata().with_extension("new");
    let mut command = Command::new(llvm_profdata()?);
    // A function that never ran is left out. With counts of zero, it would be compiled as cold.
    command.args(["merge", "--sparse", "--output"]).arg(&merged);
    build::run(
        command.args(counts.iter().map(|(weight, path)| format!("--weighted-input={weight},{}", path.display()))),
    )?;
    Ok(fs::rename(merged, profdata())?)
}

fn compile(wrapper: &str) -> Result<PathBuf> {
    let mut command = build::compile_command(build::SERVER, Profile::Dist);
    let wrapper = build::root().join("crates/tooling/xtask/src/build/guided").join(wrapper);
    build::run(command.env("RUSTC_WORKSPACE_WRAPPER", wrapper).env("DUOLOG_PROFDATA", profdata()))?;
    Ok(Profile::Dist.dir().join(build::SERVER))
}

/// The tool that merges counts. It must be that of rustc's LLVM.
fn llvm_profdata() -> Result<PathBuf> {
    let libraries = output(build::build_command("rustc").args(["--print", "target-libdir"]))?;
    let tool = Path::new(libraries.trim_end()).with_file_name("bin").join("llvm-profdata");
    if !tool.exists() {
        let installed = build::run(build::build_command("rustup").args(["component", "add", "llvm-tools"]));
        installed.with_context(|| format!("{} is missing: install Rust's component llvm-tools", tool.display()))?;
    }
    Ok(tool)
}
