//! A connection that waits for each small write moves to a shard and back, and its client notices nothing.

use std::process::Command;
use std::thread;

use duolog_security::tls::{Authority, ClientFiles, Connector, NODE_NAME};
use tokio::net::{TcpListener, TcpStream};

use crate::common::{Client, Cluster, Layout, wait_for};
use crate::login::http_on;

/// More than a connection needs for its move.
pub const WRITES: usize = 40;
const LAYOUT: Layout = Layout { nodes: 1, broker_groups: 2, tables: "" };

fn log_moves(command: &mut Command) {
    command.env("RUST_LOG", "info,duolog_frontend=debug");
}

/// A node that logs each move.
pub fn start() -> Cluster {
    let mut cluster = Cluster::down(LAYOUT);
    cluster.node_mut(0).start_with(log_moves).unwrap();
    cluster.wait_ready();
    cluster.node(0).client().create_topic("t", &[]);
    assert_eq!(cluster.produce("t", "0").offset, 0);
    cluster
}

/// A client whose bytes reach the port through TLS.
fn tls_client(port: u16, files: &ClientFiles) -> Client {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let client = Client::connect(listener.local_addr().unwrap().port()).unwrap();
    let connector = Connector::for_client(files, false).unwrap();
    let relay = async move {
        let mut tls = connector.connect("127.0.0.1", TcpStream::connect(("127.0.0.1", port)).await?).await?;
        tokio::io::copy_bidirectional(&mut listener.accept().await?.0, &mut tls).await
    };
    thread::spawn(move || runtime.block_on(relay));
    client
}

#[track_caller]
pub fn wait_for_moves(cluster: &Cluster, count: usize) {
    wait_for("the moves", || cluster.node(0).output().matches("moved a connection").count() >= count);
}

#[test]
fn kafka_connection_keeps_its_order_through_its_moves() {
    let mut cluster = start();
    let mut client = cluster.node(0).client();
    for offset in 1..=WRITES {
        assert_eq!(client.produce("t", &offset.to_string()).unwrap().offset, offset as i64);
    }
    wait_for_moves(&cluster, 1);
    let pipelined = client.produce_pipelined("t", WRITES + 1..500);
    assert!(pipelined.iter().map(|result| result.offset).eq(WRITES as i64 + 1..500));
    assert_eq!(client.fetch_all("t"), Vec::from_iter((0..500).map(|offset| offset.to_string())));
    wait_for_moves(&cluster, 2);

    let mut visitor = cluster.node(0).client();
    for _ in 0..WRITES {
        assert_eq!(visitor.produce("t", "value").unwrap().error_code, 0);
    }
    wait_for_moves(&cluster, 3);
    assert!(cluster.node_mut(0).terminate().success());
    assert!(!cluster.node(0).output().contains("closing connections with in-flight requests"));
}

#[test]
fn tls_session_moves_with_its_connection() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::generate("test", 1).unwrap();
    let own = Authority::open(&ca).unwrap().issue_node(NODE_NAME, &["127.0.0.1".to_owned()], 1).unwrap();
    let (own, ca) = (own.write(dir.path(), "node").unwrap(), ca.write(dir.path(), "ca").unwrap().chain);
    let mut cluster = Cluster::down(LAYOUT);
    let (chain, key) = (own.chain, own.key);
    cluster.node(0).configure(&format!("[tls]\ncertificate_path = {chain:?}\nkey_path = {key:?}\nca_path = {ca:?}\n"));
    cluster.node_mut(0).start_with(log_moves).unwrap();
    let (ports, files) = (cluster.node(0).ports, ClientFiles { ca: Some(ca), certificate: None, node_name: None });
    wait_for("the node is ready", || http_on(ports.http, Some(&files), "", "GET /health", "").0 == 200);
    let mut client = tls_client(ports.kafka, &files);
    client.create_topic("t", &[]);
    wait_for("the first record", || client.produce("t", "0").unwrap().error_code == 0);
    for offset in 1..=WRITES {
        assert_eq!(client.produce("t", &offset.to_string()).unwrap().offset, offset as i64);
    }
    wait_for_moves(&cluster, 1);
    assert_eq!(client.fetch_all("t"), Vec::from_iter((0..=WRITES).map(|offset| offset.to_string())));
    wait_for_moves(&cluster, 2);
}
