//! Order, limits and rejections of a connection, over a real socket.

use std::rc::Rc;
use std::time::Duration;

use crate::support::groups::{join, member_count};
use crate::support::names::text;
use crate::support::{TestNode, TestServer, batch, eventually, frame, values};
use bytes::{BufMut, Bytes, BytesMut};
use duolog_kafka::KafkaConfig;
use duolog_simulator::scenario;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Decodable, StrBytes};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

const T: StrBytes = StrBytes::from_static_str("t");

pub fn produce(acks: i16, partition: i32, value: impl AsRef<[u8]>) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch(value)));
    let topic = TopicProduceData::default().with_name(TopicName(T)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

pub fn long_poll(offset: i64, wait_ms_max: i32) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName(T)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(wait_ms_max)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// The values in partition 0.
async fn stored(server: &TestServer) -> Vec<Bytes> {
    values(&server.client().await.call(12, long_poll(0, 0)).await.responses[0].partitions[0].records)
}

#[scenario]
async fn produces_are_enqueued_in_order_without_waiting_for_acknowledgements() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    broker.disk.hold_flushes();
    let (server, mut client) = TestServer::with_client(broker.clone()).await;
    let expected: Vec<Bytes> = (0..5).map(|i| Bytes::from(format!("records {i}"))).collect();
    for records in &expected {
        client.send(9, &produce(-1, 0, records.clone())).await;
    }
    eventually("the batches are appended", || broker.log_end("t", 0) == 5).await;
    broker.disk.release_flushes();
    for i in 0..5 {
        let (correlation_id, response) = client.receive_as::<ProduceRequest>(9).await;
        assert_eq!((correlation_id, response.responses[0].partition_responses[0].base_offset), (i + 1, i64::from(i)));
    }
    assert_eq!(stored(&server).await, expected);
    server.stop().await;
}

#[scenario]
async fn a_partition_is_produced_to_once_in_a_request() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    let server = TestServer::start(broker.clone()).await;
    let data = |records: &'static str| PartitionProduceData::default().with_index(0).with_records(Some(batch(records)));
    let topic = TopicProduceData::default().with_name(TopicName(T)).with_partition_data(vec![data("a"), data("b")]);
    let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]);
    let response = server.client().await.call(9, request).await;
    let codes: Vec<i16> = response.responses[0].partition_responses.iter().map(|reply| reply.error_code).collect();
    assert_eq!(codes, [0, ResponseError::InvalidRequest.code()]);
    assert_eq!(stored(&server).await, ["a"]);
    server.stop().await;
}

/// A paused leader resumes with queued responses. Those that depend on its lease are checked again.
#[scenario]
async fn queued_ack_is_reconfirmed_before_write() {
    let [broker, _follower] = TestNode::cluster(&|_, _| {}).map(Rc::new);
    broker.create_topic("t", 2, &[("duolog.replication", "async")]);
    let server = TestServer::start(broker.clone()).await;
    let (mut client, mut other) = (server.client().await, server.client().await);
    for (round, leads, error_code) in [(0, true, 0), (1, false, ResponseError::RequestTimedOut.code())] {
        client.send(12, &long_poll(round, 600_000)).await;
        client.send(9, &produce(-1, 1, "waits behind the poll")).await;
        // The record is visible only after its ack point.
        let mut poll = long_poll(round, 600_000);
        poll.topics[0].partitions[0].partition = 1;
        other.call(12, poll).await;
        if leads {
            other.call(9, produce(-1, 0, "ends the poll")).await;
        } else {
            broker.run(broker.transfer_leaderships());
        }
        client.receive_as::<FetchRequest>(12).await;
        let (_, response) = client.receive_as::<ProduceRequest>(9).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, error_code);
    }
    server.stop().await;
}

#[scenario]
async fn long_poll_delays_responses_but_not_processing() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    let (server, mut client) = TestServer::with_client(broker.clone()).await;
    let poll = client.send(12, &long_poll(0, 600_000)).await;
    let metadata = client.send(9, &MetadataRequest::default().with_topics(None)).await;
    let produced = client.send(9, &produce(-1, 0, "records")).await;
    let (first, fetched) = client.receive_as::<FetchRequest>(12).await;
    assert_eq!(values(&fetched.responses[0].partitions[0].records), ["records"]);
    let (second, _) = client.receive_as::<MetadataRequest>(9).await;
    let (third, _) = client.receive_as::<ProduceRequest>(9).await;
    assert_eq!([first, second, third], [poll, metadata, produced]);
    server.stop().await;
}

#[scenario]
async fn pending_responses_limit_request_reads() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    broker.disk.hold_flushes();
    let config = KafkaConfig { pending_responses_max: 4, ..KafkaConfig::default() };
    let server = TestServer::start_with(broker.clone(), config).await;
    let mut client = server.client().await;
    for _ in 0..20 {
        client.send(9, &produce(1, 0, "r")).await;
    }
    // Four in the queue and the one that the writer awaits.
    eventually("the batches are appended", || broker.log_end("t", 0) == 5).await;
    assert!(
        timeout(
            Duration::from_millis(50),
            eventually("the requests are read", || server.requests(ApiKey::Produce) > 5)
        )
        .await
        .is_err()
    );
    broker.disk.release_flushes();
    for i in 1..=20 {
        assert_eq!(client.receive_as::<ProduceRequest>(9).await.0, i);
    }
    server.stop().await;
}

#[scenario]
async fn acks_0_has_no_response_and_closes_on_error() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    let (server, mut client) = TestServer::with_client(broker.clone()).await;
    client.send(9, &produce(0, 0, "silent")).await;
    let requested = client.send(9, &produce(1, 0, "served")).await;
    assert_eq!(client.receive_as::<ProduceRequest>(9).await.0, requested);
    client.send(9, &produce(0, 7, "no such partition")).await;
    assert!(client.is_closed().await);
    server.stop().await;
}

#[scenario]
async fn an_unknown_version_of_api_versions_gets_version_0() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    for version in [5_i16, 6, 32_767, -1] {
        let mut frame = BytesMut::new();
        frame.put_i32(12);
        frame.put_i16(18);
        frame.put_i16(version);
        frame.put_i32(42);
        frame.put_slice(b"\xff\xff\0\0");
        client.stream.write_all(&frame).await.unwrap();
        let mut body = client.receive().await.unwrap();
        let correlation_id = body.split_to(4);
        assert_eq!(&correlation_id[..], 42_i32.to_be_bytes());
        let response = kafka_protocol::messages::ApiVersionsResponse::decode(&mut body, 0).unwrap();
        assert_eq!((response.error_code, response.api_keys.is_empty(), body.is_empty()), (35, false, true));
    }
    server.stop().await;
}

#[scenario]
async fn produce_below_version_3_gets_an_error() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    for (version, tail) in [(0_i16, 0), (1, 4), (2, 12)] {
        let mut frame = BytesMut::new();
        frame.put_slice(&[0, 0, 0, 0, 0, 0]);
        frame.put_i16(version);
        frame.put_i32(9);
        frame.put_slice(b"\0\x01c\0\x01\0\0\0\x64\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x05\0\0\0\x03abc");
        let length = frame.len() as i32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        client.stream.write_all(&frame).await.unwrap();
        let body = client.receive().await.unwrap();
        let expected = b"\0\0\0\x09\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x05\0\x2b\xff\xff\xff\xff\xff\xff\xff\xff";
        assert_eq!(&body[..expected.len()], expected, "version {version}");
        assert_eq!(body.len(), expected.len() + tail);
    }
    server.stop().await;
}

#[scenario]
async fn malformed_request_closes_connection() {
    let config = KafkaConfig { frame_bytes_max: 1_000, frame_timeout_ms: 50, ..KafkaConfig::default() };
    let server = TestServer::start_with(TestNode::start(), config).await;
    let cases: [(&str, &[u8]); 9] = [
        ("negative length", b"\xff\xff\xff\xff"),
        ("too short for a header", b"\0\0\0\x01a"),
        ("too large", b"\0\x01\0\0"),
        ("half a length", b"\0\0"),
        ("half a frame", b"\0\0\0\x20abcd"),
        ("unknown API", b"\0\0\0\x0a\x03\xe8\0\0\0\0\0\x01\xff\xff"),
        ("known API, unsupported version", b"\0\0\0\x0a\0\x01\0\x03\0\0\0\x01\xff\xff"),
        ("an impossible count", b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff"),
        ("HTTP", b"GET / HTTP/1.1\r\n\r\n"),
    ];
    for (what, bytes) in cases {
        let mut client = server.client().await;
        client.stream.write_all(bytes).await.unwrap();
        assert!(client.is_closed().await, "{what}");
    }
    eventually("the connections are closed", || {
        server.metrics.render().contains("duolog_kafka_connections_broken_total 9")
    })
    .await;
    server.client().await.call(0, ApiVersionsRequest::default()).await;
    server.stop().await;
}

#[scenario]
async fn one_request_larger_than_memory_pool_is_accepted() {
    let broker = Rc::new(node_with_small_budget());
    broker.create_topic("t", 1, &[("max.message.bytes", "4000000")]);
    let server = TestServer::start(broker.clone()).await;
    let (mut a, mut b) = (server.client().await, server.client().await);
    let large = produce(-1, 0, vec![7; 3 << 20]);
    let (first, second) = tokio::join!(a.call(9, large.clone()), b.call(9, large));
    for response in [first, second] {
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    server.stop().await;
}

/// A long poll in a frame of two thousand bytes.
fn large_poll() -> FetchRequest {
    long_poll(0, 600_000).with_rack_id(text(&"r".repeat(2_000)))
}

/// The budget fits one request, but not two.
const SMALL_BUDGET: usize = 4_000;

fn node_with_small_budget() -> TestNode {
    TestNode::start_with(&|settings, _| {
        settings.limits.request_bytes = SMALL_BUDGET;
        settings.groups.initial_rebalance_delay_ms = 600_000;
    })
}

#[scenario]
async fn waiting_requests_hold_no_memory_permit() {
    const COUNT: usize = 20;
    let broker = Rc::new(node_with_small_budget().with_topic("t", 1));
    let server = TestServer::start(broker.clone()).await;
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(vec![7_u8; 2_000].into());
    let join = join(3, "waiting", "").with_protocols(vec![protocol]);
    let mut waiting = Vec::new();
    for _ in 0..COUNT {
        let (mut polling, mut joining) = (server.client().await, server.client().await);
        polling.send(12, &large_poll()).await;
        joining.send(3, &join).await;
        waiting.extend([polling, joining]);
    }
    eventually("the requests are read", || server.requests(ApiKey::Fetch) == COUNT).await;
    eventually("the members wait", || member_count(&broker, "waiting") == COUNT).await;
    server.client().await.call(9, produce(-1, 0, vec![7; 3_000])).await;
    drop(waiting);
    server.stop().await;
}

/// Each produce needs the permit of the one before, whose response cannot be written yet.
#[scenario]
async fn produces_complete_behind_a_long_poll() {
    let broker = Rc::new(node_with_small_budget().with_topic("t", 2));
    let config = KafkaConfig { shutdown_grace_ms: 1, ..KafkaConfig::default() };
    let server = TestServer::start_with(broker.clone(), config).await;
    let mut client = server.client().await;
    client.send(12, &long_poll(0, 600_000)).await;
    for _ in 0..3 {
        client.send(9, &produce(-1, 1, vec![7; 2_500])).await;
    }
    eventually("the batches are appended", || broker.log_end("t", 1) == 3).await;
    server.stop().await;
}

/// A queued fetch keeps its whole frame in memory.
#[scenario]
async fn queued_fetch_holds_memory_permit() {
    let broker = Rc::new(node_with_small_budget().with_topic("t", 1));
    let config = KafkaConfig { shutdown_grace_ms: 1, ..KafkaConfig::default() };
    let server = TestServer::start_with(broker, config).await;
    let mut client = server.client().await;
    for _ in 0..3 {
        client.send(12, &large_poll()).await;
    }
    let polls = |count: usize| server.requests(ApiKey::Fetch) == count;
    eventually("the requests are read", || polls(2)).await;
    assert!(timeout(Duration::from_millis(50), eventually("the requests are read", || polls(3))).await.is_err());
    server.stop().await;
}

#[scenario]
async fn idle_connections_are_closed_and_waiting_ones_are_not() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    let config = KafkaConfig { idle_timeout_ms: 30, ..KafkaConfig::default() };
    let server = TestServer::start_with(broker.clone(), config).await;
    let mut waiting = server.client().await;
    waiting.send(12, &long_poll(0, 600_000)).await;
    assert!(server.client().await.is_closed().await);
    server.client().await.call(9, produce(-1, 0, "r")).await;
    waiting.receive_as::<FetchRequest>(12).await;
    server.stop().await;
}

#[scenario]
async fn disconnect_releases_resources() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    client.send(12, &long_poll(0, 600_000)).await;
    eventually("the requests are read", || server.requests(ApiKey::Fetch) == 1).await;
    drop(client);
    eventually("the connections are closed", || server.metrics.connections() == 0).await;
    server.stop().await;
}

#[scenario]
async fn responses_preceding_error_are_written() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let mut bytes = frame(0, 1, &ApiVersionsRequest::default()).to_vec();
    bytes.extend_from_slice(b"\xff\xff\xff\xff");
    client.stream.write_all(&bytes).await.unwrap();
    assert_eq!(client.receive_as::<ApiVersionsRequest>(0).await.0, 1);
    assert!(client.is_closed().await);
    server.stop().await;
}

#[scenario]
async fn shutdown_writes_pending_responses_until_timeout() {
    let broker = Rc::new(TestNode::start().with_topic("t", 1));
    let config = KafkaConfig { shutdown_grace_ms: 3_000, ..KafkaConfig::default() };
    let server = TestServer::start_with(broker.clone(), config).await;
    let (mut served, mut parked) = (server.client().await, server.client().await);
    parked.call(0, ApiVersionsRequest::default()).await;
    served.call(0, ApiVersionsRequest::default()).await;
    served.send(12, &long_poll(0, 50)).await;
    parked.send(12, &long_poll(0, 600_000)).await;
    eventually("the requests are read", || server.requests(ApiKey::Fetch) == 2).await;
    server.stop().await;
    served.receive_as::<FetchRequest>(12).await;
    assert!(parked.is_closed().await);
}
