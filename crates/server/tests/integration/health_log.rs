//! The log of real nodes: a healthy cluster logs no warning, and each change of health is logged once.

use duolog_security::tls::{Authority, CertificateFiles, NODE_NAME};

use crate::common::{Cluster, Layout, Node, duolog, wait_for};

const TOPIC: &str = "t";

/// Three nodes with one partition. Node 0 leads both broker groups, and has probed the others.
fn cluster() -> Cluster {
    let layout = Layout { nodes: 3, broker_groups: 2, tables: "" };
    let cluster = Cluster::with_records(layout, TOPIC, ["first".to_owned()].into_iter());
    wait_for_command(&cluster, "balancer pause", 0, "is paused");
    wait_for_command(&cluster, "balancer move --broker-group 1 --to 0,1,2", 0, "done");
    wait_for_metric(cluster.node(0), "duolog_broker_group_in_sync_replicas{", 6);
    wait_for_metric(cluster.node(0), "duolog_node_peer_reachable{", 2);
    cluster
}

/// The number of log lines that contain all the words.
fn count(node: &Node, words: &[&str]) -> usize {
    node.output().lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
}

fn wait_for_line(node: &Node, words: &[&str]) {
    wait_for(&format!("node {} logs {words:?}", node.id), || count(node, words) > 0);
}

fn wait_for_metric(node: &Node, prefix: &str, value: u64) {
    wait_for(&format!("{prefix} of node {} is {value}", node.id), || node.metric(prefix) == value);
}

/// Repeats a `duolog cluster` command at node 1 until it has this exit code and prints this text.
fn wait_for_command(cluster: &Cluster, command: &str, code: i32, text: &str) {
    let line = format!("cluster {command} -b {}", cluster.node(1).http_address());
    wait_for(&format!("{command} exits with {code} and prints {text:?}"), || {
        let output = duolog(&line.split(' ').collect::<Vec<_>>());
        output.status.code() == Some(code)
            && String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(text)
    });
}

fn problems(node: &Node) -> Vec<String> {
    let output = node.output();
    // A busy machine makes requests slow.
    let lines = output.lines().filter(|line| !line.contains("slow request"));
    lines.filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).map(str::to_owned).collect()
}

#[test]
fn start_and_rolling_restart_log_no_warning() {
    let mut cluster = cluster();
    for id in 0..3 {
        assert!(cluster.node_mut(id).terminate().success());
        if id == 0 {
            // This node stays away for as long as it takes to report a failed one.
            (1..3).for_each(|other| wait_for_line(cluster.node(other), &[" INFO ", "peer has shut down", "peer=0"]));
        }
        cluster.node_mut(id).start();
        cluster.wait_ready();
    }
    for id in 0..3 {
        assert_eq!(problems(cluster.node(id)), Vec::<String>::new(), "node {id}");
    }
}

#[test]
fn last_node_logs_failed_peers_and_lost_quorum_once() {
    let lines: [&[&str]; 8] = [
        &[" WARN ", "peer is unreachable", "peer=1"],
        &[" WARN ", "peer is unreachable", "peer=2"],
        &[" ERROR ", "quorum lost", "broker_group=0", "unreachable: 1, 2"],
        &[" ERROR ", "quorum lost", "broker_group=1", "unreachable: 1, 2"],
        &[" INFO ", "peer is reachable again", "peer=1"],
        &[" INFO ", "peer is reachable again", "peer=2"],
        &[" INFO ", "quorum regained", "broker_group=0"],
        &[" INFO ", "quorum regained", "broker_group=1"],
    ];
    let mut cluster = cluster();
    cluster.node_mut(1).kill();
    wait_for_line(cluster.node(0), lines[0]);
    wait_for_metric(cluster.node(0), "duolog_partitions_under_replicated", 1);
    assert_eq!(cluster.node(0).metric("duolog_partitions_offline"), 0);

    cluster.node_mut(2).kill();
    lines[1..4].iter().for_each(|words| wait_for_line(cluster.node(0), words));
    wait_for_metric(cluster.node(0), "duolog_partitions_offline", 1);
    let (_, metrics) = cluster.node(0).get("/metrics").expect("metrics");
    assert!(!metrics.contains("duolog_broker_group_in_sync_replicas{"), "unknown without a leader:\n{metrics}");

    (1..3).for_each(|id| cluster.node_mut(id).start());
    let node = cluster.node(0);
    lines[4..].iter().for_each(|words| wait_for_line(node, words));
    wait_for_metric(node, "duolog_partitions_offline", 0);
    assert_eq!(lines.map(|words| count(node, words)), [1; 8]);
    assert_eq!(problems(node).len(), 4, "{:#?}", problems(node));
}

#[test]
fn full_disk_and_the_lag_that_it_causes_are_logged_once() {
    let mut cluster = cluster();
    let restart = |cluster: &mut Cluster, tables: &str| {
        assert!(cluster.node_mut(2).terminate().success());
        cluster.node(2).configure(tables);
        cluster.node_mut(2).start();
    };
    // With any free space, the node would admit a small record that arrives before the leader knows of the full disk.
    let free_bytes = cluster.node(2).config().with_file_name("free-bytes");
    std::fs::write(&free_bytes, "0").unwrap();
    restart(&mut cluster, &format!("[testing]\ndisk_free_bytes_path = {free_bytes:?}\n"));
    assert_eq!(cluster.produce(TOPIC, "second").error_code, 0);
    let (lagging, caught_up) = ([" WARN ", "replica is lagging", "peer=2"], [" INFO ", "has caught up", "peer=2"]);
    wait_for_line(cluster.node(0), &lagging);
    wait_for_metric(cluster.node(0), "duolog_partitions_under_replicated", 1);
    assert_eq!(count(cluster.node(2), &[" ERROR ", "the disk is full"]), 1);

    wait_for_metric(cluster.node(2), "duolog_broker_group_out_of_sync{", 1);
    wait_for_command(&cluster, "health", 1, "is not in sync in broker group 1");
    wait_for_command(&cluster, "can-stop --id 1", 1, "node 2 is not in sync");
    wait_for_command(&cluster, "can-stop --id 2", 0, "node 2 can stop now");
    wait_for_command(&cluster, "drain --id 1", 1, "node 1 was not drained");
    assert_eq!(cluster.node(1).metric("duolog_node_drained"), 0);
    wait_for_command(&cluster, "drain --id 1 --force", 0, "node 1 is drained");

    restart(&mut cluster, "");
    wait_for_command(&cluster, "can-stop --id 1 --wait 20", 0, "node 1 can stop now");
    wait_for_line(cluster.node(0), &caught_up);
    wait_for_metric(cluster.node(0), "duolog_partitions_under_replicated", 0);
    assert_eq!([lagging, caught_up].map(|words| count(cluster.node(0), &words)), [1, 1]);
}

#[test]
fn certificate_without_the_advertised_host_is_logged_once() {
    let (dir, root) = (tempfile::tempdir().unwrap(), Authority::generate("test", 1).unwrap());
    let (authority, ca) = (Authority::open(&root).unwrap(), root.write(dir.path(), "ca").unwrap().chain);
    for (host, warnings) in [("127.0.0.1", 0), ("other.example", 1)] {
        let certificate = authority.issue_node(NODE_NAME, &[host.to_owned()], 1).unwrap();
        let CertificateFiles { chain, key } = certificate.write(dir.path(), "node").unwrap();
        let mut cluster = Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "" });
        let node = cluster.node_mut(0);
        node.configure(&format!("[tls]\ncertificate_path = {chain:?}\nkey_path = {key:?}\nca_path = {ca:?}\n"));
        node.start();
        wait_for_line(node, &["node started"]);
        let words = [" WARN ", "not valid for the advertised host 127.0.0.1", "listen.kafka", "listen.http"];
        assert_eq!((count(node, &words), problems(node).len()), (warnings, warnings), "{host}");
    }
}
