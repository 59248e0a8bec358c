//! The transaction APIs in every version, and what `read_committed` consumers see. Numbers are Kafka's error codes.

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;

use crate::support::names::{group, name, text};
use crate::support::{Client, FakeBroker, TestServer};

/// Transactional ids for which the fake broker fails with an error that no coordinator of Kafka returns.
const TRANSIENT: [&str; 4] = ["leaderless", "deposed", "slow", "full"];

fn id(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

fn produce(topic: &str) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_records(Some(Bytes::from_static(b"r")));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic])
}

fn add_partitions(producer: &str, partitions: Vec<i32>) -> AddPartitionsToTxnRequest {
    let topic = AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(partitions);
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id(producer))
        .with_v3_and_below_topics(vec![topic])
}

/// Sends a request of a producer and returns its error code.
async fn code(client: &mut Client, api: ApiKey, version: i16, producer: &str) -> i16 {
    match api {
        ApiKey::InitProducerId => {
            let request = InitProducerIdRequest::default().with_transactional_id(Some(id(producer)));
            client.call(version, request).await.error_code
        }
        ApiKey::AddPartitionsToTxn => {
            let response = client.call(version, add_partitions(producer, vec![0])).await;
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        }
        ApiKey::AddOffsetsToTxn => {
            client.call(version, AddOffsetsToTxnRequest::default().with_transactional_id(id(producer))).await.error_code
        }
        ApiKey::EndTxn => {
            client.call(version, EndTxnRequest::default().with_transactional_id(id(producer))).await.error_code
        }
        ApiKey::Produce => {
            let response = client.call(version, produce("t").with_transactional_id(Some(id(producer)))).await;
            response.responses[0].partition_responses[0].error_code
        }
        ApiKey::TxnOffsetCommit => {
            let partitions = vec![TxnOffsetCommitRequestPartition::default()];
            let topic = TxnOffsetCommitRequestTopic::default().with_name(name("t")).with_partitions(partitions);
            let request = TxnOffsetCommitRequest::default().with_transactional_id(id(producer));
            client.call(version, request.with_topics(vec![topic])).await.topics[0].partitions[0].error_code
        }
        _ => panic!("{api:?} is not a producer's API"),
    }
}

#[tokio::test]
async fn error_codes_depend_on_api_and_version() {
    use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, Produce, TxnOffsetCommit};
    let (server, mut client) = TestServer::with_client(FakeBroker::new().with_topic("t", 1)).await;
    for (api, versions, producers, expected) in [
        (InitProducerId, 0..=5, &["good"][..], 0),
        (InitProducerId, 0..=3, &["fenced"], 47),
        (InitProducerId, 4..=5, &["fenced"], 90),
        (InitProducerId, 0..=5, &["concurrent"], 51),
        (InitProducerId, 0..=5, &TRANSIENT, 14),
        (AddPartitionsToTxn, 0..=3, &["good"], 0),
        (AddPartitionsToTxn, 0..=1, &["fenced"], 47),
        (AddPartitionsToTxn, 2..=3, &["fenced"], 90),
        (AddPartitionsToTxn, 0..=3, &["concurrent"], 51),
        (AddPartitionsToTxn, 0..=3, &TRANSIENT, 14),
        (AddOffsetsToTxn, 0..=4, &["good"], 0),
        (AddOffsetsToTxn, 0..=1, &["fenced"], 47),
        (AddOffsetsToTxn, 2..=4, &["fenced"], 90),
        (AddOffsetsToTxn, 0..=4, &TRANSIENT, 14),
        (EndTxn, 0..=5, &["good"], 0),
        (EndTxn, 0..=1, &["fenced"], 47),
        (EndTxn, 2..=5, &["fenced"], 90),
        (EndTxn, 0..=4, &["empty"], 48),
        (EndTxn, 5..=5, &["empty"], 0),
        (EndTxn, 0..=5, &TRANSIENT, 14),
        (Produce, 3..=12, &["good"], 0),
        (Produce, 3..=12, &["fenced"], 47),
        (Produce, 3..=10, &["not-added"], 48),
        (Produce, 11..=11, &["not-added"], 120),
        (Produce, 12..=12, &["not-added"], 0),
        (Produce, 3..=12, &["concurrent", "loading", "lost"], 19),
        (TxnOffsetCommit, 0..=5, &["good"], 0),
        (TxnOffsetCommit, 0..=5, &["fenced"], 47),
        (TxnOffsetCommit, 0..=3, &["not-added"], 48),
        (TxnOffsetCommit, 4..=4, &["not-added"], 120),
        (TxnOffsetCommit, 5..=5, &["not-added"], 0),
        (TxnOffsetCommit, 0..=1, &["concurrent", "loading", "slow"], 15),
        (TxnOffsetCommit, 2..=5, &["concurrent", "loading"], 14),
        (TxnOffsetCommit, 2..=5, &TRANSIENT, 14),
    ] {
        for version in versions {
            for producer in producers {
                assert_eq!(code(&mut client, api, version, producer).await, expected, "{api:?} {version}, {producer}");
            }
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn producer_learns_its_identity_and_each_partitions_result() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new().with_topic("t", 1)).await;
    let hello = ApiVersionsRequest::default().with_client_software_name(text("t"));
    let versions = client.call(3, hello.with_client_software_version(text("1"))).await;
    let feature = versions.finalized_features.iter().find(|f| f.name.as_str() == "transaction.version").unwrap();
    // Java ignores the features of epoch −1.
    assert_eq!((feature.max_version_level, versions.finalized_features_epoch), (2, 0));
    let init = InitProducerIdRequest::default().with_transactional_id(Some(id("good")));
    let first = client.call(5, init.clone()).await;
    assert_eq!((first.producer_id, first.producer_epoch), (ProducerId(5_000), 0));
    let bumped = client.call(5, init.with_producer_id(ProducerId(9)).with_producer_epoch(4)).await;
    assert_eq!((bumped.producer_id, bumped.producer_epoch), (ProducerId(9), 5));
    let added = client.call(3, add_partitions("good", vec![7, 0, 7])).await.results_by_topic_v3_and_below;
    let added = added[0].results_by_partition.iter().map(|p| (p.partition_index, p.partition_error_code));
    assert_eq!(added.collect::<Vec<_>>(), [(7, 3), (0, 0)]);
    let end = EndTxnRequest::default().with_transactional_id(id("empty")).with_producer_id(ProducerId(9));
    for (committed, expected) in [(false, (0, ProducerId(9), 1)), (true, (48, ProducerId(-1), -1))] {
        let ended = client.call(5, end.clone().with_committed(committed)).await;
        assert_eq!((ended.error_code, ended.producer_id, ended.producer_epoch), expected);
    }
    server.stop().await;
}

#[tokio::test]
async fn read_committed_stops_at_the_last_stable_offset() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new().with_topic("unstable", 1)).await;
    for _ in 0..2 {
        client.call(9, produce("unstable")).await;
    }
    for version in 4..=12 {
        for (level, expected) in [(0, None), (1, Some(vec![(ProducerId(5_000), 0)]))] {
            let topic = FetchTopic::default().with_topic(name("unstable"));
            let topics = vec![topic.with_partitions(vec![FetchPartition::default()])];
            let request = FetchRequest::default().with_isolation_level(level).with_topics(topics);
            let found = client.call(version, request).await.responses.remove(0).partitions.remove(0);
            let aborted =
                found.aborted_transactions.map(|all| all.iter().map(|t| (t.producer_id, t.first_offset)).collect());
            assert_eq!((found.last_stable_offset, aborted), (1, expected), "version {version}");
        }
    }
    // The fake broker finds offset 1 by time and as the greatest timestamp.
    for (timestamp, expected) in [(-1, [2, 1]), (-2, [0, 0]), (-3, [1, -1]), (55, [1, -1])] {
        for (level, expected) in (0..).zip(expected) {
            let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
            let topic = ListOffsetsTopic::default().with_name(name("unstable")).with_partitions(partitions);
            let request = ListOffsetsRequest::default().with_isolation_level(level).with_topics(vec![topic]);
            let offset = client.call(10, request).await.topics[0].partitions[0].offset;
            assert_eq!(offset, expected, "timestamp {timestamp}, isolation level {level}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn unstable_offset_is_an_error_only_on_request() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new()).await;
    for (topic, require_stable, expected) in [("unstable", true, 88), ("unstable", false, 0), ("t", true, 0)] {
        let request = OffsetFetchRequest::default().with_require_stable(require_stable);
        let wanted = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        let single = client.call(7, request.clone().with_group_id(group("g")).with_topics(Some(vec![wanted]))).await;
        assert_eq!((single.error_code, single.topics[0].partitions[0].error_code), (0, expected));
        let wanted = OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        let wanted = OffsetFetchRequestGroup::default().with_group_id(group("g")).with_topics(Some(vec![wanted]));
        let batched = client.call(9, request.with_groups(vec![wanted])).await;
        assert_eq!(batched.groups[0].topics[0].partitions[0].error_code, expected);
    }
    server.stop().await;
}

#[tokio::test]
async fn transactions_are_described() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new()).await;
    let ids = ["open", "unknown", "", "slow", "open"].map(id).to_vec();
    let states =
        client.call(0, DescribeTransactionsRequest::default().with_transactional_ids(ids)).await.transaction_states;
    assert_eq!(states.iter().map(|state| state.error_code).collect::<Vec<_>>(), [0, 105, 42, 14]);
    let open = &states[0];
    assert_eq!(
        (open.transaction_state.as_str(), open.transaction_start_time_ms, open.producer_epoch),
        ("Ongoing", 77, 2)
    );
    let topics: Vec<_> = open.topics.iter().map(|topic| (topic.topic.as_str(), topic.partitions.clone())).collect();
    assert_eq!(topics, [("a", vec![0, 2]), ("b", vec![1])]);
    server.stop().await;
}

#[tokio::test]
async fn transactions_are_listed_by_filter() {
    let (server, mut client) = TestServer::with_client(FakeBroker::new()).await;
    let all = ListTransactionsRequest::default;
    let by_pattern = |pattern: &str| all().with_transactional_id_pattern(Some(text(pattern)));
    for (request, code, expected) in [
        (all(), 0, &["open", "done"][..]),
        (all().with_state_filters(vec![text("CompleteCommit")]), 0, &["done"]),
        (all().with_producer_id_filters(vec![ProducerId(1)]), 0, &["open"]),
        (all().with_duration_filter(1), 0, &["open", "done"]),
        (all().with_duration_filter(i64::MAX), 0, &[]),
        (by_pattern(""), 0, &["open", "done"]),
        (by_pattern("o.*|don"), 0, &["open"]),
        (by_pattern("a)(b"), 128, &[]),
        (by_pattern(&"a".repeat(5_000)), 128, &[]),
    ] {
        let response = client.call(2, request.clone()).await;
        let ids: Vec<_> = response.transaction_states.iter().map(|state| state.transactional_id.as_str()).collect();
        assert_eq!((response.error_code, &ids[..]), (code, expected), "{request:?}");
    }
    let unknown = client.call(0, all().with_state_filters(vec![text("ongoing"), text("Dead")])).await;
    assert_eq!((unknown.unknown_state_filters, unknown.transaction_states.len()), (vec![text("ongoing")], 0));
    server.stop().await;
}

#[tokio::test]
async fn operator_can_abort_but_not_commit() {
    let (server, mut client) =
        TestServer::with_client(FakeBroker::new().with_topic("t", 1).with_topic("leaderless", 1)).await;
    for (topic, is_commit, expected) in [("t", false, 0), ("t", true, 42), ("no", false, 3), ("leaderless", false, 6)] {
        let topics = vec![WritableTxnMarkerTopic::default().with_name(name(topic)).with_partition_indexes(vec![0])];
        let marker = WritableTxnMarker::default().with_transaction_result(is_commit).with_topics(topics);
        let response = client.call(1, WriteTxnMarkersRequest::default().with_markers(vec![marker])).await;
        assert_eq!(response.markers[0].topics[0].partitions[0].error_code, expected, "{topic}, {is_commit}");
    }
    server.stop().await;
}
