//! Java: `javac -Xlint` compiles each new file. Warnings in the exempt files that it uses do not count.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Result, ensure};

use super::{CONFORMANCE, diagnostics, folder, linter, manifest, read, sources};
use crate::build::{self, tools};

/// A line with this prefix selects profiles of the file's `pom.xml`.
const PROFILES_MARK: &str = "// Maven profiles: ";
/// The default for the `pom.xml` of the conformance tests.
const CLIENT_PROFILES: &str = "clients,classic";

pub fn check(files: &[PathBuf]) -> Result<()> {
    tools::ensure_programs(&["javac", "mvn"])?;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for file in files {
        let profiles = read(file)?.lines().find_map(|line| line.strip_prefix(PROFILES_MARK)).map(str::to_owned);
        groups.entry((folder(file), profiles)).or_default().push(file.as_path());
    }
    groups.iter().try_for_each(|((dir, profiles), files)| compile(dir, profiles.as_deref(), files))
}

fn compile(dir: &Path, profiles: Option<&str>, files: &[&Path]) -> Result<()> {
    let work_dir = build::target_dir().join("lint-java");
    let mut javac = linter("javac");
    // The two other kinds of warning are about the libraries' jars.
    javac.args(["-Xlint:all,-path,-classfile", "-Xmaxwarns", "10000", "-proc:none", "-J-XX:TieredStopAtLevel=1"]);
    javac.arg("-d").arg(&work_dir).arg("-cp").arg(class_path(&manifest(files[0], "pom.xml"), profiles, &work_dir)?);
    javac.arg("-sourcepath").arg(env::join_paths(dir.ancestors().map(|dir| build::root().join(dir)))?);
    // The source path finds no class of a package whose folder has another name.
    let has_package = |text: &str| text.lines().any(|line| line.starts_with("package "));
    let sources = sources(dir, "java")?.into_iter();
    javac.args(
        sources.filter(|(file, text)| files.contains(&file.as_path()) || has_package(text)).map(|(file, _)| file),
    );

    let (has_compiled, report) = diagnostics(&mut javac)?;
    let is_in_new_file = |line: &str| files.iter().any(|file| line.starts_with(&format!("{}:", file.display())));
    ensure!(has_compiled, "javac failed. A line `{PROFILES_MARK}NAME,…` in a file selects its libraries:\n{report}");
    ensure!(!report.lines().any(is_in_new_file), "`javac -Xlint` has warnings:\n{report}");
    Ok(())
}

/// Maven takes longer than javac, so its result is kept while the `pom.xml` is unchanged and the jars exist.
fn class_path(pom: &Path, profiles: Option<&str>, work_dir: &Path) -> Result<String> {
    let profiles = profiles.or((folder(pom) == CONFORMANCE).then_some(CLIENT_PROFILES));
    let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one((read(pom)?, profiles));
    let file = work_dir.join(format!("class-path-{digest:x}.txt"));
    if let Ok(kept) = fs::read_to_string(&file)
        && env::split_paths(&kept).all(|jar| jar.exists())
    {
        return Ok(kept);
    }
    let mut maven = linter("mvn");
    maven.args(["--quiet", "--batch-mode", "--file"]).arg(pom).args(profiles.map(|profiles| format!("-P{profiles}")));
    build::run(maven.arg("dependency:build-classpath").arg(format!("-Dmdep.outputFile={}", file.display())))?;
    Ok(fs::read_to_string(file)?)
}
