//! `duolog bench` against a real node.

use std::process::{Child, Stdio};

use serde_json::Value;

use crate::common::{Cluster, Layout, Node, command, duolog, wait_for};

fn start() -> Cluster {
    Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" })
}

fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.ports.http)
}

fn spawn(node: &Node, arguments: &str) -> Child {
    let mut command = command();
    command.args(["bench", "--warm-up", "0", "--concurrency", "2", "-b", &address(node)]);
    command.args(arguments.split(' ')).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// The exit code, standard output and standard error.
fn finish(child: Child) -> (Option<i32>, String, String) {
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn api(node: &Node, path: &str) -> Value {
    serde_json::from_str(&node.get(&format!("/api/v1{path}")).unwrap().1).unwrap()
}

fn topic_count(node: &Node) -> usize {
    api(node, "/topics")["topics"].as_array().unwrap().len()
}

#[test]
fn four_modes_are_measured_within_the_byte_limit() {
    let cluster = start();
    let node = cluster.node(0);
    let (code, table, errors) = finish(spawn(node, "--duration 1h --max-mib 1"));
    assert_eq!(code, Some(0), "{table}{errors}");
    for mode in ["sync/sync", "sync/async", "async/sync", "async/async"] {
        assert!(table.lines().any(|line| line.starts_with(&format!("{mode} "))), "{table}");
    }
    assert_eq!(table.matches("reached its share of the disk").count(), 4, "{table}");
    assert!(table.lines().all(|line| line.len() <= 100), "{table}");
    assert!(!table.contains("failover"), "one node has none: {table}");
    assert_eq!(topic_count(node), 0);
}

#[test]
fn only_the_quick_build_names_the_build_to_measure() {
    let cluster = start();
    let node = cluster.node(0);
    let (_, _, bench) = finish(spawn(node, "--durability sync/sync --duration 100ms --max-mib 1 --output json"));
    let version = String::from_utf8(duolog(&["--version"]).stdout).unwrap();
    for text in [bench, version, node.output()] {
        assert_eq!(text.contains("cargo xtask up --release"), cfg!(debug_assertions), "{text}");
    }
}

#[test]
fn existing_topic_keeps_exactly_the_reported_records() {
    let cluster = start();
    let node = cluster.node(0);
    let create = ["topic", "create", "mine", "--partitions", "1", "--durability", "sync/async"];
    assert!(duolog(&[&create[..], &["-b", &address(node)]].concat()).status.success());
    let (code, _, errors) = finish(spawn(node, "--topic mine"));
    assert!(code == Some(1) && errors.contains("--yes"), "{errors}");

    let arguments = "--topic mine --yes --duration 1h --rate 5000 --record-size 10000 --max-mib 1 --output json";
    let (code, json, errors) = finish(spawn(node, arguments));
    assert_eq!(code, Some(0), "{json}{errors}");
    let report: Value = serde_json::from_str(&json).unwrap();
    let result = &report["results"][0];
    assert!(result["durability"] == "sync/async" && result["records"] == 80, "{report}");
    assert!(result["latency_ms"]["p99"].is_number(), "{report}");
    assert_eq!(api(node, "/topics/mine")["partitions"][0]["high_watermark"], 80);

    let printed = duolog(&["consume", "mine", "--from-beginning", "--until-end", "-b", &address(node)]).stdout;
    let printed = String::from_utf8(printed).expect("the values are text");
    assert_eq!(Vec::from_iter(printed.lines().map(str::len)), [10_000; 80]);
}

#[test]
fn temporary_topics_are_deleted_after_an_error_and_after_a_signal() {
    let cluster = start();
    let node = cluster.node(0);
    let (code, _, errors) = finish(spawn(node, "--record-size 2000000 --batch 1 --max-mib 100"));
    assert!(code == Some(1) && errors.contains("max.message.bytes"), "{errors}");
    assert_eq!(topic_count(node), 0);

    let child = spawn(node, "--duration 2m --rate 100");
    wait_for("the temporary topic", || topic_count(node) == 1);
    // SAFETY: kill has no memory effects; the id is our child's, which was not waited for.
    assert_eq!(unsafe { libc::kill(child.id() as libc::pid_t, libc::SIGINT) }, 0);
    let (code, _, errors) = finish(child);
    assert!(code == Some(1) && errors.contains("interrupted"), "{errors}");
    assert_eq!(topic_count(node), 0);
}

#[test]
fn nearly_full_disk_is_rejected_by_default_and_its_errors_are_counted() {
    let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let free_bytes = cluster.node(0).config().with_file_name("free-bytes");
    cluster.node(0).configure(&format!("[testing]\ndisk_free_bytes_path = {free_bytes:?}\n"));
    std::fs::write(&free_bytes, "9000000000").unwrap();
    cluster.node_mut(0).start();
    cluster.wait_ready();
    let node = cluster.node(0);
    node.client().create_topic("mine", &[]);
    std::fs::write(&free_bytes, "900000000").unwrap();
    wait_for("a read-only node", || node.metric("duolog_node_read_only") == 1);

    let (code, _, errors) = finish(spawn(node, "--duration 1h"));
    assert!(code == Some(1) && errors.contains("free disk space"), "{errors}");

    let arguments = "--topic mine --yes --duration 1h --record-size 10000 --max-mib 1 --output json";
    let (code, json, errors) = finish(spawn(node, arguments));
    assert_eq!(code, Some(1), "{json}{errors}");
    let report: Value = serde_json::from_str(&json).unwrap();
    let result = &report["results"][0];
    assert!(result["failed_batches"] == 5 && result["records"] == 0 && result["latency_ms"].is_null(), "{report}");
}
