//! The cargo features of the quick build: they are equal for every selection.
//! A release lacks the features for tests. A plain `cargo install` has the console and the cloud back ends.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::build;

/// The features that a release must not have. That of tokio includes the test clock.
const FOR_TESTS: [&str; 2] = ["test-util", "injected-bugs"];
/// The packages and features that an installed server has, and the quick build lacks.
const OF_THE_PRODUCT: [(&str, &str); 2] = [("duolog-bucket", "cloud"), ("duolog-console", "embed")];

pub fn check() -> Result<Vec<String>> {
    let tree = |selection: &[&str]| {
        build::cargo_output(&[&["tree", "--quiet", "--prefix=none", "--format={p}|{f}"], selection].concat())
    };
    let quick = tree(&["--workspace", build::LEAN])?;
    let mut problems = compare(&quick, &tree(&["--package", build::FEATURES_PACKAGE])?);
    problems.extend(test_code(&tree(&[&["--edges=no-dev"], &build::RELEASE_PACKAGES[..]].concat())?));
    problems.extend(product_features(&tree(&["--edges=no-dev", "--package=duolog-server"])?, &quick));
    Ok(problems)
}

fn product_features(installed: &str, quick: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, feature) in OF_THE_PRODUCT {
        let is_in = |tree| {
            parse(tree).iter().any(|(package, features)| {
                package.split(' ').next() == Some(name) && features.split(',').any(|enabled| enabled == feature)
            })
        };
        if !is_in(installed) {
            problems.push(format!("`cargo install` lacks {feature} of {name}: make it a default of duolog-server"));
        }
        if is_in(quick) {
            problems.push(format!("the quick build has {feature} of {name}: set default-features = false"));
        }
    }
    problems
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
    fn only_an_installed_server_has_the_features_of_the_product() {
        let whole = "duolog-bucket v1 (/x)|cloud\nduolog-console v1 (/x)|embed";
        let lean = "duolog-bucket v1 (/x)|\nduolog-console v1 (/x)|";
        assert_eq!(product_features(whole, lean), Vec::<String>::new());
        assert_eq!(product_features(lean, lean).len(), 2);
        assert_eq!(product_features(whole, whole).len(), 2);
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
