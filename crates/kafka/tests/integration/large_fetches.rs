//! Responses whose batches are read while they are written.

use std::rc::Rc;
use std::time::Duration;

use duolog_simulator::scenario;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiVersionsRequest, DeleteRecordsRequest, FetchRequest, FetchResponse};
use tokio::io::AsyncReadExt;
use tokio::time::sleep;

use crate::support::names::name;
use crate::support::{Client, TestNode, TestServer, batch, values};

const VALUE_BYTES: usize = 100_000;

/// Partitions 0 and 2 have six large batches, and partition 1 has six small ones. Each value repeats its number.
async fn start() -> (Rc<TestNode>, TestServer, Client) {
    let node = Rc::new(TestNode::start_with(&|_, options| options.log.tail_cache_bytes = 1));
    node.create_topic("t", 3, &[("retention.ms", "-1")]);
    for offset in 0..6_u8 {
        node.produce("t", 0, batch(vec![10 + offset; VALUE_BYTES]));
        node.produce("t", 2, batch(vec![30 + offset; VALUE_BYTES]));
        node.produce("t", 1, batch([20 + offset]));
    }
    // Apply must not read the log later.
    sleep(Duration::from_secs(1)).await;
    let (server, client) = TestServer::with_client(node.clone()).await;
    (node, server, client)
}

/// Each partition has room for five large batches.
fn fetch(offsets: &[i64]) -> FetchRequest {
    let partitions = (0..).zip(offsets).map(|(index, offset)| {
        FetchPartition::default().with_partition(index).with_fetch_offset(*offset).with_partition_max_bytes(550_000)
    });
    let topic = FetchTopic::default().with_topic(name("t")).with_partitions(partitions.collect());
    FetchRequest::default().with_max_bytes(50 << 20).with_topics(vec![topic])
}

fn numbers(response: &FetchResponse) -> Vec<u8> {
    response.responses[0].partitions.iter().flat_map(|data| values(&data.records)).map(|value| value[0]).collect()
}

#[scenario]
async fn pieces_and_later_responses_keep_their_order() {
    let (_node, _server, mut client) = start().await;
    for (version, isolation) in [(4, 0), (12, 1)] {
        client.send(version, &fetch(&[0, 5, 3]).with_isolation_level(isolation)).await;
        let later = client.send(0, &ApiVersionsRequest::default()).await;
        let (_, response) = client.receive_as::<FetchRequest>(version).await;
        assert_eq!(numbers(&response), [10, 11, 12, 13, 14, 25, 33, 34, 35]);
        assert_eq!(client.receive_as::<ApiVersionsRequest>(0).await.0, later);
    }
}

#[scenario]
async fn session_returns_large_batches_although_no_offset_has_changed() {
    let (_node, _server, mut client) = start().await;
    let id = client.call(12, fetch(&[0]).with_session_epoch(0)).await.session_id;
    assert_eq!(numbers(&client.call(12, fetch(&[3]).with_session_id(id).with_session_epoch(1)).await), [13, 14, 15]);
}

#[scenario]
async fn corrupt_piece_closes_the_connection_and_the_retry_gets_the_error() {
    let (node, server, mut client) = start().await;
    node.disk.corrupt_reads_of(&[13; 64]);
    client.send(12, &fetch(&[0])).await;
    let mut received = Vec::new();
    client.stream.read_to_end(&mut received).await.unwrap();
    assert_eq!(received.len() / VALUE_BYTES, 2, "only the first piece is sent");

    let mut client = server.client().await;
    assert_eq!(numbers(&client.call(12, fetch(&[0])).await), [10, 11, 12]);
    let rejected = client.call(12, fetch(&[3])).await;
    assert_eq!(rejected.responses[0].partitions[0].error_code, ResponseError::KafkaStorageError.code());
}

#[scenario]
async fn deletion_under_slow_readers_is_no_read_failure() {
    let node = Rc::new(TestNode::start_with(&|_, options| {
        (options.log.tail_cache_bytes, options.log.segment_size_bytes) = (1, 1 << 20);
        (options.log.allocation_step_bytes, options.cleaner.interval_ms) = (1 << 20, 100);
    }));
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    (0..80).for_each(|_| node.produce("t", 0, batch(vec![7; VALUE_BYTES])));
    sleep(Duration::from_secs(1)).await;
    let server = TestServer::start(node.clone()).await;
    let mut request = fetch(&[0]);
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    let mut readers = Vec::new();
    for _ in 0..2 {
        let mut client = server.client().await;
        client.send(12, &request).await;
        readers.push((client.stream.read_u32().await.unwrap() as usize, client));
    }
    let (mut admin, partition) = (server.client().await, DeleteRecordsPartition::default().with_offset(-1));
    let topic = DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    admin.call(2, DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(5_000)).await;
    for (announced_bytes, mut client) in readers {
        sleep(Duration::from_secs(10)).await;
        let mut received = Vec::new();
        client.stream.read_to_end(&mut received).await.unwrap();
        assert!(received.len() < announced_bytes, "the files were deleted first");
    }
    assert!(node.operations().render_metrics().contains("\nduolog_partitions_unreadable 0\n"));
    assert!(server.metrics.render().contains("_connections_broken_total 0\n"), "{}", server.metrics.render());
}
