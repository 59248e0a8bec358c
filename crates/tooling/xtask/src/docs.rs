//! `docs`: generates the reference pages that the server prints.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::build::{self, Profile};

/// Each page, and the arguments of `duolog` that print it.
const PAGES: [(&str, &[&str]); 2] =
    [("docs/reference/config.md", &["config", "doc"]), ("docs/reference/openapi.json", &["openapi"])];

pub fn regenerate() -> Result<()> {
    let binary = build::binary(build::SERVER, Profile::Quick)?;
    for (page, arguments) in PAGES {
        fs::write(build::root().join(page), generate(&binary, arguments)?)
            .with_context(|| format!("cannot write {page}"))?;
        println!("wrote {page}");
    }
    Ok(())
}

/// Fails if a page is missing or stale.
pub fn check() -> Result<()> {
    let binary = build::binary(build::SERVER, Profile::Quick)?;
    for (page, arguments) in PAGES {
        let text = fs::read_to_string(build::root().join(page)).unwrap_or_default();
        ensure!(text == generate(&binary, arguments)?, "{page} is stale: run `cargo xtask docs`");
    }
    Ok(())
}

fn generate(binary: &Path, arguments: &[&str]) -> Result<String> {
    build::output(Command::new(binary).args(arguments))
}
