//! Client quotas: their admin APIs, and the throttling of requests.

use std::rc::Rc;

use duolog_simulator::scenario;
use duolog_types::{QuotaEntity, QuotaKind};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClientQuotasRequest, FetchRequest, ProduceRequest,
};
use tokio::time::{Duration, Instant};

use crate::support::names::{name, text};
use crate::support::{Client, TestNode, TestServer, batch, share};

async fn alter(client: &mut Client, parts: &[(&str, Option<&str>)], key: &str, value: f64) -> i16 {
    let entity = parts.iter().map(|&(entity_type, name)| {
        EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name.map(text))
    });
    let operation = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default().with_entity(entity.collect()).with_ops(vec![operation]);
    client.call(1, AlterClientQuotasRequest::default().with_entries(vec![entry])).await.entries[0].error_code
}

/// A broker on which the test client may transfer 1,000 bytes per second.
async fn limited(kind: QuotaKind) -> Rc<TestNode> {
    let broker = Rc::new(TestNode::start().with_topic("t", 2));
    let entity = QuotaEntity::from_parts([(QuotaEntity::CLIENT_ID, Some("test"))]).unwrap();
    broker.controller().alter_client_quotas(entity, vec![(kind, Some(1_000))], false).await.unwrap();
    broker
}

fn produce(acks: i16, partition: i32, bytes: usize) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch(vec![7; bytes])));
    let topic = TopicProduceData::default().with_name(name("t")).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_topic_data(vec![topic])
}

fn fetch(session_id: i32, epoch: i32, offsets: &[(i32, i64)]) -> FetchRequest {
    let partitions = offsets
        .iter()
        .map(|&(index, offset)| FetchPartition::default().with_partition(index).with_fetch_offset(offset));
    let topic = FetchTopic::default().with_topic(name("t")).with_partitions(partitions.collect());
    FetchRequest::default().with_session_id(session_id).with_session_epoch(epoch).with_topics(vec![topic])
}

#[scenario]
async fn quotas_are_validated_and_found_by_filters() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let (ann, any_client, key) = (("user", Some("ann")), ("client-id", None), "producer_byte_rate");
    let invalid = ResponseError::InvalidRequest.code();
    for (parts, key, value, expected) in [
        (vec![ann], key, 1.0, 0),
        (vec![ann, any_client], key, 2.0, 0),
        (vec![("user", None)], key, 3.0, 0),
        (vec![ann], key, 0.0, invalid),
        (vec![ann], key, 1.5, invalid),
        (vec![ann], key, f64::NAN, invalid),
        (vec![ann], "request_percentage", 0.0, invalid),
        (vec![ann], "controller_mutation_rate", f64::NAN, invalid),
        (vec![("ip", None)], "connection_creation_rate", 5.0, invalid),
        (vec![ann, ann], key, 1.0, invalid),
        (vec![], key, 1.0, invalid),
    ] {
        assert_eq!(alter(&mut client, &parts, key, value).await, expected, "{parts:?} {key}={value}");
    }
    for (entity_type, match_type, name, strict, expected) in [
        ("user", 0, Some("ann"), false, Some(vec![1.0, 2.0])),
        ("user", 0, Some("ann"), true, Some(vec![1.0])),
        ("user", 1, None, false, Some(vec![3.0])),
        ("user", 2, None, true, Some(vec![3.0, 1.0])),
        ("client-id", 2, None, false, Some(vec![2.0])),
        ("ip", 2, None, false, Some(vec![])),
        ("user", 0, None, false, None),
    ] {
        let mut component = ComponentData::default().with_entity_type(text(entity_type)).with_match_type(match_type);
        component._match = name.map(text);
        let request = DescribeClientQuotasRequest::default().with_components(vec![component]).with_strict(strict);
        let entries = client.call(1, request).await.entries;
        let rates = entries.map(|entries| entries.iter().map(|entry| entry.values[0].value).collect::<Vec<f64>>());
        assert_eq!(rates, expected, "{entity_type} {match_type} {name:?} {strict}");
    }
    server.stop().await;
}

#[scenario]
async fn produce_over_its_quota_is_stored_and_pauses_the_connection() {
    for (version, acks) in [(9, -1), (3, 1), (9, 0)] {
        let broker = limited(QuotaKind::Produce).await;
        let (server, mut client) = TestServer::with_client(broker.clone()).await;
        let started_at = Instant::now();
        // The request exceeds the burst by more than 100 ms of quota.
        client.send(version, &produce(acks, 0, 10_030)).await;
        client.send(3, &ApiVersionsRequest::default()).await;
        if acks != 0 {
            let (_, response) = client.receive_as::<ProduceRequest>(version).await;
            assert!((100..200).contains(&response.throttle_time_ms), "{response:?}");
        }
        client.receive_as::<ApiVersionsRequest>(3).await;
        assert!(started_at.elapsed() >= Duration::from_millis(100), "version {version}, acks {acks}");
        assert_eq!(broker.log_end("t", 0), 1);
        server.stop().await;
    }
}

#[scenario]
async fn throttled_fetch_is_empty_and_its_session_continues() {
    let broker = limited(QuotaKind::Consume).await;
    let (server, mut client) = TestServer::with_client(broker.clone()).await;
    // The response exceeds the burst by a minute of quota.
    client.call(9, produce(-1, 0, 70_000)).await;
    let first = client.call(12, fetch(0, 0, &[(0, 0)])).await;
    assert_eq!((first.throttle_time_ms, first.responses.len()), (0, 1));
    let session = first.session_id;
    // A throttled request pauses its connection, so each later request uses a new one.
    let throttled = client.call(12, fetch(session, 1, &[(0, 1), (1, 0)])).await;
    assert!(throttled.throttle_time_ms > 0);
    assert_eq!((throttled.error_code, throttled.session_id, throttled.responses.len()), (0, session, 0));
    let full = server.client().await.call(12, fetch(0, 0, &[(0, 0)])).await;
    assert_eq!((full.throttle_time_ms > 0, full.session_id, full.responses.len()), (true, 0, 0));
    broker.metadata().quota_limiter().configure(&Default::default());
    let next = server.client().await.call(12, fetch(session, 2, &[])).await;
    assert_eq!((next.error_code, next.throttle_time_ms), (0, 0));
    let returned: Vec<i32> = next.responses[0].partitions.iter().map(|partition| partition.partition_index).collect();
    assert_eq!(returned, [1], "the partition that the throttled request added");
    server.stop().await;
}

#[scenario]
async fn removing_a_quota_that_only_kafka_has_succeeds() {
    let (server, mut client) = TestServer::with_client(TestNode::start()).await;
    let remove = |key: &str| OpData::default().with_key(text(key)).with_remove(true);
    let set = OpData::default().with_key(text("producer_byte_rate")).with_value(5.0);
    let invalid = ResponseError::InvalidRequest.code();
    for (entity_type, operations, expected) in [
        ("user", vec![remove("request_percentage"), set.clone(), remove("controller_mutation_rate")], 0),
        ("client-id", vec![remove("request_percentage")], 0),
        ("ip", vec![remove("connection_creation_rate")], 0),
        ("ip", vec![remove("connection_creation_rate"), set], invalid),
        ("group", vec![remove("request_percentage")], invalid),
    ] {
        let entity = EntityData::default().with_entity_type(text(entity_type)).with_entity_name(None);
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(operations);
        let response = client.call(1, AlterClientQuotasRequest::default().with_entries(vec![entry.clone()])).await;
        assert_eq!(response.entries[0].error_code, expected, "{entry:?}");
    }
    let entries = client.call(1, DescribeClientQuotasRequest::default()).await.entries.unwrap();
    assert_eq!((entries.len(), entries[0].values[0].key.as_str()), (1, "producer_byte_rate"));
    server.stop().await;
}

#[scenario]
async fn share_fetch_over_the_quota_acknowledges_but_does_not_acquire() {
    let node = limited(QuotaKind::Consume).await;
    share::configure(&node, &[]);
    for _ in 0..2 {
        node.produce("t", 0, batch(vec![7; 200_000]));
    }
    let (server, mut client) = TestServer::with_client(node.clone()).await;
    assert_eq!(share::acquired(&client.call(2, share::fetch(&node, 0, &[])).await), [(0, 0, 1)]);
    let throttled = client.call(2, share::fetch(&node, 1, &[1]).with_max_wait_ms(60_000)).await;
    assert!(throttled.throttle_time_ms > 0 && share::acquired(&throttled).is_empty(), "{throttled:?}");
    let described = server.client().await.call(0, share::describe_offsets(Some("t"))).await;
    assert_eq!(described.groups[0].topics[0].partitions[0].start_offset, 1);
    server.stop().await;
}

#[scenario]
async fn request_time_over_its_quota_pauses_the_connection_for_a_second() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    // The fixed cost of one request exceeds the burst.
    assert_eq!(alter(&mut client, &[("client-id", Some("test"))], "request_percentage", 0.0001).await, 0);
    let started_at = Instant::now();
    let response = client.call(1, DescribeClientQuotasRequest::default()).await;
    assert_eq!((response.throttle_time_ms, response.entries.unwrap()[0].values[0].value), (1_000, 0.0001));
    assert_eq!(client.call(9, produce(-1, 0, 1)).await.throttle_time_ms, 1_000);
    assert!(started_at.elapsed() >= Duration::from_millis(999));
    server.stop().await;
}

#[scenario]
async fn mutations_over_their_quota_are_rejected_only_in_new_versions() {
    for (version, expected) in [(4, 0), (5, ResponseError::ThrottlingQuotaExceeded.code())] {
        let (server, mut client) = TestServer::with_client(TestNode::start()).await;
        assert_eq!(alter(&mut client, &[("client-id", Some("test"))], "controller_mutation_rate", 0.5).await, 0);
        let topic = CreatableTopic::default().with_name(name("t")).with_num_partitions(8).with_replication_factor(1);
        for validate_only in [true, false] {
            let request = CreateTopicsRequest::default().with_topics(vec![topic.clone()]);
            let response = client.call(7, request.with_validate_only(validate_only)).await;
            assert_eq!((response.topics[0].error_code, response.throttle_time_ms), (0, 0));
        }
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]).with_timeout_ms(10_000);
        let response = client.call(version, request).await;
        assert_eq!(response.responses[0].error_code, expected);
        assert!(response.throttle_time_ms > 1_000, "{response:?}");
        server.stop().await;
    }
}
