//! What `cargo metadata` says about the workspace and its dependencies.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::build;

#[derive(Deserialize)]
pub struct Metadata {
    pub packages: Vec<Package>,
    pub workspace_members: Vec<String>,
}

#[derive(Default, Deserialize)]
pub struct Package {
    pub id: String,
    pub name: String,
    pub manifest_path: PathBuf,
    pub dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
pub struct Dependency {
    pub name: String,
    /// None: normal; else `dev` or `build`.
    pub kind: Option<String>,
}

impl Metadata {
    pub fn members(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| self.workspace_members.contains(&package.id))
    }

    /// The directory with the sources of a package.
    pub fn package_dir(&self, name: &str) -> Result<&Path> {
        let package = self.packages.iter().find(|package| package.name == name);
        Ok(package.with_context(|| format!("{name} is not a dependency"))?.dir())
    }
}

impl Package {
    pub fn dir(&self) -> &Path {
        self.manifest_path.parent().expect("a manifest is a file")
    }
}

/// The members and their dependencies. Downloads those that are missing.
pub fn load() -> Result<Metadata> {
    query(&[])
}

/// The members only.
pub fn load_members() -> Result<Metadata> {
    query(&["--no-deps"])
}

fn query(options: &[&str]) -> Result<Metadata> {
    let output = build::cargo_output(&[&["metadata", "--format-version=1"], options].concat())?;
    serde_json::from_str(&output).context("`cargo metadata` printed something unexpected")
}
