//! The cargo features of the quick build: they are equal for every selection.
//! A release lacks the features for tests, and has the cloud back ends.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::build;

/// The features that a release must not have. That of tokio includes the test clock.
const FOR_TESTS: [&str; 2] = ["test-util", "injected-bugs"];

pub fn check() -> Result<Vec<String>> {
    let tree = |selection: &[&str]| {
        build::cargo_output(&[&["tree", "--quiet", "--prefix=none", "--format={p}|{f}"], selection].concat())
    };
    let mut problems = compare(&tree(&["--workspace"])?, &tree(&["--package", build::FEATURES_PACKAGE])?);
    let release = tree(&[&["--edges=no-dev"], &build::RELEASE_PACKAGES[..]].concat())?;
    problems.extend(test_code(&release));
    if !parse(&release)
        .iter()
        .any(|(package, features)| package.starts_with("duolog-bucket ") && features.contains("cloud"))
    {
        problems.push("a release lacks the feature cloud of duolog-bucket: correct WITH_CLOUD".to_owned());
    }
    Ok(problems)
}

fn test_code(release: &str) -> Vec<String> {
    let enabled = parse(release).into_iter().filter_map(|(package, features)| {
        let feature = features.split(',').find(|feature| FOR_TESTS.contains(feature))?;
        Some(format!("a release enables {feature} of {package}: use a dev-dependency"))
    });
    enabled.collect()
}

fn compare(workspace: &str, shared: &str) -> Vec<String> {
    let (workspace, shared) = (parse(workspace), parse(shared));
    // A member without features is the same in every selection.
    let differing =
        workspace.difference(&shared).filter(|(package, features)| !package.contains(" (/") || !features.is_empty());
    let differing = differing.map(|(package, features)| {
        format!(
            "the tests use {package} with the features [{features}]: add what is missing to crates/tooling/features"
        )
    });
    differing.collect()
}

fn parse(tree: &str) -> BTreeSet<(&str, &str)> {
    tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_code_in_a_release_is_found() {
        assert_eq!(
            test_code("tokio v1|rt\nduolog-state v1 (/x)|test-util\nduolog-node v1 (/x)|injected-bugs").len(),
            2
        );
    }

    #[test]
    fn differing_features_are_found() {
        for (workspace, shared, count) in
            [("xtask v1 (/x)|\ntokio v1|rt\ntokio v1|rt (*)", "tokio v1|rt", 0), ("tokio v1|net,rt", "tokio v1|rt", 1)]
        {
            assert_eq!(compare(workspace, shared).len(), count, "{workspace}");
        }
    }
}
