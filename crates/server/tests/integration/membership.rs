//! Adding, draining and removing nodes with the CLI, with real processes under load.

use std::fs;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::common::{Cluster, Ending, Layout, duolog, never_within, produce_until, wait_for};
use crate::login::http_on;

const LIMIT: Duration = Duration::from_secs(60);
const TOPIC: &str = "load";
const GROUPS: u32 = 3;
const LAYOUT: Layout = Layout { nodes: 3, broker_groups: GROUPS, tables: "" };

fn command(cluster: &Cluster, arguments: &[&str]) -> (bool, String) {
    command_at(cluster, 0, arguments)
}

fn command_at(cluster: &Cluster, node: u64, arguments: &[&str]) -> (bool, String) {
    let address = cluster.node(node).http_address();
    let output = duolog(&[&["cluster"], arguments, &["-b", &address]].concat());
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

#[track_caller]
fn succeeds(cluster: &Cluster, arguments: &[&str], message: &str) {
    let (done, text) = command(cluster, arguments);
    assert!(done && text.contains(message), "{arguments:?}: {text}");
}

#[track_caller]
fn is_rejected(cluster: &Cluster, arguments: &[&str], message: &str) {
    let (done, text) = command(cluster, arguments);
    assert!(!done && text.contains(message), "{arguments:?}: {text}");
}

/// The broker groups that a node leads, as another one sees it.
fn led_by(cluster: &Cluster, node: u64) -> Option<usize> {
    let other = if node == 0 { 2 } else { 0 };
    let status = cluster.node(other).cluster_status()?;
    let groups = status["groups"].as_array()?;
    Some(groups.iter().filter(|group| group["leader"].as_u64() == Some(node)).count())
}

fn voters(cluster: &Cluster) -> Vec<u64> {
    let status = cluster.node(0).cluster_status().expect("a status");
    let of_group = |group: &serde_json::Value| {
        let replicas = group["replicas"].as_array().expect("replicas").iter();
        let voters = replicas.filter(|replica| replica["voter"] == true);
        voters.filter_map(|replica| replica["node_id"].as_u64()).collect::<Vec<_>>()
    };
    let groups: Vec<Vec<u64>> = status["groups"].as_array().expect("groups").iter().map(of_group).collect();
    assert!(groups.iter().all(|voters| *voters == groups[0]), "{groups:?}");
    groups[0].clone()
}

/// What `remove-node` does in one broker group.
fn leave(cluster: &Cluster, broker_group: u32, node: u64) {
    let request = format!("POST /api/v1/broker-groups/{broker_group}/voters");
    let body = serde_json::json!({ "remove": node }).to_string();
    wait_for("the leader removes the node", LIMIT, || {
        http_on(cluster.node(0).ports.http, None, "", &request, &body).0 == 200
    });
}

#[test]
fn nodes_join_and_leave_under_load() {
    let mut cluster = Cluster::start(LAYOUT);
    cluster.node(0).client().create_topic(TOPIC, &[]);
    is_rejected(&cluster, &["add-node", "--id", "3"], "node 3 is unknown to the cluster: start it first");
    is_rejected(&cluster, &["remove-node", "--id", "9"], "node 9 is not a member");
    is_rejected(&cluster, &["remove-node", "--id", "1"], "2 voters: a quorum is 2");
    is_rejected(&cluster, &["remove-node", "--id", "1", "--force"], "use --yes in scripts");
    is_rejected(&cluster, &["replace", "--old", "1", "--new", "3"], "use --yes in scripts");
    cluster.add(3, &[0, 1]);
    cluster.node_mut(3).start();
    let (stop, shared) = (AtomicBool::new(false), &cluster);
    let acknowledged = std::thread::scope(|scope| {
        let load = scope.spawn(|| produce_until(shared, TOPIC, &stop));
        let ending = Ending(&stop);
        wait_for("node 3 announces itself", LIMIT, || {
            // Or another node times out.
            command(shared, &["add-node", "--id", "3"]).0
        });
        assert_eq!(voters(shared), [0, 1, 2, 3]);
        succeeds(shared, &["add-node", "--id", "3"], "its voters are 0, 1, 2, 3 already");
        // An interrupted removal resumes at the next broker group, even through the node that has already left one.
        leave(shared, 1, 1);
        let (done, text) = command_at(shared, 1, &["remove-node", "--id", "1", "--yes"]);
        assert!(done && text.contains("done: node 1 was removed. 3 voters"), "{text}");
        assert_eq!(voters(shared), [0, 2, 3]);
        drop(ending);
        load.join().expect("the load ends")
    });
    assert!(acknowledged.len() > 10, "there was hardly any load: {} records", acknowledged.len());
    // A client that knows only one node discovers the new node and all data.
    wait_for("the new node leads what it should", LIMIT, || led_by(&cluster, 3).is_some_and(|groups| groups > 0));
    let stored = cluster.fetch_all(TOPIC);
    let lost: Vec<&String> = acknowledged.iter().filter(|value| !stored.contains(value)).collect();
    assert!(lost.is_empty(), "acknowledged and not there: {lost:?}");
    // The HTTP address of a node that is not in the old nodes' configs.
    let (_, report) = cluster.node(0).get("/api/v1/addresses").expect("a report");
    assert!(report.contains(&format!("127.0.0.1:{}", cluster.node(3).ports.http)), "{report}");

    // The removed node has exited and cannot rejoin, with or without its data.
    let says = "node 1 was removed from the cluster";
    let (status, text) = (cluster.node_mut(1).wait_for_end(), cluster.node(1).output());
    assert!(status.success() && text.contains(says), "{status}: {text}");
    assert!(!text.contains("fatal error") && !text.contains("panicked"), "{text}");
    for emptied in [false, true] {
        if emptied {
            fs::remove_dir_all(cluster.node(1).data()).expect("the directory of a node that is down");
        }
        let before = cluster.node(1).output().len();
        cluster.node_mut(1).start();
        assert!(!cluster.node_mut(1).wait_for_end().success());
        let text = cluster.node(1).output()[before..].to_owned();
        assert!(text.contains(says) && text.contains("duolog cluster add-node --id NEW_ID"), "{text}");
    }
}

#[test]
fn a_drained_node_leads_nothing_and_clients_do_not_notice() {
    // Avoid elections caused by a slow leader: a drained node may win one, and then transfers leadership.
    let tables =
        "[raft]\nheartbeat_interval_ms = 100\nelection_timeout_min_ms = 2000\nelection_timeout_max_ms = 2500\n";
    let mut cluster = Cluster::start(Layout { tables, ..LAYOUT });
    cluster.node(0).client().create_topic(TOPIC, &[]);
    wait_for("preferred leaders", LIMIT, || led_by(&cluster, 1) == Some(1));
    is_rejected(&cluster, &["drain", "--id", "7"], "node 7 is not a member");
    wait_for("it is drained", LIMIT, || {
        let (done, text) = command(&cluster, &["drain", "--id", "1"]);
        done && text.contains("node 1 is drained: it leads no broker groups")
    });
    let drained = |cluster: &Cluster| led_by(cluster, 1).is_some_and(|groups| groups > 0);
    never_within("leadership comes back to a drained node", Duration::from_secs(7), || drained(&cluster));
    let (_, status) = command(&cluster, &["status"]);
    assert!(status.contains("up, drained"), "{status}");
    assert!(cluster.node_mut(1).terminate().success());
    cluster.node_mut(1).start();
    cluster.wait_ready();
    never_within("a restart made it lead", Duration::from_secs(7), || drained(&cluster));
    succeeds(&cluster, &["drain", "--id", "1", "--undo"], "node 1 is no longer drained");
    wait_for("preferred leaders", LIMIT, || led_by(&cluster, 1) == Some(1));
}
