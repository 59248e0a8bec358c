//! The `LD_PRELOAD` libraries in `chaos-tests/bench/load`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::chaos_tests_dir;

/// Compiles `NAME.c` into `dir`, and returns the library's path.
pub fn build(name: &str, dir: &Path) -> Result<PathBuf> {
    let library = dir.join(format!("{name}.so"));
    let source = chaos_tests_dir().join(format!("bench/load/{name}.c"));
    let status = Command::new("cc")
        .args(["-std=gnu23", "-O2", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(source)
        .arg("-ldl")
        .status();
    let status = status.context("this case needs a C compiler: cannot run `cc`")?;
    ensure!(status.success(), "cannot compile {name}.c ({status})");
    Ok(library)
}
