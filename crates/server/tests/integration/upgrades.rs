//! Feature levels with real processes. A node with `testing.rehearsal_level` plays the next release.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use duolog_admin_api::FeatureLevels;
use duolog_types::FeatureLevel;

use crate::common::{Cluster, Layout, Node, duolog, wait_for, wait_for_some};

const OLD: &str = "";
const NEW: &str = "[testing]\nrehearsal_level = true";
const OLD_LEVEL: u8 = FeatureLevel::LATEST.0;
const NEW_LEVEL: u8 = FeatureLevel::REHEARSAL.0;
const TOPIC: &str = "orders";

/// Repeats a `duolog cluster` command until it prints `expected`, because an election may fail it. Returns whether it succeeded.
fn prints(cluster: &Cluster, command: &str, expected: &str) -> bool {
    let line = format!("cluster {command} -b {}", cluster.node(0).http_address());
    wait_for_some(expected, || {
        let output = duolog(&Vec::from_iter(line.split(' ')));
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .contains(expected)
            .then_some(output.status.success())
    })
}

/// Waits until the cluster, every data directory and this many broker groups have a level.
fn wait_for_level(cluster: &Cluster, level: u8, groups: usize) {
    wait_for_some(&format!("feature level {level}"), || {
        let levels: FeatureLevels = serde_json::from_str(&cluster.node(0).get("/api/v1/cluster/upgrade")?.1).ok()?;
        let is_stored = levels.nodes.iter().all(|node| node.stored_level == Some(level));
        (levels.level == level && levels.is_complete && is_stored && levels.broker_groups.len() == groups).then_some(())
    });
}

/// After a crash, the next build reads the log too.
fn restart(cluster: &mut Cluster, id: u64, build: &str) {
    let node = cluster.node_mut(id);
    node.kill();
    node.configure(build);
    node.start();
    cluster.wait_ready();
}

/// Starts the old build, which must exit because of the level of `subject`. Returns its exit code.
fn refusal(node: &mut Node, subject: &str) -> Option<i32> {
    node.configure(OLD);
    node.start();
    let code = node.wait_for_end().code();
    assert!(node.output().contains(&format!("{subject} needs feature level {NEW_LEVEL}")), "{}", node.output());
    code
}

/// A retry after an election may store the value twice.
fn produce(cluster: &Cluster, value: &str) {
    wait_for("an acknowledgement", || cluster.produce(TOPIC, value).error_code == 0);
}

fn values(cluster: &Cluster) -> Vec<String> {
    let mut values = cluster.fetch_all(TOPIC);
    values.dedup();
    values
}

/// The modification times of a tree, including its directories.
pub fn modification_times(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| modification_times(&entry.unwrap().path()));
    below.chain([(path.to_owned(), path.metadata().unwrap().modified().unwrap())]).collect()
}

#[test]
fn node_can_be_rolled_back_until_the_level_is_raised() {
    let mut cluster = Cluster::down(Layout { nodes: 3, broker_groups: 2, tables: NEW });
    cluster.node(2).configure(OLD);
    (0..3).for_each(|id| cluster.node_mut(id).start());
    cluster.wait_ready();
    cluster.node(0).client().create_topic(TOPIC, &[]);
    restart(&mut cluster, 2, NEW);
    assert!(prints(&cluster, "upgrade --dry-run", "can be raised"));
    produce(&cluster, "before");

    cluster.node_mut(2).kill();
    assert!(!prints(&cluster, "upgrade --yes --timeout 3", "node 2 does not respond. Start or remove"));
    restart(&mut cluster, 2, OLD);
    assert!(!prints(&cluster, "upgrade --yes", "node 2 runs Duolog"));
    wait_for_level(&cluster, OLD_LEVEL, 2);

    restart(&mut cluster, 2, NEW);
    assert!(prints(&cluster, "upgrade --yes", &format!("the cluster has feature level {NEW_LEVEL}")));
    assert!(!prints(&cluster, &format!("upgrade --yes --level {OLD_LEVEL}"), "cannot return"));
    wait_for("the metric", || cluster.node(2).metric("duolog_feature_level ") == u64::from(NEW_LEVEL));
    produce(&cluster, "after");

    let node = cluster.node_mut(2);
    node.kill();
    let files = modification_times(&node.data());
    assert_eq!(refusal(node, "node.json"), Some(78));
    assert_eq!(modification_times(&node.data()), files);
    restart(&mut cluster, 2, NEW);
    wait_for_level(&cluster, NEW_LEVEL, 2);
    assert_eq!(values(&cluster), ["before", "after"]);
}

#[test]
fn added_groups_and_nodes_get_the_level_of_the_cluster() {
    let mut cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: NEW });
    assert!(prints(&cluster, "alter --broker-groups 3 --yes --output json", "placements"));
    cluster.add_joining(1, 0);
    assert_ne!(refusal(cluster.node_mut(1), "the cluster"), Some(0));
    wait_for_level(&cluster, NEW_LEVEL, 3);

    cluster.node(1).configure(NEW);
    cluster.node_mut(1).start();
    assert!(prints(&cluster, "add-node --id 1 --no-wait --output json", "placements"));
    wait_for("node 0 knows node 1", || cluster.balance().is_some_and(|balance| balance.nodes.len() == 2));
    wait_for_level(&cluster, NEW_LEVEL, 3);
}

#[test]
fn backup_keeps_its_level() {
    let one = |tables| Layout { nodes: 1, broker_groups: 2, tables };
    let mut cluster = Cluster::with_records(one(OLD), TOPIC, ["kept".to_owned()].into_iter());
    restart(&mut cluster, 0, NEW);
    let (before, bucket) = (cluster.node(0).back_up(&[]).id, cluster.node(0).bucket_dir());
    assert!(prints(&cluster, "upgrade --yes", &format!("the cluster has feature level {NEW_LEVEL}")));
    let after = cluster.node(0).back_up(&[]).id;
    for (build, backup, level) in [(OLD, &before, OLD_LEVEL), (NEW, &after, NEW_LEVEL)] {
        let restored = Cluster::restore(one(build), &bucket, backup);
        wait_for_level(&restored, level, 2);
        assert_eq!(values(&restored), ["kept"]);
    }

    // A later level may have other fields.
    let summary = bucket.join(format!("backups/{after}.json"));
    fs::write(&summary, fs::read_to_string(&summary).unwrap().replace("\"manifest\"", "\"renamed\"")).unwrap();
    let error = Cluster::plan_restore(one(OLD), &bucket, &[&after]).err().unwrap();
    assert!(error.contains(&format!("needs feature level {NEW_LEVEL}")), "{error}");
}
