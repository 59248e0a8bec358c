//! The APIs of share groups in every version, and their dead letters.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_simulator::{assert_elapsed, pass, scenario};
use duolog_types::TimestampMs;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, ListGroupsRequest, ShareFetchRequest, ShareFetchResponse};
use kafka_protocol::records::RecordBatchDecoder;

use crate::support::names::{name, text, uuid};
use crate::support::share::{self, acknowledge, acquired, configure, fetch};
use crate::support::transactions::Producer;
use crate::support::{Client, TestNode, TestServer, move_group, values};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
const INVALID_REQUEST: i16 = 42;
const LETTER_TOPIC: (&str, &str) = ("errors.deadletterqueue.topic.name", "letters");
const COPIES: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
const ACCEPTS_LETTERS: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

fn three_records() -> Bytes {
    let mut batch = BatchBuilder::new();
    for value in ["a", "b", "c"] {
        let headers = [RecordHeader::text("own", value)];
        batch.push_with_headers(TimestampMs(1), Some(b"k"), Some(value.as_bytes()), &headers).unwrap();
    }
    batch.build().unwrap().into_bytes()
}

/// A node whose topic "t" has one batch of three records.
async fn start(configs: &[(&str, &str)]) -> (Rc<TestNode>, TestServer, Client) {
    let node = TestNode::start();
    node.create_topic("t", 1, &[("retention.ms", "-1")]);
    node.produce("t", 0, three_records());
    configure(&node, configs);
    let (server, client) = TestServer::with_client(node).await;
    (server.node.clone(), server, client)
}

async fn fetch_with(client: &mut Client, request: ShareFetchRequest, mode: i8, renews: bool) -> ShareFetchResponse {
    client.call(2, request.with_share_acquire_mode(mode).with_is_renew_ack(renews)).await
}

async fn start_and_lag(client: &mut Client) -> (i64, i64) {
    let group = client.call(1, share::describe_offsets(Some("t"))).await.groups.remove(0);
    let partition = &group.topics[0].partitions[0];
    assert_eq!((group.error_code, partition.error_code), (0, 0));
    assert_eq!((&group.error_message, &partition.error_message), (&None, &None));
    (partition.start_offset, partition.lag)
}

#[scenario]
async fn session_acknowledges_and_acquires_until_its_connection_closes() {
    for version in 1..=2 {
        let (node, server, mut client) = start(&[]).await;
        let opened = client.call(version, fetch(&node, 0, &[])).await;
        assert_eq!((acquired(&opened), opened.acquisition_lock_timeout_ms), (vec![(0, 2, 1)], 600_000));
        assert_eq!(values(&opened.responses[0].partitions[0].records), ["a", "b", "c"]);
        assert_eq!(acquired(&client.call(version, fetch(&node, 1, &[RELEASE, ACCEPT, REJECT])).await), [(0, 0, 2)]);
        let again = client.call(1, acknowledge(&node, 2, &[ACCEPT, ACCEPT])).await;
        assert_eq!(again.responses[0].partitions[0].error_code, 121);
        assert_eq!(start_and_lag(&mut client).await, (0, 1));
        drop(client);
        let other = fetch(&node, 0, &[]).with_member_id(Some(text("other"))).with_max_wait_ms(60_000);
        assert_eq!(acquired(&server.client().await.call(version, other).await), [(0, 0, 3)]);
        server.stop().await;
    }
}

#[scenario]
async fn fetch_waits_for_min_bytes_without_holding_records() {
    const SECOND: Duration = Duration::from_secs(1);
    let (node, server, mut client) = start(&[]).await;
    let three_batches = 3 * three_records().len() as i32;
    let request = |epoch| fetch(&node, epoch, &[]).with_min_bytes(three_batches).with_max_wait_ms(10_000);
    let produce_later = || {
        pass(SECOND);
        node.produce("t", 0, three_records());
        Instant::now()
    };
    client.send(1, &request(0)).await;
    produce_later();
    let produced_at = produce_later();
    assert_eq!(acquired(&client.receive_as::<ShareFetchRequest>(1).await.1), [(0, 8, 1)]);
    assert_elapsed(produced_at, Duration::ZERO);

    // The waiting member does not delay one that takes any record.
    let (mut other, sent_at) = (server.client().await, Instant::now());
    client.send(1, &request(1)).await;
    pass(SECOND);
    other.send(1, &request(0).with_member_id(Some(text("other"))).with_min_bytes(1)).await;
    let produced_at = produce_later();
    assert_eq!(acquired(&other.receive_as::<ShareFetchRequest>(1).await.1), [(9, 11, 1)]);
    assert_elapsed(produced_at, Duration::ZERO);
    produce_later();
    assert_eq!(acquired(&client.receive_as::<ShareFetchRequest>(1).await.1), [(12, 14, 1)]);
    assert_elapsed(sent_at, 10 * SECOND);

    // A full response does not wait.
    let produced_at = produce_later();
    assert_eq!(acquired(&client.call(1, request(2).with_max_records(3)).await), [(15, 17, 1)]);
    assert_elapsed(produced_at, Duration::ZERO);
    server.stop().await;
}

#[scenario]
async fn version_2_limits_records_and_renews_locks() {
    let (node, server, mut client) = start(&[]).await;
    assert_eq!(fetch_with(&mut client, fetch(&node, 0, &[]), 2, false).await.error_code, INVALID_REQUEST);
    assert_eq!(
        acquired(&fetch_with(&mut client, fetch(&node, 0, &[]).with_max_records(2), 1, false).await),
        [(0, 1, 1)]
    );
    assert_eq!(fetch_with(&mut client, fetch(&node, 1, &[RENEW]), 0, true).await.error_code, INVALID_REQUEST);
    for (epoch, renews, code) in [(1, true, 0), (3, false, INVALID_REQUEST)] {
        let request = fetch(&node, epoch, &[RENEW]).with_max_records(0).with_max_bytes(0);
        let response = fetch_with(&mut client, request, 0, renews).await;
        assert_eq!((response.responses[0].partitions[0].acknowledge_error_code, acquired(&response)), (code, vec![]));

        let response = client.call(2, acknowledge(&node, epoch + 1, &[RENEW]).with_is_renew_ack(renews)).await;
        assert_eq!(response.acquisition_lock_timeout_ms, 600_000);
        assert_eq!(response.responses[0].partitions[0].error_code, code);
    }
    server.stop().await;
}

#[scenario]
async fn invalid_requests_change_no_delivery() {
    let (node, server, mut client) = start(&[]).await;
    for (request, code) in [
        (fetch(&node, 0, &[]).with_group_id(None), INVALID_REQUEST),
        (fetch(&node, 0, &[]).with_member_id(None), INVALID_REQUEST),
        (fetch(&node, 0, &[]).with_member_id(Some(text(&"m".repeat(37)))), INVALID_REQUEST),
        (fetch(&node, 0, &[ACCEPT]), INVALID_REQUEST),
        (fetch(&node, 1, &[]), 122),
        (fetch(&node, 0, &[]), 0),
        (fetch(&node, 2, &[]), 123),
    ] {
        assert_eq!(client.call(2, request.clone()).await.error_code, code, "{request:?}");
    }
    let ranges =
        [(0, i64::MAX, vec![1]), (i64::MIN, i64::MAX, vec![1, 1]), (2, 0, vec![1]), (0, 2, vec![]), (0, 2, vec![-1])];
    for (epoch, range) in (1..).zip(ranges) {
        let mut request = acknowledge(&node, epoch, &[]);
        let batch = &mut request.topics[0].partitions[0].acknowledgement_batches[0];
        (batch.first_offset, batch.last_offset, batch.acknowledge_types) = range;
        assert_eq!(
            client.call(1, request).await.responses[0].partitions[0].error_code,
            INVALID_REQUEST,
            "epoch {epoch}"
        );
    }
    assert_eq!(start_and_lag(&mut client).await, (0, 3));
    server.stop().await;
}

#[scenario]
async fn offsets_change_only_while_the_group_is_empty() {
    let (node, server, mut client) = start(&[]).await;
    let assigned = client.call(1, share::join()).await.assignment.unwrap().topic_partitions;
    assert_eq!((assigned[0].topic_id, &assigned[0].partitions[..]), (uuid(&node, "t"), &[0][..]));
    let described = client.call(1, share::describe()).await.groups.remove(0);
    assert_eq!((described.group_state.as_str(), described.assignor_name.as_str()), ("Stable", "simple"));
    assert_eq!(described.members[0].assignment.topic_partitions[0].topic_name, name("t"));
    let listed = client.call(5, ListGroupsRequest::default().with_types_filter(vec![text("Share")])).await;
    assert_eq!(listed.groups[0].protocol_type.as_str(), "share");
    assert_eq!(client.call(0, share::alter_offsets(&["t"], 2)).await.error_code, 68);
    assert_eq!(client.call(0, share::delete_offsets()).await.error_code, 68);

    client.call(1, share::join().with_member_epoch(-1)).await;
    let altered = client.call(0, share::alter_offsets(&["missing", "t"], 2)).await.responses;
    assert_eq!((altered[0].partitions[0].error_code, altered[1].partitions[0].error_code), (3, 0));
    assert_eq!(start_and_lag(&mut client).await, (2, 1));
    for (topic, start) in [(None, 2), (Some("missing"), -1)] {
        let described = client.call(0, share::describe_offsets(topic)).await;
        assert_eq!(described.groups[0].topics[0].partitions[0].start_offset, start);
    }
    assert_eq!(client.call(0, share::delete_offsets()).await.responses[0].topic_id, uuid(&node, "t"));
    assert_eq!(start_and_lag(&mut client).await, (-1, -1));
    server.stop().await;
}

fn long_poll(topic: &str, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    FetchRequest::default().with_min_bytes(1).with_max_wait_ms(60_000).with_topics(vec![topic])
}

/// Waits for a dead letter, and returns its key, its value and the values of its headers.
async fn letter(server: &TestServer, offset: i64) -> String {
    let response = server.client().await.call(12, long_poll("letters", offset)).await;
    let batches =
        RecordBatchDecoder::decode_all(&mut response.responses[0].partitions[0].records.clone().unwrap()).unwrap();
    let record = batches.into_iter().flat_map(|batch| batch.records).find(|record| record.offset == offset).unwrap();
    let fields = [record.key, record.value].into_iter().chain(record.headers.into_values());
    let fields = fields.map(|field| String::from_utf8(field.unwrap_or(Bytes::from("-")).to_vec()).unwrap());
    fields.collect::<Vec<_>>().join(" ")
}

#[scenario]
async fn dead_letters_wait_for_their_topic_and_cover_aborted_records() {
    let limit = ("share.delivery.count.limit", "2");
    let (node, server, mut client) = start(&[LETTER_TOPIC, COPIES, limit]).await;
    let producer = Producer::new(&mut client, "aborting").await;
    client.call(12, producer.produce(&[0])).await;
    client.call(5, producer.end(false)).await;
    // The marker has offset 4.
    client.call(12, long_poll("t", 4)).await;
    assert_eq!(acquired(&client.call(2, fetch(&node, 0, &[])).await), [(0, 4, 1)]);
    assert_eq!(
        acquired(&client.call(2, fetch(&node, 1, &[RELEASE, REJECT, ACCEPT, REJECT, REJECT])).await),
        [(0, 0, 2)]
    );
    node.create_topic("letters", 1, &[ACCEPTS_LETTERS]);
    assert_eq!(letter(&server, 0).await, "k b b t 0 1 share 1 Offset rejected by client.");
    assert!(letter(&server, 1).await.ends_with(" t 0 3 share 1 Offset rejected by client."));

    configure(&node, &[LETTER_TOPIC, limit]);
    assert_eq!(acquired(&client.call(2, fetch(&node, 2, &[RELEASE])).await), []);
    assert_eq!(letter(&server, 2).await, "- - t 0 0 share 2 Offset delivery count exceeded the threshold.");
    server.stop().await;
}

#[scenario]
async fn other_node_names_the_leader_and_stores_its_dead_letters() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, options| options.broker_groups = 3);
    move_group(&nodes, 1, &[1, 2, 0]);
    move_group(&nodes, 2, &[2, 0, 1]);
    let [_controller, node, other] = nodes.map(Rc::new);
    node.create_topic_on("t", &[1], &[("retention.ms", "-1")]);
    other.create_topic_on("letters", &[2], &[ACCEPTS_LETTERS]);
    configure(&node, &[LETTER_TOPIC, COPIES]);
    node.produce("t", 0, three_records());
    let (other, mut client) = TestServer::with_client(other).await;
    let fetched = client.call(2, fetch(&node, 0, &[])).await;
    let partition = &fetched.responses[0].partitions[0];
    assert_eq!(
        (partition.error_code, partition.current_leader.leader_id, fetched.node_endpoints[0].port),
        (6, 1, 9192)
    );
    let acknowledged = client.call(1, acknowledge(&node, 1, &[ACCEPT])).await;
    let partition = &acknowledged.responses[0].partitions[0];
    assert_eq!(
        (partition.error_code, partition.current_leader.leader_id, acknowledged.node_endpoints.len()),
        (6, 1, 1)
    );

    let (server, mut client) = TestServer::with_client(node.clone()).await;
    client.call(2, fetch(&node, 0, &[])).await;
    client.call(1, acknowledge(&node, 1, &[REJECT])).await;
    assert_eq!(letter(&other, 0).await, "k a a t 0 0 share 1 Offset rejected by client.");
    server.stop().await;
    other.stop().await;
}
