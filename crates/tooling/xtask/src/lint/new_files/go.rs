//! Go: `go vet` checks each program that has a new file. Findings in its exempt files do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::{diagnostics, folder, sources};
use crate::build::{self, tools};

pub fn check(files: &[PathBuf]) -> Result<()> {
    tools::ensure_programs(&["go"])?;
    for dir in files.iter().map(|file| folder(file)).collect::<BTreeSet<_>>() {
        let sources = sources(dir, "go")?;
        let is_new = |name: &str| files.contains(&dir.join(name));
        for program in programs(&sources).iter().filter(|program| program.iter().any(|name| is_new(name))) {
            let mut go = Command::new("go");
            let (is_clean, report) = diagnostics(go.arg("vet").args(program).current_dir(build::root().join(dir)))?;
            let exempt: Vec<&str> = program.iter().copied().filter(|name| !is_new(name)).collect();
            ensure!(is_clean || is_only_about(&exempt, &report), "`go vet` failed in {}:\n{report}", dir.display());
        }
    }
    Ok(())
}

/// The file names of each program in a folder.
///
/// A folder may have several files with a `main`. `NAME_PART.go` then belongs to `NAME.go`, and any other file to all.
fn programs(sources: &BTreeMap<PathBuf, String>) -> Vec<Vec<&str>> {
    let (mains, parts): (Vec<_>, Vec<_>) = sources.iter().partition(|(_, text)| text.contains("\nfunc main()"));
    let [mains, parts] = [mains, parts].map(|files| files.iter().map(|(file, _)| name(file)).collect::<Vec<_>>());
    if mains.is_empty() {
        return vec![parts];
    }
    let owner = |part: &str| mains.iter().find(|main| part.starts_with(&main.replace(".go", "_")));
    let program = |main| parts.iter().filter(move |part| owner(part).is_none_or(|owner| owner == main)).chain([main]);
    mains.iter().map(|main| program(main).copied().collect()).collect()
}

fn name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).expect("git's listing is UTF-8")
}

/// Whether a report has findings, and all are in these files. An error of the compiler begins with `vet:`.
fn is_only_about(files: &[&str], report: &str) -> bool {
    let is_finding = |line: &&str| !line.starts_with(['#', '\t']) && !line.starts_with("go: downloading");
    let places: Vec<_> = report.lines().filter(is_finding).filter_map(|line| line.split(':').next()).collect();
    !places.is_empty() && places.iter().all(|place| files.iter().any(|file| Path::new(place).ends_with(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_may_have_several_programs() {
        let main = "package main\nfunc main() {}";
        let files = [("common.go", ""), ("load.go", main), ("load_bulk.go", ""), ("probe.go", main)];
        let mut sources = BTreeMap::from(files.map(|(name, text)| (Path::new("dir").join(name), text.to_owned())));
        assert_eq!(programs(&sources), [vec!["common.go", "load_bulk.go", "load.go"], vec!["common.go", "probe.go"]]);
        sources.retain(|_, text| text.is_empty());
        assert_eq!(programs(&sources), [["common.go", "load_bulk.go"]]);
    }

    #[test]
    fn only_findings_in_exempt_files_are_ignored() {
        for (report, expected) in [
            ("# command-line-arguments\n./old.go:3:2: unreachable code\n\tdetail\nold.go:4:1: self-assignment", true),
            ("./old.go:3:2: unreachable code\n./new.go:3:2: unreachable code", false),
            ("vet: ./old.go:3:2: undefined: x", false),
            ("go: go.mod requires go >= 1.27", false),
            ("", false),
        ] {
            assert_eq!(is_only_about(&["old.go"], report), expected, "{report}");
        }
    }
}
