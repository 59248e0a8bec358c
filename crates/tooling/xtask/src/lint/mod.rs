//! `lint`: the usual tools, and the project's own rules as code.

mod cycles;
pub mod deny;
mod features;
mod folders;
mod imports;
mod layering;
mod named_paths;
mod named_tests;
mod new_files;
mod sources;

use anyhow::{Result, bail};
use clap::Args;

use crate::build::{self, console, metadata};
use crate::{docs, site};

#[derive(Args)]
pub struct Options {
    /// Check only the new files in Python, shell, JavaScript, TypeScript, Go and Java. That compiles no Rust.
    #[arg(long)]
    new_files: bool,
}

/// Runs the checks that compile nothing first.
pub fn run(options: &Options) -> Result<()> {
    step("new files in other languages", || report(new_files::check()?))?;
    if options.new_files {
        return Ok(());
    }
    step("format", || build::cargo(&["fmt", "--all", "--check"]))?;
    let (metadata, sources) = (metadata::load_members()?, sources::load()?);
    step("layering", || report(layering::check(&metadata)))?;
    let modules = imports::Modules::parse(&sources);
    step("folders", || report(folders::check(&modules)))?;
    step("import cycles", || report(cycles::check(&modules)))?;
    step("dependencies", || deny::check(&["bans", "licenses", "sources"]))?;
    step("features", || report(features::check()?))?;
    step("source files", || report(sources::check(&sources)))?;
    step("tests that the docs name", || {
        let lessons = std::fs::read_to_string(build::root().join("docs/internals/testing.md"))?;
        report(named_tests::check(&sources, &lessons))
    })?;
    step("paths that the docs name", || report(named_paths::check(&build::root(), &site::read_pages()?)))?;
    step("types and format of the console", console::lint)?;
    build::prepare()?;
    // With the default features, this also builds and embeds the console as `cargo install` does.
    step("clippy", || build::cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?;
    step("generated docs", docs::check)
}

fn step(name: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
    eprintln!("lint: {name}");
    check().map_err(|error| error.context(format!("lint: {name}")))
}

fn report(problems: Vec<String>) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    bail!("\n  {}", problems.join("\n  "))
}
