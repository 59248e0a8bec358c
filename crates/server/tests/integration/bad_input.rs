//! Malformed, truncated and oversized requests on every port. The node stays healthy and its memory stays bounded.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::common::{Cluster, LIMIT, Layout, batch, wait_for};
use bytes::Bytes;

const TOPIC: &str = "t";
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum total memory growth.
const GROWTH_BYTES_MAX: u64 = 128 << 20;
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A named port of the node.
fn ports(cluster: &Cluster) -> [(&'static str, u16); 4] {
    let ports = cluster.node(0).ports;
    [("kafka", ports.kafka), ("rocketmq", ports.rocketmq), ("http", ports.http), ("grpc", ports.grpc)]
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).expect("the node accepts connections");
    stream.set_read_timeout(Some(READ_TIMEOUT)).expect("a socket option");
    stream.set_write_timeout(Some(READ_TIMEOUT)).expect("a socket option");
    stream
}

/// Sends as many bytes as the node accepts. Returns the start of the response, up to a close or a timeout.
fn response_to(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = connect(port);
    // The node may close before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    read_to_end(&mut stream)
}

/// Reads until the node closes the connection.
fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let mut response = Vec::new();
    // What was read before a reset or a timeout is kept.
    let _ = stream.take(4_096).read_to_end(&mut response);
    response
}

/// Deterministic pseudo-random bytes.
fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut state = seed;
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

/// An HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, length: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = length.to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

fn http2(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = HTTP2_PREFACE.to_vec();
    bytes.extend(frame(4, 0, 0, 0, &[]));
    frames.iter().for_each(|frame| bytes.extend(frame));
    bytes
}

/// Input that is invalid on every port.
fn nonsense() -> Vec<(String, Vec<u8>)> {
    let mut cases: Vec<(String, Vec<u8>)> = [
        ("nothing", &b""[..]),
        ("one byte", b"\0"),
        ("half a Kafka length", b"\0\0"),
        ("half a Kafka frame", b"\0\0\0\x40\0\x03"),
        ("a Kafka frame of 2 GiB", b"\x7f\xff\xff\xff\0\x03\0\x01"),
        ("a Kafka frame of a negative size", b"\xff\xff\xff\xff\0\x03\0\x01"),
        ("an unknown Kafka API", b"\0\0\0\x0a\x03\xe8\0\0\0\0\0\x01\xff\xff"),
        ("a Kafka version out of range", b"\0\0\0\x0a\0\x01\x7f\xff\0\0\0\x01\xff\xff"),
        ("half an HTTP request", b"GET /health HTT"),
        ("an HTTP head without an end", b"GET /health HTTP/1.1\r\nHost: x\r\n"),
        ("an HTTP body that does not come", b"POST /health HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999999\r\n\r\nx"),
        ("an HTTP method that is none", b"\x01\x02 / HTTP/1.1\r\n\r\n"),
        ("two HTTP lengths", b"GET / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n"),
        ("a TLS hello", b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03"),
        ("half an HTTP/2 preface", b"PRI * HTTP/2.0\r\n\r\nSM"),
        ("an HTTP/2 preface alone", HTTP2_PREFACE),
    ]
    .map(|(what, bytes)| (what.to_owned(), bytes.to_vec()))
    .into();
    cases.extend([
        ("a long HTTP line".to_owned(), [&b"GET /"[..], &vec![b'a'; 4 << 20], b" HTTP/1.1\r\n\r\n"].concat()),
        ("a long HTTP head".to_owned(), [&b"GET / HTTP/1.1\r\n"[..], &b"a: b\r\n".repeat(1 << 19)].concat()),
        ("an HTTP/2 frame of 16 MiB".to_owned(), http2(&[frame(0, 0, 1, 0xff_ffff, &noise(1 << 20, 1))])),
        ("HTTP/2 data on no stream".to_owned(), http2(&[frame(0, 0, 0, 4, b"data")])),
        ("an HTTP/2 head of noise".to_owned(), http2(&[frame(1, 4, 1, 64, &noise(64, 2))])),
        ("an HTTP/2 frame of no kind".to_owned(), http2(&[frame(0xee, 0xff, 0x7fff_ffff, 9, b"something")])),
        ("an HTTP/2 flood of settings".to_owned(), http2(&vec![frame(4, 0, 0, 0, &[]); 50_000])),
        ("an HTTP/2 flood of pings".to_owned(), http2(&vec![frame(6, 0, 0, 8, b"pingpong"); 50_000])),
    ]);
    cases.extend((0..20).map(|seed| (format!("noise {seed}"), noise(64 << (seed % 12), seed))));
    cases
}

/// Checks that the node is healthy and still serves produce and fetch requests.
fn assert_serves(cluster: &mut Cluster, after: &str) {
    assert!(cluster.node_mut(0).is_running(), "the node ended after {after}");
    assert!(cluster.node(0).is_healthy(), "the node is not healthy after {after}");
    let produced = cluster.node(0).client().produce(TOPIC, after).expect("a response");
    assert_eq!(produced.error_code, 0, "after {after}");
    let fetched = cluster.node(0).client().fetch(TOPIC, produced.offset, LIMIT).expect("a response");
    assert_eq!(fetched.values, [after]);
    let probe = duolog_cluster::testing::call_method(cluster.node(0).ports.grpc, None, "Probe");
    let code = tokio::runtime::Runtime::new().expect("a runtime").block_on(probe);
    assert_eq!(code, tonic::Code::Ok, "the inter-node port responds after {after}");
}

#[test]
fn garbage_on_any_port_does_not_affect_other_clients() {
    let mut cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    cluster.node(0).client().create_topic(TOPIC, &[]);
    assert_serves(&mut cluster, "nothing");
    let before = cluster.node(0).resident_bytes();
    for (name, port) in ports(&cluster) {
        for (what, bytes) in nonsense() {
            let response = response_to(port, &bytes);
            assert!(!response.starts_with(b"HTTP/1.1 2"), "{what} on {name} is served as if it were a request");
        }
        assert_serves(&mut cluster, name);
    }
    let grown = cluster.node(0).resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "{grown} bytes");
    let text = cluster.node(0).output();
    assert!(!text.contains("panicked"), "{text}");
}

#[test]
fn client_that_reconnects_in_a_loop_causes_one_warning() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let node = cluster.node(0);
    let request = |api_key: u16| [&b"\0\0\0\x0a"[..], &api_key.to_be_bytes(), b"\0\0\0\0\0\x01\xff\xff"].concat();
    for api_key in [1_000, 1_000, 1_000, 1_001] {
        assert_eq!(response_to(node.ports.kafka, &request(api_key)), b"");
    }
    wait_for("the warning with another reason", || node.output().contains("API key 1001 is not supported"));
    assert_eq!(node.output().matches("API key 1000 is not supported").count(), 1);
}

/// Many idle connections with partial requests use little memory.
#[test]
fn partial_requests_do_not_block_other_clients() {
    const CONNECTIONS: usize = 200;
    let mut cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    cluster.node(0).client().create_topic(TOPIC, &[]);
    assert_serves(&mut cluster, "nothing");
    let before = cluster.node(0).resident_bytes();
    // Kafka: the start of a 90 MiB frame, near the limit. RocketMQ: the start of a TLS handshake.
    let halves: [&[u8]; 4] =
        [b"\x05\xa0\0\0\0\0\0\x09", b"\x16\x03\x01\x02\0\x01", b"GET /health HTTP/1.1\r\nHo", &HTTP2_PREFACE[..20]];
    let mut open = Vec::new();
    for ((name, port), half) in ports(&cluster).into_iter().zip(halves) {
        for _ in 0..CONNECTIONS {
            let mut stream = connect(port);
            stream.write_all(half).expect("a few bytes");
            open.push(stream);
        }
        assert_serves(&mut cluster, name);
    }
    let grown = cluster.node(0).resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "{grown} bytes");
    drop(open);
    wait_for("the connections are gone", || {
        let (_, metrics) = cluster.node(0).get("/metrics").expect("metrics");
        let gone = ["duolog_kafka_connections 0", "duolog_rocketmq_connections 0"];
        gone.iter().all(|gone| metrics.lines().any(|line| line == *gone))
    });
}

/// A well-formed but invalid request gets a specific error, and the connection stays open.
#[test]
fn invalid_topics_and_batches_are_rejected_individually() {
    const CORRUPT_MESSAGE: i16 = 2;
    const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    const INVALID_TOPIC: i16 = 17;
    const INVALID_RECORD: i16 = 87;
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let mut client = cluster.node(0).client();
    client.create_topic(TOPIC, &[]);
    let good = batch("good");
    let mut corrupt = good.to_vec();
    *corrupt.last_mut().expect("a batch has bytes") ^= 1;
    let half = good.slice(..good.len() / 2);
    let nonsense = Bytes::from(noise(500, 1));
    let cases = [
        ("a corrupt batch", TOPIC, 0, corrupt.into(), &[CORRUPT_MESSAGE][..]),
        ("half a batch", TOPIC, 0, half, &[INVALID_RECORD]),
        ("noise", TOPIC, 0, nonsense, &[INVALID_RECORD]),
        ("no batch", TOPIC, 0, Bytes::new(), &[INVALID_RECORD]),
        ("an unknown topic", "unknown", 0, good.clone(), &[UNKNOWN_TOPIC_OR_PARTITION]),
        ("a name that is not allowed", "../t", 0, good.clone(), &[UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC]),
        ("an unknown partition", TOPIC, 1, good.clone(), &[UNKNOWN_TOPIC_OR_PARTITION]),
        ("a negative partition", TOPIC, -1, good.clone(), &[UNKNOWN_TOPIC_OR_PARTITION]),
    ];
    for (what, topic, partition, records, expected) in cases {
        let produced = client.produce_records(topic, partition, records).expect("a response");
        assert!(expected.contains(&produced.error_code), "{what}: {}", produced.error_code);
    }
    assert_eq!(client.produce_records(TOPIC, 0, good).expect("a response").offset, 0, "nothing else was stored");
    assert_eq!(client.fetch_all(TOPIC), ["good"]);
}

#[test]
fn http_reports_unknown_routes() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let status = |path: &str| cluster.node(0).get(path).map(|(status, _)| status);
    assert_eq!(status("/nothing-here"), Some(404));
    // Keep the write half open: HTTP/1 treats a half-close before the response as a cancellation.
    let mut stream = connect(cluster.node(0).ports.http);
    stream.set_read_timeout(Some(LIMIT)).expect("a socket option");
    stream.write_all(b"DELETE /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("a request");
    let response = read_to_end(&mut stream);
    assert!(response.starts_with(b"HTTP/1.1 405"), "{}", String::from_utf8_lossy(&response));
}

#[test]
fn inter_node_port_closes_a_connection_with_an_incomplete_preface() {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables: "" });
    let mut stream = connect(cluster.node(0).ports.grpc);
    stream.write_all(&HTTP2_PREFACE[..10]).expect("a write");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket option");
    stream.read_to_end(&mut Vec::new()).expect("the node closes the connection");
}
