//! Paths that must exist: those that the README, the contributing guide and the pages below `docs` name in backticks.

use std::path::Path;

use crate::site::Pages;

const CHECKED: [&str; 3] = ["README.md", "CONTRIBUTING.md", "docs"];
/// A path of the repository begins with one of these.
const ROOTS: [&str; 7] = [".cargo/", ".ci/", ".github/", "chaos-tests/", "crates/", "deploy/", "docs/"];
/// A word with one of these is a pattern, and names no single file.
const PLACEHOLDERS: [char; 4] = ['…', '*', '<', '{'];
/// The first build writes this file.
const GENERATED: &str = ".cargo/rocksdb.toml";

/// `root` is the directory of the repository.
pub fn check(root: &Path, pages: &Pages) -> Vec<String> {
    let mut problems = Vec::new();
    for (page, text) in pages.iter().filter(|(page, _)| CHECKED.iter().any(|checked| page.starts_with(checked))) {
        for (number, line) in (1..).zip(text.lines()) {
            let missing = paths(line).filter(|path| *path != GENERATED && !root.join(path).exists());
            problems.extend(missing.map(|path| format!("{}:{number}: {path} does not exist", page.display())));
        }
    }
    problems
}

/// Of a command, only the program counts.
fn paths(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split('`').skip(1).step_by(2).filter_map(|code| code.split_whitespace().next());
    words.filter(|word| ROOTS.iter().any(|root| word.starts_with(*root)) && !word.contains(PLACEHOLDERS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build;

    fn problems(page: &str, text: &str) -> Vec<String> {
        check(&build::root(), &Pages::from([(page.into(), text.into())]))
    }

    #[test]
    fn a_missing_path_is_reported_with_its_line() {
        let text = "`docs/README.md`, `crates/broker`\n`run` in `crates/gone.rs`, and `.ci/gone --now`";
        assert_eq!(
            problems("docs/design/page.md", text),
            ["docs/design/page.md:2: crates/gone.rs does not exist", "docs/design/page.md:2: .ci/gone does not exist"]
        );
    }

    #[test]
    fn patterns_prose_and_other_pages_are_not_checked() {
        assert!(problems("README.md", "crates/gone.rs, `crates/…`, `docs/<name>.md`, `sync/async`").is_empty());
        assert!(problems("CHANGELOG.md", "`crates/gone.rs`").is_empty());
    }
}
