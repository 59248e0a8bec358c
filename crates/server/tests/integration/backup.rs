//! Backup of a cluster under load, and restore into a new cluster.

use std::fs;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::common::{Cluster, Ending, Layout, duolog, produce_until, wait_for};

const TOPIC: &str = "kept";
const LIMIT: Duration = Duration::from_secs(60);
const LAYOUT: Layout = Layout { nodes: 3, broker_groups: 2, tables: "[log]\nsegment_size_bytes = 1048576\n" };

fn run(arguments: &[&str]) -> (bool, String) {
    let output = duolog(arguments);
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

#[track_caller]
fn succeeds(arguments: &[&str]) -> String {
    let (done, text) = run(arguments);
    assert!(done, "{arguments:?}: {text}");
    text
}

#[track_caller]
fn is_rejected(arguments: &[&str], message: &str) {
    let (done, text) = run(arguments);
    assert!(!done && text.contains(message), "{arguments:?}: {text}");
}

/// Restores a backup onto this many nodes, and starts them.
fn restore(backup_dir: &str, nodes: u64) -> Cluster {
    // The backup decides the number of broker groups. This one only reserves enough ports.
    let (mut new, to) = (Cluster::down(Layout { nodes, broker_groups: 5, ..LAYOUT }), format!("{backup_dir}-restored"));
    succeeds(&["restore", "--from", backup_dir, "--to", &to, "--config", &new.node(0).config().display().to_string()]);
    for id in 0..nodes {
        fs::rename(format!("{to}/node-{id}"), new.node(id).data()).expect("the directory of a node that is down");
        new.node_mut(id).start();
    }
    new.wait_ready();
    new
}

#[test]
fn a_restored_cluster_has_everything_up_to_the_backup() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let (backup, restored) = (temp_dir.path().join("backup"), temp_dir.path().join("restored"));
    let (backup_dir, restored_dir) = (backup.display().to_string(), restored.display().to_string());
    let old = Cluster::start(LAYOUT);
    old.node(0).client().create_topic(TOPIC, &[]);
    let kafka = |cluster: &Cluster| format!("127.0.0.1:{}", cluster.node(0).ports.kafka);
    let address = old.node(1).http_address();
    // Several packs and segments before the backup, and load during it.
    let value = "v".repeat(100_000);
    for i in 0..40 {
        assert_eq!(old.produce(TOPIC, &format!("{i} {value}")).error_code, 0);
        if i == 25 {
            old.pack_through(&format!("{i} {value}"));
        }
    }
    succeeds(&[
        "consume",
        TOPIC,
        "--bootstrap",
        &kafka(&old),
        "--group",
        "g",
        "--from-beginning",
        "--max-records",
        "40",
    ]);
    let before = old.fetch_all(TOPIC);
    assert_eq!(before.len(), 40);
    is_rejected(&["cluster", "backup", "-b", &address, "--to", "../backup"], "expected a directory below");
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| produce_until(&old, TOPIC, &stop));
        let ending = Ending(&stop);
        // The first address is unreachable, so the command tries the next.
        let nodes = format!("127.0.0.1:1,{address}");
        let text = succeeds(&["cluster", "backup", "-b", &nodes, "--to", &backup_dir]);
        assert!(
            text.contains("broker group 0: up to log index") && text.contains("on the machine of node 1"),
            "{text}"
        );
        drop(ending);
        assert!(!load.join().expect("the load ends").is_empty());
    });
    is_rejected(&["cluster", "backup", "-b", &address, "--to", &backup_dir], "is not empty");

    // The old cluster keeps running, and the new one must stay isolated from it.
    let mut new = Cluster::down(LAYOUT);
    let config = new.node(0).config().display().to_string();
    is_rejected(
        &["restore", "--from", &restored_dir, "--to", &restored_dir, "--config", &config],
        "has no backup.json",
    );
    let text = succeeds(&["restore", "--from", &backup_dir, "--to", &restored_dir, "--config", &config]);
    assert!(text.contains("node 2: "), "{text}");
    is_rejected(&["restore", "--from", &backup_dir, "--to", &restored_dir, "--config", &config], "is not empty");
    let version = |file: std::path::PathBuf| {
        serde_json::from_slice::<serde_json::Value>(&fs::read(file).expect("the file exists")).expect("JSON")["format_version"].as_u64()
    };
    assert_eq!(version(format!("{backup_dir}/backup.json").into()), version(restored.join("node-0/node.json")));
    for id in 0..3 {
        let whole = succeeds(&["verify", "--data-dir", &restored.join(format!("node-{id}")).display().to_string()]);
        assert!(whole.contains("intact"), "{whole}");
        fs::rename(restored.join(format!("node-{id}")), new.node(id).data())
            .expect("the directory of a node that is down");
        new.node_mut(id).start();
    }
    new.wait_ready();
    let after = new.fetch_all(TOPIC);
    assert!(after.len() >= before.len() && after[..before.len()] == before[..], "{} records", after.len());
    let described = succeeds(&["group", "describe", "g", "--bootstrap", &kafka(&new), "--output", "json"]);
    let described: serde_json::Value = serde_json::from_str(&described).expect("JSON");
    assert_eq!(described["offsets"][0]["committed"], 40, "{described}");
    // The restored cluster works normally.
    let produced = new.produce(TOPIC, "after the restore");
    assert_eq!((produced.error_code, produced.offset), (0, after.len() as i64));
    let leader = new.node(0).client().leader(TOPIC).expect("a leader");
    new.node_mut(leader).kill();
    assert_eq!(new.fetch_all(TOPIC).last().map(String::as_str), Some("after the restore"));
    new.node_mut(leader).start();
    new.wait_ready();
    let http: Vec<String> = (0..3).map(|id| format!("127.0.0.1:{}", new.node(id).ports.http)).collect();
    let compared = succeeds(&["verify", "-b", &http.join(",")]);
    assert!(compared.contains("equal"), "{compared}");
}

#[test]
fn new_cluster_is_restored_from_one_of_three_nodes() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let backup = temp_dir.path().join("backup");
    let mut old = Cluster::start(LAYOUT);
    old.node(0).client().create_topic(TOPIC, &[]);
    let values: Vec<String> = (0..20).map(|i| format!("value {i}")).collect();
    for value in &values {
        assert_eq!(old.produce(TOPIC, value).error_code, 0);
    }
    let leader = old.node(0).client().leader(TOPIC).expect("a leader");
    for id in 0..3 {
        old.node_mut(id).kill();
    }
    // A lone node commits nothing, so its applied position is that of its last state flush.
    old.node_mut(leader).start();
    let address = old.node(leader).http_address();
    let backup_dir = backup.display().to_string();
    let request = ["cluster", "backup", "-b", &address, "--to", &backup_dir, "--with-uncommitted"];
    let mut text = (false, String::new());
    wait_for("a backup", LIMIT, || {
        text = run(&request);
        text.0
    });
    assert!(text.1.contains("not yet applied on this node"), "{}", text.1);
    assert!(!text.1.contains("broker group 1: up to log index 0,"), "{}", text.1);
    assert!(old.node_mut(leader).is_running());

    let new = restore(&backup_dir, 3);
    assert_eq!(new.fetch_all(TOPIC), values);
    let produced = new.produce(TOPIC, "goes on");
    assert_eq!((produced.error_code, produced.offset), (0, values.len() as i64));
}

#[test]
fn a_backup_of_five_nodes_is_restored_onto_fewer() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let [complete, partial] = ["complete", "partial"].map(|name| temp_dir.path().join(name).display().to_string());
    let mut old = Cluster::start(Layout { nodes: 5, broker_groups: 4, ..LAYOUT });
    let mut placements = old.wait_balanced(5).placements;
    placements.retain(|placement| placement.broker_group > 0);
    assert!((0..5).all(|id| placements.iter().any(|group| !group.nodes.contains(&id))), "a node has all groups");
    // These names hash to the three data groups.
    let topics = ["c", "a", "t"];
    for topic in topics {
        old.node(0).client().create_topic(topic, &[]);
        wait_for("the preferred node leads", LIMIT, || old.node(0).client().has_preferred_leader(topic));
        assert_eq!(old.produce(topic, topic).error_code, 0);
    }
    let lost = placements[0].nodes.clone();
    let address = old.node((0..5).find(|id| !lost.contains(id)).expect("two other nodes")).http_address();
    let text = succeeds(&["cluster", "backup", "-b", &address, "--to", &complete]);
    assert_eq!(text.matches(", 0 bytes of records").count(), 1, "only the catalog has no records: {text}");

    let new = restore(&complete, 4);
    assert_eq!(new.wait_balanced(4).placements.len(), 4);
    for topic in topics {
        assert_eq!(new.fetch_all(topic), [topic]);
    }
    drop(new);

    // The other groups can be saved after one has lost all its replicas.
    lost.iter().for_each(|id| old.node_mut(*id).kill());
    is_rejected(&["cluster", "backup", "-b", &address, "--to", &partial], "no replica of broker group 1");
    let text = succeeds(&["cluster", "backup", "-b", &address, "--to", &partial, "--with-uncommitted"]);
    assert!(text.contains("broker group 1: MISSING"), "{text}");
    let new = restore(&partial, 1);
    let mut offsets =
        topics.map(|topic| new.produce(topic, "after the restore")).map(|sent| (sent.error_code, sent.offset));
    offsets.sort_unstable();
    assert_eq!(offsets, [(0, 0), (0, 1), (0, 1)]);
}
