//! The lists of released names in `crates/server/tests/golden/names`, and their comparison with this build.
//!
//! With `WRITE_GOLDEN` set, a list gains the names of this build. The tests of the chaos runner include this file.

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

/// Fails if a name of the list `kind` is not in `present`, unless an upgrade step says that it is gone.
pub fn assert_kept(kind: &str, present: &BTreeSet<String>) {
    let mut dirs = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = dirs.find(|dir| dir.join("CHANGELOG.md").exists()).expect("the repository has a changelog");
    let path = root.join(format!("crates/server/tests/golden/names/{kind}.txt"));
    let list = fs::read_to_string(&path).unwrap();
    let released: BTreeSet<&str> = list.lines().collect();
    assert!(!released.is_empty(), "{} is empty", path.display());

    let changelog = fs::read_to_string(root.join("CHANGELOG.md")).unwrap();
    let broken = unannounced(released.iter().copied().filter(|name| !present.contains(*name)), &changelog);
    assert!(
        broken.is_empty(),
        "these released {kind} do not exist: {broken:#?}\n\
         Keep each working, or write \"`NAME` is gone\" and its remedy into the upgrade steps of CHANGELOG.md"
    );
    if env::var_os("WRITE_GOLDEN").is_some() {
        let all: BTreeSet<&str> = released.into_iter().chain(present.iter().map(String::as_str)).collect();
        fs::write(path, Vec::from_iter(all).join("\n") + "\n").unwrap();
    }
}

/// Those of the names for which no upgrade step has the words "`NAME` is gone".
///
/// The step for a command, a route or a table covers what is below it. A flag on its own covers all commands.
pub fn unannounced<'a>(names: impl IntoIterator<Item = &'a str>, changelog: &str) -> Vec<&'a str> {
    let steps = upgrade_steps(changelog);
    let is_announced = |name: &str| {
        let parents = name.match_indices([' ', '?', '.']).map(|(end, _)| &name[..end]);
        let flag = name.rsplit(' ').next().filter(|word| word.starts_with('-'));
        parents.chain(flag).chain([name]).any(|subject| steps.contains(&format!("`{subject}` is gone")))
    };
    names.into_iter().filter(|name| !is_announced(name)).collect()
}

/// The text below the headings that have the words "upgrade steps", on one line.
fn upgrade_steps(changelog: &str) -> String {
    let (mut section_level, mut words) = (None, Vec::new());
    for line in changelog.lines() {
        let level = line.bytes().take_while(|byte| *byte == b'#').count();
        if level > 0 && section_level.is_none_or(|open| level <= open) {
            section_level = line.to_lowercase().contains("upgrade steps").then_some(level);
        } else if section_level.is_some() {
            words.extend(line.split_whitespace());
        }
    }
    words.join(" ")
}
