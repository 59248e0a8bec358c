//! Error messages of the operator commands: each names what was expected, what was found and the remedy.

use std::process::{Command, Output};

use crate::cli::Commands;
use crate::common::{Cluster, LIMIT, Layout, duolog, wait_for, wait_for_some};

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const FAILURE: i32 = 1;
const USAGE: i32 = 64;
/// An address without a listener.
const NOBODY: &str = "127.0.0.1:1";

fn said(output: &Output) -> String {
    let said = [&output.stdout[..], &output.stderr].concat();
    String::from_utf8_lossy(&said).into_owned()
}

#[track_caller]
fn ends_with(arguments: &[&str], code: i32, messages: &[&str]) {
    let output = duolog(arguments);
    let said = said(&output);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {said}");
    for message in messages {
        assert!(said.contains(message), "{arguments:?}: expected {message:?} in {said}");
    }
}

#[test]
fn invalid_address_is_usage_error() {
    for arguments in [
        &["cluster", "status", "-b", "nowhere:"][..],
        &["cluster", "health", "-b", "127.0.0.1:7070,nowhere:"],
        &["cluster", "add-node", "--id", "3", "-b", "127.0.0.1:0"],
        &["cluster", "remove-node", "--id", "3", "-b", "127.0.0.1:x"],
        &["cluster", "balancer", "status", "-b", "9092"],
        &["cluster", "drain", "--id", "3", "-b", ":7070"],
        &["backup", "create", "-b", "http://127.0.0.1:8090/api"],
        &["consume", "t", "--brokers", "ftp://127.0.0.1:9092"],
    ] {
        ends_with(arguments, USAGE, &["--bootstrap-server", "expected HOST:PORT"]);
    }
    ends_with(&["produce", "t", "-H", "a"], USAGE, &["KEY:VALUE"]);
    ends_with(&["topic", "produce", "t", "-H", "a:b", "-b", NOBODY], FAILURE, &["cannot connect"]);
    ends_with(&["message", "query", "t", "--id", ""], USAGE, &["--id"]);
    ends_with(&["message", "query", "t", "--key", "k", "--max", "0"], USAGE, &["--max", "0"]);
}

#[test]
fn closed_standard_error_does_not_change_the_exit_code() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let status = Command::new(env!("CARGO_BIN_EXE_duolog"))
        .args(["topic", "list", "--profile", "none", "-b", NOBODY])
        .stderr(writer)
        .status();
    assert_eq!(status.expect("the binary runs").code(), Some(FAILURE));
}

#[test]
fn unreachable_node_is_reported_with_reason() {
    let silent = ["cannot connect to 127.0.0.1:1", "Connection refused"];
    for arguments in [
        &["cluster", "status"][..],
        &["cluster", "add-node", "--id", "3"],
        &["cluster", "remove-node", "--id", "3"],
        &["cluster", "balancer", "wait"],
        &["cluster", "drain", "--id", "3"],
        &["backup", "create"],
        &["cluster", "recover", "--id", "0"],
        &["produce", "t"],
    ] {
        ends_with(&[arguments, &["-b", NOBODY]].concat(), FAILURE, &silent);
    }
    ends_with(&["cluster", "health", "-b", NOBODY], 2, &silent);
    let both = ["cannot connect to 127.0.0.1:1", "cannot connect to 127.0.0.1:2"];
    ends_with(&["cluster", "status", "-b", "127.0.0.1:1, 127.0.0.1:2"], FAILURE, &both);
}

/// A long poll at a stopping leader gets a not-leader response immediately, before the connection closes.
#[test]
fn planned_shutdown_completes_long_polls() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    let mut client = cluster.node(0).client();
    client.create_topic("t", &[]);
    let leader = wait_for_some("a leader", || client.leader("t"));
    let mut waits = cluster.node(leader).client();
    let waiting = std::thread::spawn(move || waits.fetch("t", 0, 10 * LIMIT));
    let fetches = || cluster.node(leader).metric("duolog_kafka_requests_total{api=\"Fetch\"");
    wait_for("the fetch arrives", || fetches() > 0);
    assert!(cluster.node_mut(leader).terminate().success());
    let response = waiting.join().expect("it ends").expect("a response");
    assert_eq!(response.error_code, NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn invalid_or_locked_data_directory_is_rejected() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let verify = |dir: &std::path::Path, message: &str| {
        let dir = dir.display().to_string();
        ends_with(&["verify", "--data-dir", &dir], FAILURE, &[&dir, message]);
    };
    verify(&temp_dir.path().join("missing"), "found no directory");
    verify(temp_dir.path(), "found no node.json");

    let mut cluster = Cluster::down(Layout { nodes: 3, broker_groups: 2, tables: "" });
    cluster.node_mut(0).start();
    let has_recovered = |(_, reason): (u16, String)| reason.contains("waiting to form or join a cluster");
    wait_for("the node runs", || cluster.node(0).get("/health").is_some_and(has_recovered));
    verify(&cluster.node(0).data(), "in use by another process");
    // The node is waiting for its peers, so there are no replicas to compare.
    let http = cluster.node(0).http_address();
    ends_with(&["verify", "-b", &http], FAILURE, &["node 0 is reachable, but knows no member"]);
    ends_with(&["produce", "t", "-b", &http], FAILURE, &["this node knows no member"]);
    ends_with(
        &["topic", "list", "--timeout", "2", "-b", &cluster.node(0).grpc_address()],
        FAILURE,
        &["no node responds"],
    );
}

#[test]
fn a_node_that_is_not_guarded_has_nothing_to_recover() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let request = ["cluster", "recover", "--id", "0", "-b", &cluster.node(0).http_address(), "--accept-loss"];
    for arguments in [&request[..6], &request] {
        let output = duolog(arguments);
        assert!(output.status.success(), "{}", said(&output));
        assert_eq!(said(&output), "node 0 is not guarded: nothing to recover\n");
    }
}

/// Power-cut seed 274742: the first address was that of the node with a new disk, so no guard could be released.
#[test]
fn a_member_is_preferred_to_a_node_that_has_not_joined() {
    let mut cluster = Cluster::start(Layout { nodes: 3, broker_groups: 2, tables: "" });
    for id in [0, 2] {
        cluster.node_mut(id).kill();
    }
    // Without a quorum, nobody refills the node.
    std::fs::remove_dir_all(cluster.node(0).data()).expect("the directory of a node that is down");
    cluster.node_mut(0).start();
    let [emptied, member] = [0, 1].map(|id| cluster.node(id).http_address());
    let recover = |addresses: &str| said(&duolog(&["cluster", "recover", "--id", "1", "-b", addresses]));
    wait_for("the node runs", || recover(&emptied).contains("node 0 has not joined a cluster yet"));

    assert_eq!(recover(&format!("{emptied},{member}")), "node 1 is not guarded: nothing to recover\n");
    let without_member = recover(&format!("{emptied},{NOBODY}"));
    assert!(without_member.contains("has not joined a cluster yet: name a member with -b"), "{without_member}");
}

#[test]
fn missing_message_error_shows_valid_range() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let commands = Commands::of(&cluster);
    commands.run(&["topic", "create", "t", "--partitions", "2"]);
    assert!(commands.produce(&["t", "--partition", "0", "--key-separator", ":"], "a:1\nb:2\nc:3\n").status.success());

    let id = "01A1B2C3D4E5F60007055A3B0000000001";
    for (arguments, code, messages) in [
        (&["message", "query", "t", "--key", "b"][..], 0, &["1 message in"][..]),
        (&["message", "query", "t", "--value", "2"], 0, &["VALUE", " 2\n1 message in 3 records"]),
        (&["message", "query", "t", "--value", "b"], FAILURE, &["the text \"b\"", "only values are searched"]),
        (
            &["message", "query", "t", "--key", "d"],
            FAILURE,
            &["has no message with the key \"d\"", "must match exactly"],
        ),
        (&["message", "query", "t", "--key", "d", "--output", "json"], FAILURE, &["[]", "has no message"]),
        (&["message", "query", "t", "--id", "01A"], FAILURE, &["the id \"01A\"", "34 hexadecimal digits"]),
        (&["message", "query", "t", "--id", id], FAILURE, &["--since TIME to start earlier"]),
        (&["message", "query", "nothing", "--key", "d"], FAILURE, &["\"nothing\"", "topic list"]),
        (
            &["message", "query", "t", "--key", "b", "--since", "1970-01-01T00:00:02Z", "--until", "0"],
            FAILURE,
            &["--since 1970-01-01T00:00:02", "expected the earlier time first"],
        ),
        (&["message", "query", "t", "--key", "b", "--since", "now"], FAILURE, &["--since", "expected a time"]),
        (&["message", "trace", "t", "--id", id], FAILURE, &["has no message with the id", "--since TIME"]),
        (&["message", "trace", "nothing", "--key", "b"], FAILURE, &["\"nothing\"", "topic list"]),
        (&["message", "resend", "t", "--partition", "2", "--offset", "0"], FAILURE, &["partitions 0 to 1"]),
        (
            &["message", "resend", "t", "--partition", "0", "--offset", "3"],
            FAILURE,
            &["offset 3", "holds offsets 0 to 2"],
        ),
        (&["message", "resend", "t", "--partition", "1", "--offset", "0"], FAILURE, &["holds no records"]),
        (
            &["message", "resend", "t", "--partition", "0", "--offset", "0", "--to", "nothing"],
            FAILURE,
            &["cannot resend to topic \"nothing\"", "topic list"],
        ),
        (
            &["message", "resend", "nothing", "--partition", "0", "--offset", "0"],
            FAILURE,
            &["\"nothing\"", "topic list"],
        ),
    ] {
        ends_with(&[arguments, &["--bootstrap", &commands.bootstrap]].concat(), code, messages);
    }
}
