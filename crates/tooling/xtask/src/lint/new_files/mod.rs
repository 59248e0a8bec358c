//! The linters of the languages other than Rust. They check every file that `exempt.txt` does not list.
//!
//! A linter is installed when its language has such a file.

mod go;
mod java;
mod python;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::build::{self, console, tools};

const EXEMPT: &str = "crates/tooling/xtask/src/lint/new_files/exempt.txt";
/// Its `requirements.txt` and `pom.xml` apply to a file that has none in its folder or above it.
const CONFORMANCE: &str = "chaos-tests/conformance";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    Shell,
    /// With TypeScript.
    JavaScript,
    Python,
    Go,
    Java,
}

/// The linters print their findings. The result has a line for each language that failed.
pub fn check() -> Result<Vec<String>> {
    let list = read(Path::new(EXEMPT))?;
    let exempt: BTreeSet<&Path> = list.lines().filter(|line| !line.starts_with('#')).map(Path::new).collect();
    let gone = exempt.iter().filter(|file| !build::root().join(file).exists());
    let mut problems: Vec<_> =
        gone.map(|file| format!("{} does not exist: delete its line in {EXEMPT}", file.display())).collect();

    let mut new_files = BTreeMap::<_, Vec<_>>::new();
    for file in build::files()?.into_iter().filter(|file| !exempt.contains(file.as_path())) {
        if let Some(language) = language(&file, || first_line(&file)) {
            new_files.entry(language).or_default().push(file);
        }
    }
    for (language, files) in new_files {
        let result = match language {
            Language::Shell => shellcheck(&files),
            Language::JavaScript => oxlint(&files),
            Language::Python => python::check(&files),
            Language::Go => go::check(&files),
            Language::Java => java::check(&files),
        };
        problems.extend(result.err().map(|error| format!("{error:#}")));
    }
    Ok(problems)
}

/// A file without an extension has the language of its `#!` line.
fn language(file: &Path, first_line: impl FnOnce() -> String) -> Option<Language> {
    let name = match file.extension() {
        Some(extension) => extension.to_str()?.to_owned(),
        None => {
            let line = first_line();
            let mut programs = line.strip_prefix("#!")?.split_whitespace().filter_map(|word| word.rsplit('/').next());
            programs.find(|word| *word != "env" && !word.starts_with('-'))?.to_owned()
        }
    };
    match name.as_str() {
        "sh" | "bash" | "dash" => Some(Language::Shell),
        "js" | "cjs" | "mjs" | "jsx" | "ts" | "cts" | "mts" | "tsx" => Some(Language::JavaScript),
        "py" | "pyi" => Some(Language::Python),
        program if program.starts_with("python") => Some(Language::Python),
        "go" => Some(Language::Go),
        "java" => Some(Language::Java),
        _ => None,
    }
}

fn shellcheck(files: &[PathBuf]) -> Result<()> {
    build::run(linter(tools::shellcheck()?).args(["--external-sources", "--source-path=SCRIPTDIR"]).args(files))
}

fn oxlint(files: &[PathBuf]) -> Result<()> {
    build::run(linter(console::program("oxlint")?).arg("--deny-warnings").args(files))
}

/// A command that runs in the root of the repository. The paths of this module are relative to that root.
fn linter(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.current_dir(build::root());
    command
}

/// Whether the command succeeded, and its standard error.
fn diagnostics(command: &mut Command) -> Result<(bool, String)> {
    let output = command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// The manifest with this name that lists the libraries of a file.
fn manifest(file: &Path, name: &str) -> PathBuf {
    let nearest = file.ancestors().skip(1).map(|dir| dir.join(name)).find(|path| build::root().join(path).exists());
    nearest.unwrap_or_else(|| Path::new(CONFORMANCE).join(name))
}

/// The files with this extension in a folder, and their texts.
fn sources(dir: &Path, extension: &str) -> Result<BTreeMap<PathBuf, String>> {
    let is_source = |file: &PathBuf| folder(file) == dir && file.extension().is_some_and(|found| found == extension);
    build::files()?.into_iter().filter(is_source).map(|file| read(&file).map(|text| (file, text))).collect()
}

fn folder(file: &Path) -> &Path {
    file.parent().expect("a file has a folder")
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(build::root().join(file)).with_context(|| format!("cannot read {}", file.display()))
}

/// Empty for a file that is no text.
fn first_line(file: &Path) -> String {
    let lines = File::open(build::root().join(file)).map(|file| BufReader::new(file).lines());
    lines.ok().and_then(|mut lines| lines.next()?.ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extension_or_the_first_line_gives_the_language() {
        for (file, first_line, expected) in [
            ("a/b.sh", "", Some(Language::Shell)),
            (".ci/run", "#!/usr/bin/env bash", Some(Language::Shell)),
            ("run", "#!/bin/sh -e", Some(Language::Shell)),
            ("run", "#!/usr/bin/env -S python3.14 -B", Some(Language::Python)),
            ("a.py", "", Some(Language::Python)),
            ("a.d.ts", "", Some(Language::JavaScript)),
            ("a.go", "", Some(Language::Go)),
            ("A.java", "", Some(Language::Java)),
            ("a.md", "#!/bin/sh", None),
            ("LICENSE", "sh", None),
        ] {
            assert_eq!(language(Path::new(file), || first_line.to_owned()), expected, "{file}: {first_line}");
        }
    }

    #[test]
    fn the_nearest_manifest_applies() {
        let examples = Path::new("docs/examples/testcontainers/java");
        assert_eq!(manifest(&examples.join("src/test/java/A.java"), "pom.xml"), examples.join("pom.xml"));
        assert_eq!(manifest(Path::new("docs/A.java"), "pom.xml"), Path::new(CONFORMANCE).join("pom.xml"));
    }
}
