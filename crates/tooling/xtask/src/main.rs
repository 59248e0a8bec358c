//! `cargo xtask`: development commands.

#[cfg(not(target_os = "linux"))]
compile_error!("Duolog builds and runs only on Linux. On this system, use its container image: see README.md.");

mod build;
mod dist;
mod docs;
mod lint;
mod local;
mod publish;
mod release;
mod site;
mod suites;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::build::console;
use crate::suites::{
    arm64, bench, bucket_test, chaos, conformance, deploy_check, fuzz, install_check, power_cuts, sim, soak, test,
    workflow_check,
};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Duolog's development commands")]
struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Build Duolog and run a local cluster. Data is kept between runs.
    Up(local::UpOptions),
    /// Stop the cluster that `up` started.
    Down(local::DirectoryArgs),
    /// Build the optimized programs and print their paths.
    Build,
    /// Measure how long `up`, `test` and `.ci/run` take, and which crates cost most.
    BuildTimes(build::times::Options),
    /// Build the release archive in dist/. Its programs run on other machines.
    Dist(dist::Options),
    /// Build the archive, the image and the chart package in dist/, and check them. It needs root, and publishes nothing.
    Release(release::Options),
    /// Upload the artifacts in dist/x86_64 and dist/aarch64 to GitHub. The release workflow calls it.
    Publish(publish::Options),
    /// Check the files in deploy/, and run the clusters that they describe in network namespaces.
    DeployCheck(deploy_check::Options),
    /// Install the last commit with `cargo install`, delete its sources, and test the installed programs.
    InstallCheck,
    /// Run all fast tests.
    Test(test::Options),
    /// Test the web console in headless Chromium against real clusters.
    ConsoleTest(console::TestOptions),
    /// Check formatting, clippy, dependencies, layering, the project's rules, and new files in other languages.
    Lint(lint::Options),
    /// Check the dependencies against RustSec's advisories. It needs an internet connection.
    Advisories,
    /// Inject faults into real nodes under load, then check the client history.
    Chaos(chaos::Options),
    /// Cut the power of three nodes in virtual machines, on XFS and on ext4. It takes hours.
    PowerCuts(power_cuts::Options),
    /// Cross-compile for arm64, and run the tests of the stored formats and three nodes under emulation.
    Arm64,
    /// Simulate clusters with faults in virtual time. Each seed is one deterministic run.
    Sim(sim::Options),
    /// Run every check, which takes hours, and print one table. A repeated command continues after an interruption.
    Soak(soak::Options),
    /// Fuzz the parsers and log recovery.
    Fuzz(fuzz::Options),
    /// Benchmark against Apache Kafka, NATS and Apache RocketMQ on this machine.
    Bench(bench::Options),
    /// Test with real clients, and compare with Apache Kafka and Apache RocketMQ.
    Conformance(conformance::Options),
    /// Test backups and tiered storage with real clients, against the S3 servers SeaweedFS and Garage.
    BucketTest(bucket_test::Options),
    /// Regenerate docs/reference/config.md and openapi.json from the server.
    Docs,
    /// Build the documentation as a searchable site, and check its links.
    Site,
    /// Check the GitHub workflows with actionlint.
    WorkflowCheck,
}

fn main() -> ExitCode {
    let result = run(Options::parse().command);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            if let Err(cause) = build::disk::check_build_dirs()
                && !error.is::<build::disk::NoSpace>()
            {
                eprintln!("xtask: {cause:#}. A repeated command resumes the build.");
            }
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Up(options) => local::up(&options),
        Command::Down(options) => local::down(&options),
        Command::Build => {
            for name in [build::SERVER, build::CHAOS_RUNNER] {
                println!("{}", build::binary(name, build::Profile::Release)?.display());
            }
            Ok(())
        }
        Command::BuildTimes(options) => build::times::run(&options),
        Command::Dist(options) => dist::archive(&options).map(drop),
        Command::Release(options) => release::run(&options),
        Command::Publish(options) => publish::run(&options),
        Command::DeployCheck(options) => deploy_check::run(&options),
        Command::InstallCheck => install_check::run(),
        Command::Soak(options) => soak::run(&options),
        Command::Test(options) => test::run(&options),
        Command::ConsoleTest(options) => console::test(&options),
        Command::Lint(options) => lint::run(&options),
        Command::Advisories => lint::deny::check(&["advisories"]),
        Command::Chaos(options) => chaos::run(&options),
        Command::PowerCuts(options) => power_cuts::run(&options),
        Command::Arm64 => arm64::run(),
        Command::Sim(options) => sim::run(&options),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Bench(options) => bench::run(&options),
        Command::Conformance(options) => conformance::run(&options),
        Command::BucketTest(options) => bucket_test::run(&options),
        Command::Docs => docs::regenerate(),
        Command::Site => site::run(),
        Command::WorkflowCheck => workflow_check::run(),
    }
}
