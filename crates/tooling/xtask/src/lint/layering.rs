//! The layering of the crates, and the sole owners of the large dependencies. `docs/internals/architecture.md` has an outline.
//!
//! A crate may use everything below it, at any depth. An unknown crate is rejected, so that a new one gets its layer on
//! purpose. The rules also apply to tests and build scripts. From `broker` upwards, tests may use `test-broker`.
//! All tests may use `kafka-wire`, `local-cluster` and `simulator`.

use std::collections::BTreeSet;

use crate::build::metadata::{Metadata, Package};

/// Crate, and the crates directly below it (without the `duolog-` prefix).
const BELOW: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("checksum", &[]),
    ("text", &[]),
    ("scheduler", &[]),
    ("resources", &["types"]),
    ("events", &["types", "checksum"]),
    ("bucket", &["types", "checksum", "scheduler"]),
    ("record", &["types", "checksum"]),
    ("state", &["record"]),
    ("commit-log", &["record"]),
    ("leader", &["state"]),
    ("state-store", &["state"]),
    ("net", &[]),
    ("http-client", &[]),
    ("security", &["types", "text", "net", "http-client"]),
    ("schemas", &["security"]),
    ("node", &["commit-log"]),
    ("raft", &["node", "state-store", "security", "scheduler"]),
    ("cluster", &["raft", "bucket"]),
    ("broker", &["leader", "cluster", "resources", "events"]),
    ("test-broker", &["broker", "local-cluster", "simulator"]),
    ("frontend", &["security", "resources"]),
    ("kafka", &["broker", "frontend"]),
    ("rocketmq", &["broker", "frontend"]),
    ("admin-api", &["events"]),
    ("local-cluster", &["text", "http-client"]),
    ("kafka-client", &["record", "security"]),
    ("cli", &["kafka-client", "admin-api", "local-cluster", "schemas"]),
    ("link", &["broker", "kafka-client", "admin-api"]),
    ("console", &[]),
    ("http", &["link", "frontend", "console", "schemas"]),
    ("server", &["kafka", "rocketmq", "http", "cli"]),
    ("checker", &["types"]),
    ("kafka-wire", &[]),
    ("scenario-macro", &[]),
    ("simulator", &["net", "bucket", "commit-log", "scenario-macro"]),
    ("sim", &["kafka", "link", "simulator", "workloads", "kafka-wire"]),
    ("workloads", &["rocketmq", "checker"]),
    ("chaos", &["workloads", "cli", "kafka-wire"]),
    ("bench", &["local-cluster"]),
    ("chaos-preload", &[]),
    ("fuzz", &["kafka", "rocketmq", "test-broker", "kafka-wire"]),
    ("features", &["server", "chaos"]),
    ("xtask", &[]),
];

/// Pure crates: no runtime, no system calls, no randomness.
const PURE: [&str; 4] = ["types", "record", "state", "leader"];
const IMPURE_DEPENDENCIES: [&str; 6] = ["tokio", "libc", "rustix", "rand", "parking_lot", "tracing-subscriber"];

/// A dependency that only these crates may name.
const OWNED: [(&str, &[&str]); 6] = [
    ("rocksdb", &["state-store"]),
    ("librocksdb-sys", &["state-store"]),
    ("openraft", &["raft"]),
    ("object_store", &["bucket"]),
    ("rdkafka", &["chaos"]),
    ("libfuzzer-sys", &["fuzz"]),
];

/// What the broker never sees.
const PROTOCOL_CRATES: [&str; 3] = ["kafka-protocol", "duolog-kafka", "duolog-rocketmq"];

pub fn check(metadata: &Metadata) -> Vec<String> {
    metadata.members().flat_map(check_crate).collect()
}

fn check_crate(package: &Package) -> Vec<String> {
    let name = short(&package.name);
    let Some(allowed) = below(name) else {
        return vec![format!("crate {} has no place in the layering: give it one in lint/layering.rs", package.name)];
    };
    let mut problems = Vec::new();
    for dependency in &package.dependencies {
        let dependency_name = dependency.name.as_str();
        let mut reject =
            |why: &str| problems.push(format!("{} must not depend on {dependency_name}: {why}", package.name));
        let is_fixture = dependency.kind.as_deref() == Some("dev")
            && match short(dependency_name) {
                "kafka-wire" | "local-cluster" | "simulator" => true,
                "test-broker" => name == "broker" || allowed.contains("broker"),
                // The source of a link.
                "kafka" | "frontend" => name == "link",
                // The tests of the Raft rules need whole nodes.
                "openraft" => name == "cluster",
                _ => false,
            };
        // A crate depends on itself to enable `test-util` for its own tests.
        if dependency_name.starts_with("duolog-")
            && dependency_name != package.name
            && !is_fixture
            && !allowed.contains(short(dependency_name))
        {
            reject("it is not below it");
        }
        if PURE.contains(&name) && dependency.kind.is_none() && IMPURE_DEPENDENCIES.contains(&dependency_name) {
            reject("it is a pure crate");
        }
        if name == "broker" && PROTOCOL_CRATES.contains(&dependency_name) {
            reject("the broker never sees a protocol");
        }
        let owners = OWNED.iter().find(|(owned, _)| *owned == dependency_name).map(|(_, owners)| owners);
        if !is_fixture && owners.is_some_and(|owners| !owners.contains(&name)) {
            reject("it belongs to another crate alone");
        }
    }
    problems
}

/// Everything below a crate, at any depth. None: the crate is unknown.
fn below(name: &str) -> Option<BTreeSet<&'static str>> {
    let (_, direct) = BELOW.iter().find(|(known, _)| *known == name)?;
    let mut all: BTreeSet<&str> = direct.iter().copied().collect();
    for next in *direct {
        all.extend(below(next).into_iter().flatten());
    }
    Some(all)
}

fn short(name: &str) -> &str {
    name.strip_prefix("duolog-").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::metadata::{self, Dependency};

    #[test]
    fn the_workspace_keeps_the_layering() {
        let metadata = metadata::load_members().expect("cargo metadata works");
        let problems = check(&metadata);
        assert!(problems.is_empty(), "{problems:#?}");
    }

    fn package(name: &str, dependency: &str) -> Package {
        let dependencies = vec![Dependency { name: dependency.into(), kind: None }];
        Package { name: name.into(), dependencies, ..Package::default() }
    }

    #[test]
    fn each_forbidden_edge_is_found() {
        for (from, to) in [
            ("duolog-kafka", "duolog-rocketmq"),
            ("duolog-rocketmq", "duolog-kafka"),
            ("duolog-http", "duolog-rocketmq"),
            ("duolog-broker", "kafka-protocol"),
            ("duolog-cli", "duolog-broker"),
            ("duolog-cli", "duolog-cluster"),
            ("duolog-kafka", "duolog-cli"),
            ("duolog-broker", "duolog-kafka"),
            ("duolog-broker", "duolog-rocketmq"),
            ("duolog-types", "duolog-record"),
            ("duolog-state", "duolog-state-store"),
            ("duolog-leader", "duolog-commit-log"),
            ("duolog-leader", "tokio"),
            ("duolog-broker", "rocksdb"),
            ("duolog-raft", "duolog-cluster"),
            ("duolog-raft", "duolog-bucket"),
            ("duolog-cluster", "openraft"),
            ("duolog-server", "duolog-fuzz"),
            ("duolog-kafka", "libfuzzer-sys"),
            ("duolog-unknown", "bytes"),
        ] {
            assert_eq!(check_crate(&package(from, to)).len().min(1), 1, "{from} → {to}");
        }
    }

    #[test]
    fn allowed_edges_pass() {
        for (from, to) in [
            ("duolog-record", "duolog-types"),
            ("duolog-broker", "duolog-state-store"),
            ("duolog-server", "duolog-types"),
            ("duolog-kafka", "kafka-protocol"),
            ("duolog-rocketmq", "duolog-broker"),
            ("duolog-state-store", "rocksdb"),
            ("duolog-raft", "openraft"),
        ] {
            assert_eq!(check_crate(&package(from, to)), Vec::<String>::new(), "{from} → {to}");
        }
    }
}
