//! Identity checks on data directories and cluster members, with real processes.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::{Cluster, Layout, duolog, wait_for};

const ONE: Layout = Layout { nodes: 1, broker_groups: 2, tables: "" };

/// Rewrites the config of a node that is down.
fn edit_config(cluster: &Cluster, id: u64, from: &str, to: &str) {
    let path = cluster.node(id).config();
    let text = fs::read_to_string(&path).expect("node.toml");
    assert!(text.contains(from), "{text}");
    fs::write(&path, text.replacen(from, to, 1)).expect("node.toml");
}

/// Starts a node that must exit with an error, and checks its output.
fn is_rejected(cluster: &mut Cluster, id: u64, messages: &[&str]) {
    let node = cluster.node_mut(id);
    let before = node.output().len();
    node.start();
    let status = node.wait_for_end();
    let text = node.output()[before..].to_owned();
    assert!(!status.success(), "node {id} ended with {status}: {text}");
    for message in messages {
        assert!(text.contains(message), "{message:?} is missing: {text}");
    }
}

#[test]
fn second_process_on_same_directory_is_rejected() {
    let mut cluster = Cluster::start(ONE);
    cluster.add(1, &[]);
    let (first, second) = (cluster.node(0).data(), cluster.node(1).data());
    edit_config(&cluster, 1, &format!("data_dir = {second:?}"), &format!("data_dir = {first:?}"));
    edit_config(&cluster, 1, "node_id = 1", "node_id = 0");
    edit_config(&cluster, 1, "id = 1", "id = 0");
    let path = first.display().to_string();
    is_rejected(&mut cluster, 1, &[&path, "is in use by another process", "choose another data_dir"]);
    assert!(cluster.node(0).is_healthy(), "the first process was not disturbed");
}

#[test]
fn unknown_key_is_reported_with_line() {
    let mut cluster = Cluster::down(ONE);
    edit_config(&cluster, 0, "[broker]", "flush_everything = true\n[broker]");
    let text = fs::read_to_string(cluster.node(0).config()).expect("node.toml");
    let line = text.lines().position(|line| line.starts_with("flush_everything")).expect("just written") + 1;
    is_rejected(
        &mut cluster,
        0,
        &["node.toml", &format!("line {line}"), "unknown field `flush_everything`", "expected"],
    );
    let config = cluster.node(0).config().display().to_string();
    let again = duolog(&["start", "--config", &config]);
    assert_eq!(again.status.code(), Some(78), "a supervisor can tell that it is not worth another try: {again:?}");
}

#[test]
fn address_in_use_is_reported_with_key() {
    let mut cluster = Cluster::start(ONE);
    cluster.add(1, &[]);
    let (first, second) = (cluster.node(0).ports, cluster.node(1).ports);
    for (key, used, free) in
        [("kafka", first.kafka, second.kafka), ("http", first.http, second.http), ("grpc", first.grpc, second.grpc)]
    {
        let (used, free) = (format!("{key} = \"127.0.0.1:{used}\""), format!("{key} = \"127.0.0.1:{free}\""));
        edit_config(&cluster, 1, &free, &used);
        let named = format!("(config key listen.{key})");
        is_rejected(
            &mut cluster,
            1,
            &["cannot listen on 127.0.0.1:", &named, "check that the port is free", "os error"],
        );
        edit_config(&cluster, 1, &used, &free);
    }
    assert!(cluster.node(0).is_healthy(), "the first process was not disturbed");
}

#[test]
fn directory_of_another_cluster_is_rejected() {
    let mut cluster = Cluster::start(ONE);
    assert!(cluster.node_mut(0).terminate().success());
    edit_config(&cluster, 0, "cluster_name = \"test\"", "cluster_name = \"other\"");
    let messages = ["belongs to cluster \"test\", but this is cluster \"other\"", "check cluster_name and data_dir"];
    is_rejected(&mut cluster, 0, &messages);
}

/// A newer layout of the directory, and a newer format of the log in it.
#[test]
fn newer_format_is_rejected_and_unmodified() {
    /// Offset of the version in a segment's first record.
    const VERSION_POSITION: usize = 8;
    let mut cluster = Cluster::start(ONE);
    assert!(cluster.node_mut(0).terminate().success());

    let path = cluster.node(0).data().join("node.json");
    let known = fs::read_to_string(&path).expect("node.json");
    fs::write(&path, known.replacen("\"feature_level\"", "\"feature_level\": 200, \"new_field\"", 1))
        .expect("node.json");
    is_rejected(&mut cluster, 0, &["node.json needs feature level 200", "use a newer version"]);
    fs::write(&path, known).expect("node.json");

    let log = cluster.node(0).data().join("groups/0/log");
    let mut segments = fs::read_dir(log).expect("a log").filter_map(|file| Some(file.ok()?.path()));
    let segment = segments.find(|path| path.extension().is_some_and(|ending| ending == "segment")).expect("a segment");
    let mut bytes = fs::read(&segment).expect("a segment");
    assert_eq!(bytes[VERSION_POSITION], 1);
    bytes[VERSION_POSITION] = 9;
    fs::write(&segment, &bytes).expect("a segment");
    let file = segment.display().to_string();
    is_rejected(&mut cluster, 0, &[&file, "has format version 9", "at most 1: use a newer duolog"]);
    assert_eq!(fs::read(&segment).expect("a segment"), bytes, "a newer log was changed");
}

/// A directory that cannot be created, or whose identity cannot be read.
#[test]
fn unusable_directory_is_reported() {
    let mut cluster = Cluster::down(ONE);
    fs::write(cluster.node(0).data(), "a file").expect("a file");
    let path = cluster.node(0).data().display().to_string();
    is_rejected(&mut cluster, 0, &[&path, "data_dir"]);
    fs::remove_file(&path).expect("a file");
    fs::create_dir(&path).expect("a directory");
    fs::write(cluster.node(0).data().join("node.json"), "{garbage").expect("node.json");
    is_rejected(&mut cluster, 0, &["node.json cannot be parsed", "line 1"]);
    let data = cluster.node(0).data();
    fs::rename(data.join("node.json"), data.join("replicas.json")).expect("node.json");
    is_rejected(&mut cluster, 0, &["node.json is missing"]);
}

#[test]
fn directory_of_another_node_is_rejected() {
    let mut cluster = Cluster::start(ONE);
    assert!(cluster.node_mut(0).terminate().success());
    edit_config(&cluster, 0, "node_id = 0", "node_id = 5");
    edit_config(&cluster, 0, "\nid = 0", "\nid = 5");
    is_rejected(&mut cluster, 0, &["belongs to node 0, but this is node 5", "check node_id and data_dir"]);
}

/// A wiped node refills under load. The start of a log has been deleted by then, so the new replica needs a snapshot.
#[test]
fn a_node_that_lost_its_disk_refills() {
    const TOPIC: &str = "load";
    let tables =
        "[log]\nsegment_size_bytes = 1048576\ncleaner_interval_ms = 200\n[broker]\nretention_check_interval_ms = 200\n";
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 4, tables });
    cluster.node(0).client().create_topic(TOPIC, &[]);
    outlive_the_first_segment(&cluster);

    cluster.node_mut(2).kill();
    fs::remove_dir_all(cluster.node(2).data()).expect("the directory of a node that is down");
    // The refill cannot end before the load runs.
    cluster.node_mut(2).allow_flush_holds();
    cluster.node(2).configure(tables);
    cluster.node(2).hold_flushes();
    cluster.node_mut(2).start();
    let ((), acknowledged) = cluster.under_load(TOPIC, |_| {
        cluster.node(2).release_flushes();
        wait_for("the node is ready", || cluster.node(2).is_healthy());
        assert_eq!(cluster.node(2).metric("duolog_node_refilling_replicas"), 0);
    });

    cluster.wait_ready();
    wait_for("the replicas of all broker groups are equal", || {
        let hashes = [0, 1, 2].map(|id| cluster.node(id).state_hashes());
        hashes.iter().all(|hash| hash.is_some() && *hash == hashes[0])
    });
    let snapshots = cluster.node(2).metric("duolog_broker_group_installed_snapshots_total{");
    assert!(snapshots > 0, "the new node caught up without a snapshot");
    let voters = &cluster.node(2).cluster_status().expect("a status")["groups"];
    for group in voters.as_array().expect("groups") {
        let replicas = group["replicas"].as_array().expect("replicas");
        let ids: Vec<Option<u64>> = replicas.iter().map(|replica| replica["node_id"].as_u64()).collect();
        assert_eq!(ids, [Some(0), Some(1), Some(2)], "{group}");
    }
    // The refilled node is now needed for a quorum.
    cluster.node_mut(1).kill();
    let stored = cluster.fetch_all(TOPIC);
    let lost: Vec<&String> = acknowledged.iter().filter(|value| !stored.contains(value)).collect();
    assert!(lost.is_empty(), "acknowledged and not there: {lost:?}");
}

/// Fills a topic with short retention until every node has deleted the first segment of its log.
fn outlive_the_first_segment(cluster: &Cluster) {
    const FORGETFUL: &str = "forgetful";
    cluster.node(0).client().create_topic(FORGETFUL, &[("retention.bytes", "100000")]);
    let value = "v".repeat(500_000);
    let fill = || {
        let leader = cluster.node(0).client().leader(FORGETFUL)?;
        cluster.node(leader).client().produce(FORGETFUL, &value).ok()
    };
    wait_for("every node deletes the first segment of a log", || {
        fill();
        [0, 1, 2].iter().all(|id| {
            let groups = fs::read_dir(cluster.node(*id).data().join("groups")).expect("the broker groups");
            groups.filter_map(Result::ok).any(|group| !has_first_segment(&group.path().join("log")))
        })
    });
}

/// Whether the segment that starts at log index 0 exists.
fn has_first_segment(log: &Path) -> bool {
    let names = fs::read_dir(log).expect("a log").filter_map(Result::ok).map(|file| file.file_name());
    let mut first = names.filter_map(|name| name.to_str()?.strip_suffix(".segment")?.split('-').next()?.parse().ok());
    first.any(|first: u64| first == 0)
}

#[test]
fn a_node_with_an_older_directory_refills_without_a_supervisor() {
    let mut cluster = Cluster::with_records(Layout { nodes: 3, ..ONE }, "t", ["first".to_owned()].into_iter());
    let (data, old) = (cluster.node(2).data(), cluster.node(2).path("old"));
    assert!(cluster.node_mut(2).terminate().success());
    assert!(Command::new("cp").arg("-a").args([&data, &old]).status().expect("cp").success());
    cluster.node_mut(2).start();
    cluster.wait_ready();
    assert!(cluster.node_mut(2).terminate().success());
    fs::remove_dir_all(&data).and_then(|()| fs::rename(&old, &data)).expect("the directory of a node that is down");

    cluster.node_mut(2).start();
    cluster.wait_ready();
    cluster.node(2).wait_for_output("set the outdated data aside");
    wait_for("the old data is deleted", || !data.join("set-aside").exists());
    cluster.node_mut(1).kill();
    assert_eq!(cluster.fetch_all("t"), ["first"]);
}

/// Its config lists no other node. It moves away from 127.0.0.1, where a founder would not wait for members.
#[test]
fn a_wiped_founder_is_found_by_the_cluster_that_grew_from_it() {
    let mut cluster = Cluster::with_records(ONE, "t", ["first".to_owned()].into_iter());
    for id in [1, 2] {
        cluster.add_joining(id, 0);
        cluster.node_mut(id).start();
    }
    cluster.wait_balanced(3);
    assert!(cluster.node_mut(0).terminate().success());
    edit_config(&cluster, 0, "host = \"127.0.0.1", "host = \"127.0.0.2");
    edit_config(&cluster, 0, "grpc = \"127.0.0.1", "grpc = \"127.0.0.2");
    cluster.node_mut(0).start();
    cluster.wait_ready();

    cluster.node_mut(0).kill();
    fs::remove_dir_all(cluster.node(0).data()).expect("the directory of a node that is down");
    cluster.node_mut(0).start();
    cluster.wait_ready();
    assert_eq!(cluster.node(0).output().matches("initialized the cluster").count(), 1);
    assert_eq!(cluster.fetch_all("t"), ["first"]);
}

#[test]
fn the_id_of_a_running_node_is_rejected() {
    let mut cluster = Cluster::start(ONE);
    cluster.add_joining(1, 0);
    edit_config(&cluster, 1, "node_id = 1", "node_id = 0");
    edit_config(&cluster, 1, "\nid = 1", "\nid = 0");
    is_rejected(&mut cluster, 1, &["node 0 already runs at", "choose another node_id"]);
    assert!(cluster.node(0).is_healthy(), "the first process was not disturbed");
}

#[test]
fn a_restart_changes_the_rack_but_not_the_number_of_broker_groups() {
    let mut cluster = Cluster::start(Layout { broker_groups: 3, ..ONE });
    assert!(cluster.node_mut(0).terminate().success());
    edit_config(&cluster, 0, "broker_groups = 3", "broker_groups = 2\nrack = \"a\"");
    cluster.node_mut(0).start();
    cluster.wait_ready();
    let node = cluster.wait_balanced(1).nodes.remove(0);
    assert_eq!((node.rack.as_deref(), cluster.node(0).state_hashes().expect("hashes").len()), (Some("a"), 3));
}

/// The readiness probe fails, and the liveness probe passes.
#[test]
fn node_waiting_for_peers_is_live_but_not_ready() {
    let mut cluster = Cluster::down(Layout { nodes: 3, ..ONE });
    cluster.node_mut(0).start();
    let health = || cluster.node(0).get("/health");
    let waits = |(status, reason): (u16, String)| status == 503 && reason.contains("waiting to form or join a cluster");
    wait_for("the node says what it waits for", || health().is_some_and(waits));
    assert_eq!(cluster.node(0).get("/live"), Some((200, "alive\n".to_owned())));
}
