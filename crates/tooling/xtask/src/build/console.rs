//! The web console in `crates/console/web`: its build, its checks and its browser tests.

use std::fs;
use std::path::{self, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use clap::Args;

use crate::build::{self, Profile, run, toolchains, tools};

const WEB: &str = "crates/console/web";

#[derive(Args)]
pub struct TestOptions {
    /// Run only the tests that `.ci/run` runs.
    #[arg(long)]
    short: bool,
    /// The server to test. Default: the quick build.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Instead of testing, save screenshots of every page in this directory: empty, busy and with a node down.
    #[arg(long, conflicts_with = "short")]
    screenshots: Option<PathBuf>,
    /// Parts of the names of the test files to run. Default: all.
    #[arg(conflicts_with_all = ["short", "screenshots"])]
    files: Vec<String>,
}

/// Builds the console into `crates/console/dist`. Unchanged files are not rewritten, so they cause no compilation.
pub fn bundle() -> Result<()> {
    run(npm(Packages::Bundle)?.args(["run", "--silent", "build"]))
}

/// Checks the formatting, and the types against `docs/reference/openapi.json`.
pub fn lint() -> Result<()> {
    run(npm(Packages::All)?.args(["run", "--silent", "lint"]))
}

/// The path of a program among the console's development packages.
pub fn program(name: &str) -> Result<PathBuf> {
    npm(Packages::All)?;
    Ok(build::root().join(WEB).join("node_modules/.bin").join(name))
}

/// Runs the browser tests. They start their own clusters.
pub fn test(options: &TestOptions) -> Result<()> {
    let binary = if let Some(binary) = &options.binary {
        // A quick build reads the built files from its checkout.
        bundle()?;
        path::absolute(binary)?
    } else {
        build::binary(build::SERVER, Profile::Quick)?
    };
    let browser = tools::ensure_browser()?;
    let mut command = npm(Packages::All)?;
    command.env("DUOLOG_BINARY", binary).env("CHROMIUM", browser).args(["run", "--silent", "test", "--"]);
    if let Some(dir) = &options.screenshots {
        command.env("SCREENSHOTS", path::absolute(dir)?);
    } else if options.short {
        command.args(["--grep", "@short"]);
    } else {
        command.env("OAUTH2_PROXY", tools::program("oauth2-proxy", "7.15.1")?).args(&options.files);
    }
    run(&mut command)
}

enum Packages {
    /// Without the linters and the test tools.
    Bundle,
    All,
}

/// An npm command in the console's directory. Installs Node.js and the locked packages first, if necessary.
fn npm(packages: Packages) -> Result<Command> {
    toolchains::NODE.ensure()?;
    tools::ensure(&[tools::NPM])?;
    let dir = build::root().join(WEB);
    let command = || {
        let mut command = Command::new("npm");
        // The standard output of some xtask commands is a path that scripts read.
        command.current_dir(&dir).stdin(Stdio::null()).stdout(std::io::stderr());
        command
    };
    let (lock, installed) = (dir.join("package-lock.json"), dir.join("node_modules/.installed-lock.json"));
    let locked = fs::read(&lock).with_context(|| format!("cannot read {}", lock.display()))?;
    let (option, is_complete) = match packages {
        Packages::Bundle => ("--omit=dev", true),
        Packages::All => ("--include=dev", dir.join("node_modules/typescript").exists()),
    };
    if !is_complete || !fs::read(&installed).is_ok_and(|installed| installed == locked) {
        eprintln!("installing the console's packages: npm ci");
        run(command().args(["ci", option]))?;
        fs::write(&installed, locked).with_context(|| format!("cannot write {}", installed.display()))?;
    }
    Ok(command())
}
