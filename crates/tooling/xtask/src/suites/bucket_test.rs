//! `bucket-test`: the tests of the cloud back ends, which the quick build lacks.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::build::{self, Profile, tools};

/// They differ in conditional writes, listings and deletions.
pub const SERVERS: [&str; 2] = ["seaweedfs", "garage"];

#[derive(Args)]
pub struct Options {
    /// Test this release binary, and compile nothing. That also skips the unit tests.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Test against this S3 server only.
    #[arg(long = "server", value_name = "NAME", value_parser = SERVERS, default_values = SERVERS)]
    servers: Vec<String>,
}

pub fn run(options: &Options) -> Result<()> {
    // Install first, so that a missing dependency fails before the build.
    tools::ensure_programs(&["curl", "javac", "mvn", "python3"])?;
    for server in &options.servers {
        ensure!(succeeds(script(server).arg("install"))?, "cannot install {server}");
    }
    let binary = match &options.binary {
        Some(path) => {
            println!("SKIPPED the unit tests of the cloud back ends: --binary compiles nothing");
            path.canonicalize().with_context(|| format!("there is no binary at {}", path.display()))?
        }
        None => {
            build::prepare()?;
            build::cargo(&["test", "--package=duolog-bucket", "--features=cloud"])?;
            build::binary(build::SERVER, Profile::Release)?
        }
    };
    let (runner, mut failed) = (build::root().join("chaos-tests/conformance/run.py"), Vec::new());
    for server in &options.servers {
        eprintln!("bucket-test: {server}");
        let mut command = script(server);
        command.args(["with", "python3", "-B"]).arg(&runner).arg("--binary").arg(&binary).arg("bucket");
        if !succeeds(&mut command)? {
            failed.push(server.as_str());
        }
    }
    ensure!(failed.is_empty(), "the tests failed against {}", failed.join(" and "));
    Ok(())
}

fn script(server: &str) -> Command {
    let mut command = Command::new(build::root().join("chaos-tests/peers/s3/s3.sh"));
    command.env("S3_SERVER", server);
    command
}

fn succeeds(command: &mut Command) -> Result<bool> {
    Ok(command.status().with_context(|| format!("cannot run {}", command.get_program().display()))?.success())
}
