//! `docs`: generates `docs/reference/config.md` from `duolog config doc`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::build::Profile;
use crate::{build, native};

pub fn regenerate() -> Result<()> {
    native::ensure()?;
    let text = generate()?;
    fs::write(config_page(), text).with_context(|| format!("cannot write {}", config_page().display()))?;
    println!("wrote {}", config_page().display());
    Ok(())
}

/// Fails if the page exists and is stale.
pub fn check_config_page() -> Result<()> {
    let Ok(page) = fs::read_to_string(config_page()) else {
        return Ok(());
    };
    ensure!(page == generate()?, "docs/reference/config.md is stale: run `cargo xtask docs`");
    Ok(())
}

fn config_page() -> PathBuf {
    build::root().join("docs/reference/config.md")
}

fn generate() -> Result<String> {
    let binary = build::binary(build::SERVER, Profile::Dev)?;
    let output = Command::new(&binary).args(["config", "doc"]).output()?;
    ensure!(
        output.status.success(),
        "`duolog config doc` failed ({}): {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
