//! No client stops another. All clients here have one owner, which is the hardest case.

use std::rc::Rc;
use std::time::Duration;

use duolog_broker::resources::PoolKind;
use duolog_simulator::scenario;
use duolog_test_broker::move_group;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest, TopicName};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout};

use crate::connections::{long_poll, produce};
use crate::support::names::text;
use crate::support::{Client, TestNode, TestServer, batch, eventually, frame, values};

const MIB: usize = 1 << 20;

fn large_produce(topic: &str) -> ProduceRequest {
    let mut request = produce(-1, 0, vec![7; 200_000]);
    request.topic_data[0].name = TopicName(text(topic));
    request
}

async fn assert_produces_at_once(server: &TestServer) {
    let mut client = server.client().await;
    let response =
        timeout(Duration::from_millis(100), client.call(9, large_produce("t"))).await.expect("it does not wait");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[scenario]
async fn slow_uplinks_delay_no_other_producer() {
    let node = TestNode::start_with(&|settings, _| {
        (settings.limits.request_bytes, settings.limits.slow_request_bytes) = (MIB, MIB);
    });
    let server = TestServer::start(node.with_topic("t", 1)).await;
    let (bytes, mut slow) = (frame(9, 1, &large_produce("t")), Vec::new());
    for _ in 0..10 {
        let mut client = server.client().await;
        client.stream.write_all(&bytes[..40_000]).await.unwrap();
        slow.push(client);
    }
    sleep(Duration::from_secs(1)).await;
    assert_produces_at_once(&server).await;
    for client in &mut slow {
        client.stream.write_all(&bytes[40_000..]).await.unwrap();
    }
    for client in &mut slow {
        assert_eq!(client.receive_as::<ProduceRequest>(9).await.1.responses[0].partition_responses[0].error_code, 0);
    }
}

#[scenario]
async fn produces_that_wait_for_a_third_replica_hold_no_memory() {
    let nodes = TestNode::cluster::<3>(&|settings, _| settings.limits.request_bytes = MIB);
    move_group(&nodes, 1, &[1, 2, 0]);
    let [_other, leader, frozen] = nodes.map(Rc::new);
    leader.create_topic("all", 1, &[("min.insync.replicas", "3")]);
    leader.create_topic("t", 1, &[]);
    let (server, mut waiting) = TestServer::with_client(leader.clone()).await;
    sleep(Duration::from_secs(1)).await;
    frozen.runtime().process().pause();
    for _ in 0..8 {
        waiting.send(9, &large_produce("all")).await;
    }
    assert!(timeout(Duration::from_secs(1), waiting.receive()).await.is_err(), "they wait");
    assert_eq!((leader.log_end("all", 0), leader.resources().usage(PoolKind::Requests).reserved_bytes), (8, 0));
    assert_produces_at_once(&server).await;
}

#[scenario]
async fn produces_keep_their_order_while_one_waits_for_a_codec() {
    let node = Rc::new(TestNode::start());
    node.create_topic("t", 1, &[("compression.type", "gzip")]);
    let other = node.resources().unlisted();
    let pool_bytes = other.limit_bytes(PoolKind::Codecs);
    let busy = (other.count(PoolKind::Codecs, pool_bytes), other.reserve(PoolKind::Codecs, pool_bytes).await);
    let (server, mut client) = TestServer::with_client(node.clone()).await;
    let sent = [vec![7; 100_000], vec![8]];
    for value in &sent {
        client.send(9, &produce(0, 0, value)).await;
    }
    // A producer without acknowledgements closes at once.
    drop(client);
    sleep(Duration::from_secs(1)).await;
    assert_eq!((node.log_end("t", 0), node.resources().usage(PoolKind::Codecs).waiting), (0, 1));
    drop(busy);
    eventually("both are stored", || node.log_end("t", 0) == 2).await;
    let mut reader = server.client().await;
    let mut size_at = async |offset| {
        let fetched = reader.call(12, long_poll(offset, 1_000).with_max_bytes(1)).await;
        fetched.responses[0].partitions[0].records.as_ref().unwrap().len()
    };
    assert!(size_at(0).await > size_at(1).await + 50);
}

/// A node with 16 MiB for responses, and a backlog of 3 MB that is not in memory.
async fn with_backlog() -> (Rc<TestNode>, TestServer) {
    let node = TestNode::start_with(&|settings, options| {
        (settings.limits.response_bytes, options.log.tail_cache_bytes) = (16 * MIB, 1);
    });
    let node = Rc::new(node.with_topic("t", 1));
    (0..15).for_each(|_| node.produce("t", 0, batch(vec![7; 200_000])));
    (node.clone(), TestServer::start(node).await)
}

fn greedy_fetch() -> FetchRequest {
    let mut fetch = long_poll(0, 500).with_max_bytes(50 << 20);
    fetch.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    fetch
}

async fn fetch_count(client: &mut Client, fetch: FetchRequest) -> usize {
    values(&client.call(12, fetch).await.responses[0].partitions[0].records).len()
}

#[scenario]
async fn fetch_gets_smaller_under_pressure_and_does_not_wait_for_its_minimum() {
    let (node, server) = with_backlog().await;
    let mut client = server.client().await;
    assert_eq!(fetch_count(&mut client, greedy_fetch()).await, 10, "an eighth of the pool");
    let (_others, started_at) = (node.resources().unlisted().count(PoolKind::Responses, 14 * MIB), Instant::now());
    assert_eq!(fetch_count(&mut client, greedy_fetch().with_min_bytes(2_500_000)).await, 5);
    assert!(started_at.elapsed() < Duration::from_millis(100));
}

#[scenario]
async fn stalled_readers_stay_within_the_pool_and_give_way() {
    let (node, server) = with_backlog().await;
    let mut stalled = Vec::new();
    for _ in 0..20 {
        let mut client = server.client().await;
        for _ in 0..2 {
            client.send(12, &greedy_fetch()).await;
        }
        stalled.push(client);
    }
    sleep(Duration::from_secs(1)).await;
    let usage = node.resources().usage(PoolKind::Responses);
    assert!(usage.waiting > 0 && usage.reserved_bytes <= 12 * MIB, "{usage:?}");
    assert_produces_at_once(&server).await;

    let (mut reader, started_at) = (server.client().await, Instant::now());
    while fetch_count(&mut reader, greedy_fetch()).await == 0 {}
    assert!(started_at.elapsed() < Duration::from_secs(5));
    drop(stalled);
    eventually("the memory returns", || node.resources().usage(PoolKind::Responses).reserved_bytes == 0).await;
}

#[scenario]
async fn stalled_reader_stays_connected_while_nobody_lacks_memory() {
    let (_node, server) = with_backlog().await;
    let mut client = server.client().await;
    client.send(12, &greedy_fetch()).await;
    sleep(Duration::from_secs(20)).await;
    client.receive_as::<FetchRequest>(12).await;
}

#[scenario]
async fn connection_over_the_limit_of_its_address_is_closed() {
    let node = TestNode::start_with(&|settings, _| settings.limits.connections_per_address_max = 1);
    let (server, mut first) = TestServer::with_client(node).await;
    first.call(0, ApiVersionsRequest::default()).await;
    assert!(timeout(Duration::from_secs(1), server.client().await.is_closed()).await.unwrap());
    drop(first);
    eventually("the connection is closed", || server.metrics.connections() == 0).await;
    server.client().await.call(0, ApiVersionsRequest::default()).await;
}
