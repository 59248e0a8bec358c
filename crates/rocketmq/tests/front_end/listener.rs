//! The listener: TLS and plaintext, non-HTTP/2 input, limits and graceful shutdown.

use std::time::Duration;

use crate::support::{Client, Node, config, create_topic, message, plain, resource, start_on, start_with, tls};
use duolog_frontend::config::ListenerConfig;
use duolog_net::Socket;
use duolog_rocketmq::proto::{Address, Code, Endpoints, HeartbeatRequest, QueryRouteRequest};
use duolog_rocketmq::{RocketmqConfig, RocketmqServer};
use duolog_simulator::{network, scenario};
use duolog_test_broker::{TestNode, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const LIMIT: Duration = Duration::from_secs(10);

async fn beat(client: &mut Client) {
    let response = client.heartbeat(HeartbeatRequest::default()).await.unwrap().into_inner();
    assert_eq!(response.status.unwrap().code(), Code::Ok);
}

async fn node(config: RocketmqConfig) -> Node {
    let [node] = start_with::<1>(config).await;
    node
}

/// Whether the node closed the connection.
async fn is_closed(stream: &mut Socket) -> bool {
    let mut response = Vec::new();
    tokio::time::timeout(LIMIT, stream.read_to_end(&mut response)).await.is_ok()
}

#[scenario]
async fn one_port_serves_tls_and_plaintext() {
    let node = node(config()).await;
    node.broker.create_topic("t", 1, &[]);
    let (mut plain, mut tls) = (plain(node.port, "a").await, tls(node.port, "b").await);
    for client in [&mut plain, &mut tls] {
        beat(client).await;
    }
    let body = duolog_rocketmq::proto::SendMessageRequest {
        messages: vec![duolog_rocketmq::proto::Message { body: vec![7; 4 << 20].into(), ..message("t", "01A", 0) }],
    };
    let sent = tls.send_message(body).await.unwrap().into_inner();
    assert_eq!(sent.status.unwrap().code(), Code::Ok, "the largest body fits");
    assert_eq!(node.metrics.connections(), 2);
    drop((plain, tls));
    node.stop().await;
}

#[scenario]
async fn garbage_does_not_affect_other_clients() {
    let node = node(RocketmqConfig { handshake_timeout_ms: 300, ..config() }).await;
    let mut client = node.client("a").await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let noise: Vec<u8> = (0..4_096_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut after_preface = preface.to_vec();
    after_preface.extend(&noise);
    for bytes in [
        &b""[..],
        b"\0",
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03",
        b"\x16garbage that looks like TLS at first",
        &preface[..10],
        &noise,
        &after_preface,
    ] {
        let mut stream = network().connect("127.0.0.1", node.port).await.unwrap();
        // The node may close before it has read everything.
        let _ = stream.write_all(bytes).await;
        assert!(is_closed(&mut stream).await, "{:?} is not closed", bytes.escape_ascii().to_string());
        beat(&mut client).await;
    }
    drop(client);
    node.stop().await;
}

#[scenario]
async fn too_many_connections_are_rejected() {
    let node = node(RocketmqConfig { connections_max: 2, ..config() }).await;
    let mut client = node.client("a").await;
    let _silent = network().connect("127.0.0.1", node.port).await.unwrap();
    eventually("both are connected", || node.metrics.connections() >= 2).await;
    let mut rejected = network().connect("127.0.0.1", node.port).await.unwrap();
    assert!(is_closed(&mut rejected).await);
    beat(&mut client).await;
    assert!(node.metrics.render().contains("duolog_rocketmq_connections_refused_total 1"));
}

#[scenario]
async fn shutdown_closes_open_connections() {
    let config = RocketmqConfig { shutdown_grace_ms: 100, ..config() };
    let node = node(config).await;
    let mut client = node.client("a").await;
    beat(&mut client).await;
    let mut silent = network().connect("127.0.0.1", node.port).await.unwrap();
    silent.write_all(b"P").await.unwrap();
    tokio::time::timeout(LIMIT, node.stop()).await.expect("it stops");
    assert!(is_closed(&mut silent).await);
    assert!(client.heartbeat(HeartbeatRequest::default()).await.is_err());
}

/// The background tasks panic on a runtime without timers. An idle listener uses none.
#[test]
#[should_panic(expected = "timers are disabled")]
fn the_panic_of_a_background_task_propagates_out_of_serve() {
    let node = TestNode::start();
    let server = RocketmqServer::new(node.broker.clone(), config());
    let (expire, expired) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        std::thread::sleep(LIMIT);
        expire.send(())
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    runtime.block_on(async {
        let listener = network().listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        tokio::select! {
            () = server.serve(vec![listener.into()], Box::pin(std::future::pending::<()>())) => {}
            _ = expired => {}
        }
    });
}

#[scenario]
async fn routes_follow_the_listener_of_the_client() {
    let named = |name: &str, advertise_client_address| ListenerConfig {
        name: name.into(),
        advertise_client_address,
        ..ListenerConfig::default()
    };
    let listeners = [ListenerConfig::default(), named("outside", false), named("balanced", true)];
    let nodes = start_on::<2>(config(), &listeners, &|_, _| {}).await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let used = Endpoints { addresses: vec![Address { host: "balancer".to_owned(), port: 1 }], ..Endpoints::default() };
    for (port, expected) in nodes[1].ports.iter().zip([nodes[0].ports[0], nodes[0].ports[1], 1]) {
        let request = QueryRouteRequest { topic: resource("t"), endpoints: Some(used.clone()) };
        let mut route = plain(*port, "c@1").await.query_route(request).await.unwrap().into_inner();
        let endpoints = route.message_queues.remove(0).broker.unwrap().endpoints.unwrap();
        assert_eq!(endpoints.addresses[0].port, i32::from(expected));
    }
}
