//! Python: ruff checks every file. A file that is no test also needs type annotations, which ty checks.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{CONFORMANCE, folder, linter, manifest};
use crate::build::{self, tools};

/// They are from PyPI, because conda-forge has only older versions.
const LINTERS: &str = "crates/tooling/xtask/src/lint/new_files/requirements.txt";
/// All their files are tests.
const TEST_SUITES: [&str; 2] = [CONFORMANCE, "deploy/check"];

pub fn check(files: &[PathBuf]) -> Result<()> {
    tools::ensure_programs(&["python3"])?;
    let programs = environment(Path::new(LINTERS))?.join("bin");
    let ruff = |arguments: &[&str]| {
        let mut command = linter(programs.join("ruff"));
        command.args(arguments).args(["--quiet", "--no-cache"]);
        command
    };
    build::run(ruff(&["check"]).args(files))?;
    build::run(ruff(&["format", "--diff"]).args(files))?;
    for file in files.iter().filter(|file| !is_test(file)) {
        build::run(ruff(&["check", "--select=ANN"]).arg(file))?;
        let mut ty = linter(programs.join("ty"));
        ty.args(["check", "--error-on-warning", "--python"]).arg(environment(&manifest(file, "requirements.txt"))?);
        // A script imports the modules beside it.
        build::run(ty.arg("--extra-search-path").arg(build::root().join(folder(file))).arg(file))?;
    }
    Ok(())
}

fn is_test(file: &Path) -> bool {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    TEST_SUITES.iter().any(|suite| file.starts_with(suite))
        || folder(file).iter().any(|dir| dir == "tests")
        || name.starts_with("test_")
        || name.ends_with("_test")
        || name == "conftest"
}

/// The virtual environment with these requirements. The installer of the conformance tests creates it once.
fn environment(requirements: &Path) -> Result<PathBuf> {
    const SCRIPT: &str = "import sys; from harness import install; print(install.python_environment(*sys.argv[1:]))";
    let mut python = Command::new("python3");
    python.args(["-B", "-c", SCRIPT]).current_dir(build::root().join(CONFORMANCE));
    if folder(requirements) != CONFORMANCE {
        python.arg(format!("python-{}", folder(requirements).to_string_lossy().replace('/', "-")));
        python.arg(build::root().join(requirements));
    }
    Ok(build::output(&mut python)?.lines().last().context("the installer printed no directory")?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_known_by_folder_or_name() {
        for file in
            ["chaos-tests/conformance/a/b.py", "deploy/check/a.py", "a/tests/b.py", "docs/test_a.py", "conftest.py"]
        {
            assert!(is_test(Path::new(file)), "{file}");
        }
        for file in
            ["chaos-tests/bench/load/a.py", "docs/examples/testcontainers/a.py", "deploy/checker.py", "latest.py"]
        {
            assert!(!is_test(Path::new(file)), "{file}");
        }
    }
}
