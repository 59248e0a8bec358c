//! Growing, steering, draining and shrinking a cluster with the CLI, with real processes under load.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_admin_api::Balance;

use crate::common::{Cluster, Layout, Load, duolog, never_within, wait_for, wait_for_some};
use crate::monitoring::commit_offset;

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
pub fn succeeds(cluster: &Cluster, arguments: &[&str], message: &str) {
    let (done, text) = command(cluster, arguments);
    assert!(done && text.contains(message), "{arguments:?}: {text}");
}

#[track_caller]
pub fn is_rejected(cluster: &Cluster, arguments: &[&str], message: &str) {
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

fn has_preferred_leaders(cluster: &Cluster) -> bool {
    let Some(status) = cluster.node(0).cluster_status() else { return false };
    let mut placements = balance(cluster).placements.into_iter().enumerate();
    placements.all(|(id, placement)| status["groups"][id]["leader"].as_u64() == placement.nodes.first().copied())
}

fn balance(cluster: &Cluster) -> Balance {
    wait_for_some("the balancer responds", || cluster.balance())
}

/// The nodes of each data group.
fn placements(cluster: &Cluster) -> Vec<BTreeSet<u64>> {
    balance(cluster).placements.into_iter().skip(1).map(|placement| BTreeSet::from_iter(placement.nodes)).collect()
}

/// The sum of a metric over all nodes.
fn metric(cluster: &Cluster, prefix: &str) -> u64 {
    cluster.started().iter().map(|id| cluster.node(*id).metric(prefix)).sum()
}

#[test]
fn a_cluster_grows_is_steered_and_shrinks_under_load() {
    // More than a throttle of 1 KiB/s lets pass while the test runs.
    let values = (0..4).map(|number| number.to_string().repeat(500_000));
    let mut cluster = Cluster::with_records(LAYOUT, TOPIC, values.clone());
    is_rejected(&cluster, &["add-node", "--id", "3"], "node 3 has not contacted the cluster");
    is_rejected(&cluster, &["remove-node", "--id", "9"], "node 9 is not a member");
    is_rejected(&cluster, &["remove-node", "--id", "1", "--yes"], "--force");
    is_rejected(&cluster, &["remove-node", "--id", "1", "--force"], "use --yes in scripts");
    succeeds(&cluster, &["balancer", "pause"], "the balancer is paused");
    cluster.add_joining(3, 0);
    cluster.node_mut(3).start();
    cluster.wait_ready();
    let ((), acknowledged) = cluster.under_load(TOPIC, |load| {
        let host = steer(&cluster, load);
        grow(&cluster, &host);
        load.wait_for_records();
        shrink(&cluster);
    });

    // The removed node has exited, and its data directory cannot rejoin.
    let says = "node 1 was removed from the cluster";
    let (status, text) = (cluster.node_mut(1).wait_for_end(), cluster.node(1).output());
    assert!(status.success() && text.contains(says), "{status}: {text}");
    assert!(!text.contains("fatal error") && !text.contains("panicked"), "{text}");
    cluster.node_mut(1).start();
    assert!(!cluster.node_mut(1).wait_for_end().success());
    assert!(cluster.node(1).output()[text.len()..].contains(says));

    // A client that knows only one node discovers the new node and all data.
    wait_for("the new node leads what it should", || led_by(&cluster, 3).is_some_and(|groups| groups > 0));
    let stored = BTreeSet::from_iter(cluster.fetch_all(TOPIC));
    assert_eq!(values.chain(acknowledged).filter(|value| !stored.contains(value)).count(), 0, "records are lost");
    // The HTTP address of a node that is not in the old nodes' configs.
    let (_, report) = cluster.node(0).get("/api/v1/addresses").expect("a report");
    assert!(report.contains(&cluster.node(3).http_address()), "{report}");
}

/// Nothing reaches the new node 3 through a paused balancer, a dry run or a cancelled move. Returns the topic's broker group.
fn steer(cluster: &Cluster, load: &Load) -> String {
    let before = placements(cluster);
    wait_for("moves are planned", || metric(cluster, "duolog_balancer_planned_moves") > 0);
    is_rejected(cluster, &["add-node", "--id", "3"], "the balancer is paused");
    succeeds(cluster, &["balancer", "status"], "0 moves in progress");
    succeeds(cluster, &["remove-node", "--id", "1", "--dry-run"], "removal");
    assert!(balance(cluster).nodes.iter().all(|node| !node.leaving));

    let stored = |group: &u32| metric(cluster, &format!("duolog_broker_group_stored_bytes{{broker_group=\"{group}\""));
    let host = (1..GROUPS).max_by_key(stored).expect("a data group").to_string();
    succeeds(cluster, &["balancer", "set", "--throttle", "1KiB"], "throttle 1.0 KiB/s");
    let moving = ["balancer", "move", "--broker-group", &host, "--to", "3,0,1", "--stall-limit", "1s"];
    is_rejected(cluster, &moving, "no progress for 1s: 1 move in progress");
    wait_for("the status shows the move", || command(cluster, &["status"]).1.contains("up, receiving"));
    load.wait_for_records();
    succeeds(cluster, &["balancer", "cancel"], "the balancer is paused");
    wait_for("the move is undone", || balance(cluster).moves.is_empty());
    assert_eq!(placements(cluster), before);
    succeeds(cluster, &["balancer", "set", "--throttle", "0"], "no throttle");
    host
}

fn grow(cluster: &Cluster, host: &str) {
    succeeds(cluster, &["balancer", "move", "--broker-group", host, "--to", "3,0,1"], "is on nodes 3,0,1");
    // Node 3 leads the topic, and lacks the data group that coordinates about half of these consumer groups.
    for group in (0..8).map(|number| format!("group-{number}")) {
        wait_for("an offset commit", || (0..4).any(|id| commit_offset(cluster.node(id), &group, TOPIC) == 0));
    }
    wait_for("node 3 reports every lag", || {
        cluster.node(3).get("/metrics").is_some_and(|(_, text)| text.matches("duolog_consumer_group_lag{").count() == 8)
    });
    succeeds(cluster, &["balancer", "resume"], "the balancer is active");
    succeeds(cluster, &["alter", "--broker-groups", "4", "--yes"], "done: the cluster has 4 broker groups");
    succeeds(cluster, &["add-node", "--id", "3"], "done: node 3 is a member");
    let nodes = cluster.wait_balanced(4).nodes;
    assert!(nodes.iter().all(|node| (2..=3).contains(&node.broker_groups.len())), "{nodes:?}");
}

/// Removes node 1 through its own address.
fn shrink(cluster: &Cluster) {
    succeeds(cluster, &["balancer", "pause"], "the balancer is paused");
    is_rejected(cluster, &["remove-node", "--id", "2", "--yes"], "the balancer is paused");
    succeeds(cluster, &["remove-node", "--id", "2", "--cancel"], "node 2 stays");
    succeeds(cluster, &["balancer", "resume"], "the balancer is active");
    let (done, text) = command_at(cluster, 1, &["remove-node", "--id", "1", "--yes"]);
    assert!(done && text.contains("done: node 1 was removed. 3 voters"), "{text}");
    assert_eq!(placements(cluster), vec![BTreeSet::from([0, 2, 3]); 3]);
}

#[test]
fn a_spare_node_serves_the_admin_api_and_replaces_the_lost_node_of_its_rack() {
    let mut cluster = Cluster::down(Layout { nodes: 4, broker_groups: 2, tables: "" });
    for (id, rack) in (0..).zip(["a", "b", "c", "c"]) {
        cluster.node(id).configure(&format!("rack = {rack:?}"));
        cluster.node_mut(id).start();
    }
    cluster.wait_ready();
    let (lost, spare) = if cluster.wait_balanced(4).placements[1].nodes.contains(&2) { (2, 3) } else { (3, 2) };
    cluster.node(spare).client().create_topic(TOPIC, &[]);
    wait_for("the preferred node leads", || cluster.node(spare).client().has_preferred_leader(TOPIC));
    assert_eq!(cluster.produce(TOPIC, "kept").error_code, 0);

    let address = cluster.node(spare).http_address();
    for line in ["cluster health", "cluster can-stop --id 0", "cluster clean --wait", "verify"] {
        let arguments: Vec<&str> = line.split(' ').chain(["-b", &address]).collect();
        wait_for(line, || duolog(&arguments).status.success());
    }
    for (path, text) in
        [("topics/load/records", "kept"), ("durability", r#""replicas":3"#), ("cluster", r#""rack":"c""#)]
    {
        let (_, body) = cluster.node(spare).get(&format!("/api/v1/{path}")).expect("a response");
        assert!(body.contains(text), "{path}: {body}");
    }
    is_rejected(&cluster, &["remove-node", "--id", "1", "--yes"], "rack");

    succeeds(&cluster, &["balancer", "set", "--replace-after", "5s"], "replaced after 5s");
    cluster.node_mut(lost).kill();
    wait_for("the spare node has the replica", || placements(&cluster) == [BTreeSet::from([0, 1, spare])]);
    succeeds(&cluster, &["remove-node", "--id", &lost.to_string(), "--yes"], "was removed");
    wait_for("the cluster is healthy", || command(&cluster, &["health"]).0);
    assert_eq!(cluster.fetch_all(TOPIC), ["kept"]);
}

#[test]
fn a_drained_node_leads_nothing_and_clients_do_not_notice() {
    let mut cluster = Cluster::start(LAYOUT);
    cluster.node(0).client().create_topic(TOPIC, &[]);
    // No transfer to node 1 is then in flight.
    wait_for("preferred leaders", || has_preferred_leaders(&cluster));
    is_rejected(&cluster, &["drain", "--id", "7"], "node 7 is not a member");
    wait_for("it is drained", || {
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
    wait_for("preferred leaders", || led_by(&cluster, 1) == Some(1));
}

#[test]
fn a_broker_group_splits_on_request() {
    let cluster = Cluster::with_records(
        Layout { nodes: 1, broker_groups: 2, tables: "" },
        TOPIC,
        std::iter::once("kept".to_owned()),
    );
    let split = |option| ["split", "--broker-group", "1", option];
    wait_for("the broker group has formed", || !command(&cluster, &split("--dry-run")).1.contains("forming"));
    is_rejected(&cluster, &split("--yes"), "it has a single partition");
    cluster.node(0).client().create_topic("other", &[]);
    succeeds(&cluster, &["balancer", "set", "--auto-split", "false"], "no automatic splits");
    succeeds(&cluster, &split("--dry-run"), "nothing was changed");
    succeeds(&cluster, &split("--yes"), "done: broker group 1 has split into 1 and 2");
    assert_eq!(metric(&cluster, "duolog_balancer_split_groups"), 1);
    assert_eq!(cluster.produce("other", "moved").error_code, 0);
    assert_eq!(cluster.fetch_all(TOPIC), ["kept"]);
}
