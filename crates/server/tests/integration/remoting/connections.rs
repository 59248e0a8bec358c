//! Frames, concurrency, forwarding and the end of a connection.

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use serde_json::json;

use super::client::{Client, Frame, SUCCESS};
use super::setup::{broker, send_first, start};
use crate::cli::Commands;
use crate::common::{Cluster, Layout, wait_for, wait_for_some};
use crate::visitors;

const NOT_SUPPORTED: i32 = 3;
const SERVICE_NOT_AVAILABLE: i32 = 14;
const TOPIC_NOT_EXIST: i32 = 17;
const POLLS_BYTES: &str = r#"duolog_memory_pool_reserved_bytes{pool="long_polls"}"#;

#[test]
fn responses_have_the_form_of_the_request() {
    let cluster = start(1);
    let mut client = Client::connect(&cluster.node(0).vip_address(0));
    for is_binary in [false, true, false] {
        let unknown = client.call(Frame { is_binary, ..Frame::new(9_999, &[]) });
        assert_eq!((unknown.code, unknown.is_binary), (NOT_SUPPORTED, is_binary));
        assert!(unknown.remark.contains("9999"), "{unknown:?}");
        let route = client.call(Frame { is_binary, ..Frame::route("t") }).json();
        assert_eq!(route["brokerDatas"][0]["brokerAddrs"], json!({ "0": cluster.node(0).remoting_address(1) }));
        assert_eq!(route["queueDatas"][0]["writeQueueNums"], 1);
        assert_eq!(client.call(Frame { is_binary, ..Frame::route("missing") }).code, TOPIC_NOT_EXIST);
    }
    assert_eq!(cluster.node(0).metric("duolog_remoting_requests_total{request=\"UNSUPPORTED\"}"), 3);
}

#[test]
fn sender_moves_to_the_shard_and_leaves_it_for_a_pull() {
    let cluster = visitors::start();
    let mut client = broker(&cluster, 0);
    for offset in 1..=visitors::WRITES {
        assert_eq!(&client.call(Frame::send("t", "body")).fields["queueOffset"], &offset.to_string());
    }
    visitors::wait_for_moves(&cluster, 1);
    assert_eq!(client.call(Frame::pull("g", "t", visitors::WRITES as _)).messages().len(), 1);
    visitors::wait_for_moves(&cluster, 2);
    drop(client);
    wait_for("the end of the connection", || cluster.node(0).metric("duolog_remoting_connections ") == 0);
}

#[test]
fn vip_port_reaches_the_same_broker() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 4, tables: "" });
    Commands::of(&cluster).run(&["topic", "create", "t", "--partitions", "3"]);
    for group in 1..4 {
        let (address, body) = (cluster.node(0).remoting_address(group), format!("for broker {group}"));
        let sent = Client::connect(&cluster.node(0).vip_address(group)).call(Frame::send("t", &body));
        assert_eq!(sent.code, SUCCESS, "{sent:?}");
        let pulled = Client::connect(&address).call(Frame::pull("g", "t", 0));
        assert!(pulled.messages().len() == 1 && pulled.body_contains(&body), "{pulled:?}");
        // A client subtracts 2 from the port in an offset id too.
        let port = u32::from_str_radix(&sent.fields["msgId"][8..16], 16).unwrap();
        assert_eq!(format!("127.0.0.1:{port}"), address);
    }
}

#[test]
fn ports_of_an_added_broker_group_open_once_they_are_free() {
    let cluster = start(1);
    let (node, commands) = (cluster.node(0), Commands::of(&cluster));
    let address = node.remoting_address(2);
    let occupant = TcpListener::bind(&address).unwrap();
    commands.run(&["cluster", "alter", "--broker-groups", "3", "--yes"]);
    wait_for("the error", || node.output().contains(&format!("cannot listen on {address}")));
    send_first(&mut broker(&cluster, 0));

    drop(occupant);
    // A connection to the main port proves nothing: a process that another test forks keeps the occupant until its exec.
    wait_for("the ports", || TcpStream::connect(node.vip_address(2)).is_ok());
    commands.run(&["topic", "create", "u", "--partitions", "2"]);
    assert_eq!(Client::connect(&node.vip_address(2)).call(Frame::send("u", "added")).code, SUCCESS);
    assert!(Client::connect(&address).call(Frame::pull("g", "u", 0)).body_contains("added"));
    assert!(broker(&cluster, 0).call(Frame::pull("g", "u", 0)).messages().is_empty());
}

#[test]
fn invalid_frame_closes_only_its_connection() {
    let cluster = start(1);
    let mut bystander = broker(&cluster, 0);
    let oversized = ((16_u32 << 20) + 1).to_be_bytes();
    for bytes in [&oversized[..], &b"\0\0\0\x04\x07\0\0\0"[..], &b"\0\0\0\x05\0\0\0\x01{"[..]] {
        let mut client = broker(&cluster, 0);
        client.socket.write_all(bytes).unwrap();
        assert!(client.is_closed(), "{bytes:?}");
    }
    assert_eq!(bystander.call(Frame::route("t")).code, SUCCESS);
    assert_eq!(cluster.node(0).metric("duolog_remoting_connections_broken_total"), 3);
}

#[test]
fn pipelined_sends_keep_their_order() {
    const SENDS: i32 = 1_000;
    let cluster = start(1);
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    // The first one is a large frame.
    let first = client.write(Frame::send("t", &"x".repeat(1 << 20)));
    for _ in 1..SENDS {
        client.write(Frame::send("t", "small"));
    }
    for _ in 0..SENDS {
        let response = client.response();
        assert_eq!(response.code, SUCCESS, "{response:?}");
        assert_eq!(response.fields["queueOffset"], (1 + response.opaque - first).to_string());
    }
}

#[test]
fn one_way_sends_get_no_response_and_outlive_their_connection() {
    let cluster = start(1);
    let mut observer = broker(&cluster, 0);
    send_first(&mut observer);
    let mut is_stored = |count: &str| {
        observer.call(Frame::new(30, &[("topic", "t"), ("queueId", "0")])).fields.get("offset")
            == Some(&count.to_owned())
    };
    let mut client = broker(&cluster, 0);
    client.write(Frame::send("t", "one-way").one_way());
    wait_for("the one-way send", || is_stored("2"));
    assert_eq!(client.call(Frame::route("t")).code, SUCCESS);
    for _ in 0..500 {
        client.write(Frame::send("t", "one-way").one_way());
    }
    drop(client);
    wait_for("the sends before the close", || is_stored("502"));
}

#[test]
fn held_pulls_block_nothing_and_end_with_their_connection() {
    let cluster = super::setup::start_with(1, "[memory]\nlimit_bytes = 2147483648\n");
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    // More than the limit of other requests.
    for _ in 0..5_000 {
        client.write(Frame::pull("g", "t", 1).with("suspendTimeoutMillis", 3_600_000));
    }
    assert_eq!(client.call(Frame::heartbeat("c", "g")).code, SUCCESS);
    assert!(cluster.node(0).metric(POLLS_BYTES) > 0);
    drop(client);
    wait_for("the end of the pulls", || cluster.node(0).metric(POLLS_BYTES) == 0);
}

#[test]
fn members_are_notified_when_a_connection_closes() {
    let cluster = start(1);
    let (mut stays, mut leaves) = (broker(&cluster, 0), broker(&cluster, 0));
    for (client, id) in [(&mut leaves, "leaves"), (&mut stays, "stays")] {
        client.write(Frame::heartbeat(id, "g"));
        // The response, and the notice of its own joining.
        assert_eq!(client.read().code.max(client.read().code), 40);
    }
    drop(leaves);
    let notice = stays.read();
    assert_eq!((notice.code, notice.fields["consumerGroup"].as_str()), (40, "g"));
    let members = stays.call(Frame::new(38, &[("consumerGroup", "g")])).json();
    assert_eq!(members["consumerIdList"], json!(["stays"]));
}

#[test]
fn shutdown_completes_held_pulls() {
    let mut cluster = start(1);
    let mut client = broker(&cluster, 0);
    send_first(&mut client);
    let pull = client.write(Frame::pull("g", "t", 1));
    wait_for("the pull", || cluster.node(0).metric(POLLS_BYTES) > 0);
    assert!(cluster.node_mut(0).terminate().success());
    let response = client.response();
    assert_eq!((response.opaque, response.code), (pull, SERVICE_NOT_AVAILABLE));
    assert!(client.is_closed());
}

#[test]
fn every_node_serves_sends_and_pulls() {
    let cluster = start(3);
    for node in 0..3 {
        let (mut client, body) = (broker(&cluster, node), format!("through node {node}"));
        let sent = wait_for_some("a send", || {
            Some(client.call(Frame::send("t", &body))).filter(|response| response.code == SUCCESS)
        });
        let address = cluster.node(node).remoting_address(1);
        let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
        assert!(sent.fields["msgId"].starts_with(&format!("7F000001{port:08X}")), "{sent:?}");
        let pull = Frame::pull("g", "t", sent.fields["queueOffset"].parse().unwrap());
        let pulled = broker(&cluster, (node + 1) % 3).call(pull);
        assert!(pulled.code == SUCCESS && pulled.body_contains(&body), "{pulled:?}");
    }
    let forwarded = (0..3).map(|node| cluster.node(node).metric("duolog_remoting_forwarded_requests_total"));
    assert!(forwarded.sum::<u64>() > 0);
}
