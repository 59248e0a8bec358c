//! The transaction APIs in every version, and what `read_committed` consumers see. Numbers are Kafka's error codes.

use duolog_simulator::scenario;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;

use crate::support::names::{group, name, text};
use crate::support::transactions::{Producer, id, init};
use crate::support::{Client, TestNode, TestServer, eventually, topic_ref};

/// Sends a request of a producer and returns its error code.
async fn code(client: &mut Client, api: ApiKey, version: i16, producer: &Producer) -> i16 {
    match api {
        ApiKey::InitProducerId if version < 3 => client.call(version, init(&producer.name)).await.error_code,
        ApiKey::InitProducerId => client.call(version, producer.bump()).await.error_code,
        ApiKey::AddPartitionsToTxn => {
            let response = client.call(version, producer.add_partitions(&["t"], &[0])).await;
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        }
        ApiKey::AddOffsetsToTxn => client.call(version, producer.add_offsets()).await.error_code,
        ApiKey::EndTxn => client.call(version, producer.end(false)).await.error_code,
        ApiKey::Produce => {
            client.call(version, producer.produce(&[1])).await.responses[0].partition_responses[0].error_code
        }
        ApiKey::TxnOffsetCommit => {
            client.call(version, producer.commit_offset()).await.topics[0].partitions[0].error_code
        }
        _ => panic!("{api:?} is not a producer's API"),
    }
}

#[derive(Debug, Clone, Copy)]
enum ProducerState {
    /// It has added nothing to a transaction.
    Empty,
    /// It has added its partition and its group.
    Ongoing,
    Fenced,
}

/// `protocol/error_codes.rs` tests the transient errors.
#[scenario]
async fn error_codes_depend_on_api_and_version() {
    use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId, Produce, TxnOffsetCommit};
    use ProducerState::{Empty, Fenced, Ongoing};
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    for (api, versions, state, expected) in [
        (InitProducerId, 0..=5, Empty, 0),
        (InitProducerId, 3..=3, Fenced, 47),
        (InitProducerId, 4..=5, Fenced, 90),
        (AddPartitionsToTxn, 0..=3, Empty, 0),
        (AddPartitionsToTxn, 0..=1, Fenced, 47),
        (AddPartitionsToTxn, 2..=3, Fenced, 90),
        (AddOffsetsToTxn, 0..=4, Empty, 0),
        (AddOffsetsToTxn, 0..=1, Fenced, 47),
        (AddOffsetsToTxn, 2..=4, Fenced, 90),
        (EndTxn, 0..=5, Ongoing, 0),
        (EndTxn, 0..=1, Fenced, 47),
        (EndTxn, 2..=5, Fenced, 90),
        (EndTxn, 0..=4, Empty, 48),
        (EndTxn, 5..=5, Empty, 0),
        (Produce, 3..=12, Ongoing, 0),
        (Produce, 3..=12, Fenced, 47),
        (Produce, 3..=10, Empty, 48),
        (Produce, 11..=11, Empty, 120),
        (Produce, 12..=12, Empty, 0),
        (TxnOffsetCommit, 0..=5, Ongoing, 0),
        (TxnOffsetCommit, 0..=5, Fenced, 47),
        (TxnOffsetCommit, 0..=3, Empty, 48),
        (TxnOffsetCommit, 4..=4, Empty, 120),
        (TxnOffsetCommit, 5..=5, Empty, 0),
    ] {
        for version in versions {
            let case = format!("{api:?} {version}, {state:?}");
            let producer = Producer::new(&mut client, &case).await;
            match state {
                Empty => {}
                Ongoing => {
                    client.call(3, producer.add_partitions(&["t"], &[0])).await;
                    client.call(3, producer.add_offsets()).await;
                }
                Fenced => drop(Producer::new(&mut client, &case).await),
            }
            assert_eq!(code(&mut client, api, version, &producer).await, expected, "{case}");
        }
    }
    server.stop().await;
}

#[scenario]
async fn producer_learns_its_identity_and_each_partitions_result() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    let hello = ApiVersionsRequest::default().with_client_software_name(text("t"));
    let versions = client.call(3, hello.with_client_software_version(text("1"))).await;
    let feature = versions.finalized_features.iter().find(|f| f.name.as_str() == "transaction.version").unwrap();
    // Java ignores the features of epoch −1.
    assert_eq!((feature.max_version_level, versions.finalized_features_epoch), (2, 0));
    let mut producer = Producer::new(&mut client, "x").await;
    let bumped = client.call(5, producer.bump()).await;
    assert_eq!((producer.epoch, bumped.producer_id, bumped.producer_epoch), (0, producer.id, 1));
    producer.epoch = 1;
    let added = client.call(3, producer.add_partitions(&["t"], &[7, 0, 7])).await.results_by_topic_v3_and_below;
    let added = added[0].results_by_partition.iter().map(|p| (p.partition_index, p.partition_error_code));
    assert_eq!(added.collect::<Vec<_>>(), [(7, 3), (0, 55)]);
    for (committed, expected) in [(true, (48, ProducerId(-1), -1)), (false, (0, producer.id, 2))] {
        let ended = client.call(5, producer.end(committed)).await;
        assert_eq!((ended.error_code, ended.producer_id, ended.producer_epoch), expected);
    }
    server.stop().await;
}

#[scenario]
async fn read_committed_stops_at_the_last_stable_offset() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    // Offset 0 is aborted, 1 is its marker, and 2 is in an open transaction and has the greatest timestamp.
    let (aborting, open) = (Producer::new(&mut client, "aborting").await, Producer::new(&mut client, "open").await);
    client.call(12, aborting.produce(&[1])).await;
    client.call(5, aborting.end(false)).await;
    aborting.wait_for(&server.node, "CompleteAbort").await;
    let latest = now_ms() + 60_000;
    client.call(12, open.produce(&[latest])).await;
    for version in 4..=12 {
        for (level, expected) in [(0, None), (1, Some(vec![(aborting.id, 0)]))] {
            let topic = FetchTopic::default().with_topic(name("t"));
            let topics = vec![topic.with_partitions(vec![FetchPartition::default()])];
            let request = FetchRequest::default().with_isolation_level(level).with_topics(topics);
            let found = client.call(version, request).await.responses.remove(0).partitions.remove(0);
            let aborted =
                found.aborted_transactions.map(|all| all.iter().map(|t| (t.producer_id, t.first_offset)).collect());
            assert_eq!((found.last_stable_offset, aborted), (2, expected), "version {version}");
        }
    }
    for (timestamp, expected) in [(-1, [3, 2]), (-2, [0, 0]), (-3, [2, -1]), (latest, [2, -1])] {
        for (level, expected) in (0..).zip(expected) {
            let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
            let topic = ListOffsetsTopic::default().with_name(name("t")).with_partitions(partitions);
            let request = ListOffsetsRequest::default().with_isolation_level(level).with_topics(vec![topic]);
            let offset = client.call(10, request).await.topics[0].partitions[0].offset;
            assert_eq!(offset, expected, "timestamp {timestamp}, isolation level {level}");
        }
    }
    server.stop().await;
}

#[scenario]
async fn unstable_offset_is_an_error_only_on_request() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1).with_topic("u", 1)).await;
    let producer = Producer::new(&mut client, "open").await;
    client.call(5, producer.commit_offset()).await;
    for (topic, require_stable, expected) in [("t", true, 88), ("t", false, 0), ("u", true, 0)] {
        let request = OffsetFetchRequest::default().with_require_stable(require_stable);
        let entry = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        let single = client.call(7, request.clone().with_group_id(group("g")).with_topics(Some(vec![entry]))).await;
        assert_eq!((single.error_code, single.topics[0].partitions[0].error_code), (0, expected));
        let entry = OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(vec![0]);
        let entry = OffsetFetchRequestGroup::default().with_group_id(group("g")).with_topics(Some(vec![entry]));
        let batched = client.call(9, request.with_groups(vec![entry])).await;
        assert_eq!(batched.groups[0].topics[0].partitions[0].error_code, expected);
    }
    server.stop().await;
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// A server with the committed transaction "done", and the producer of the ongoing transaction "open".
async fn with_transactions() -> (TestServer, Client, Producer) {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 3).with_topic("u", 2)).await;
    Producer::new(&mut client, "open").await;
    let (open, done) = (Producer::new(&mut client, "open").await, Producer::new(&mut client, "done").await);
    client.call(3, open.add_partitions(&["t"], &[0, 2])).await;
    client.call(3, open.add_partitions(&["u"], &[1])).await;
    client.call(3, done.add_offsets()).await;
    client.call(3, done.end(true)).await;
    done.wait_for(&server.node, "CompleteCommit").await;
    (server, client, open)
}

#[scenario]
async fn transactions_are_described() {
    let before = now_ms();
    let (server, mut client, _) = with_transactions().await;
    let ids = ["open", "unknown", "", "open"].map(id).to_vec();
    let states =
        client.call(0, DescribeTransactionsRequest::default().with_transactional_ids(ids)).await.transaction_states;
    assert_eq!(states.iter().map(|state| state.error_code).collect::<Vec<_>>(), [0, 105, 42]);
    let open = &states[0];
    assert_eq!((open.transaction_state.as_str(), open.producer_epoch), ("Ongoing", 1));
    assert!((before..=now_ms()).contains(&open.transaction_start_time_ms));
    let topics: Vec<_> = open.topics.iter().map(|topic| (topic.topic.as_str(), topic.partitions.clone())).collect();
    assert_eq!(topics, [("t", vec![0, 2]), ("u", vec![1])]);
    server.stop().await;
}

#[scenario]
async fn transactions_are_listed_by_filter() {
    let (server, mut client, open) = with_transactions().await;
    let started = now_ms();
    eventually("both are older than 1 ms", || now_ms() > started + 1).await;
    let all = ListTransactionsRequest::default;
    let by_pattern = |pattern: &str| all().with_transactional_id_pattern(Some(text(pattern)));
    for (request, code, expected) in [
        (all(), 0, &["done", "open"][..]),
        (all().with_state_filters(vec![text("CompleteCommit")]), 0, &["done"]),
        (all().with_producer_id_filters(vec![open.id]), 0, &["open"]),
        (all().with_duration_filter(1), 0, &["done", "open"]),
        (all().with_duration_filter(i64::MAX), 0, &[]),
        (by_pattern(""), 0, &["done", "open"]),
        (by_pattern("o.*|don"), 0, &["open"]),
        (by_pattern("a)(b"), 128, &[]),
        (by_pattern(&"a".repeat(20_000)), 128, &[]),
        (by_pattern(r"\Qo\E[\w-.]+"), 0, &["open"]),
    ] {
        let response = client.call(2, request.clone()).await;
        let ids: Vec<_> = response.transaction_states.iter().map(|state| state.transactional_id.as_str()).collect();
        assert_eq!((response.error_code, &ids[..]), (code, expected), "{request:?}");
    }
    let unknown = client.call(0, all().with_state_filters(vec![text("ongoing"), text("Dead")])).await;
    assert_eq!((unknown.unknown_state_filters, unknown.transaction_states.len()), (vec![text("ongoing")], 0));
    server.stop().await;
}

/// Writes a marker to partition 0, and returns the error code.
pub async fn write_marker(client: &mut Client, producer: &Producer, topic: &str, is_commit: bool) -> i16 {
    let topics = vec![WritableTxnMarkerTopic::default().with_name(name(topic)).with_partition_indexes(vec![0])];
    let marker = WritableTxnMarker::default().with_producer_id(producer.id).with_producer_epoch(producer.epoch);
    let marker = marker.with_transaction_result(is_commit).with_topics(topics);
    let response = client.call(1, WriteTxnMarkersRequest::default().with_markers(vec![marker])).await;
    response.markers[0].topics[0].partitions[0].error_code
}

#[scenario]
async fn operator_can_abort_but_not_commit() {
    let (server, mut client, open) = with_transactions().await;
    client.call(12, open.produce(&[1])).await;
    let producers = || server.node.run(server.node.partitions().producers(topic_ref("t"), 0)).unwrap();
    assert_eq!(producers().len(), 1);
    for (topic, is_commit, expected) in [("t", true, 42), ("no", false, 3), ("t", false, 0)] {
        assert_eq!(write_marker(&mut client, &open, topic, is_commit).await, expected, "{topic}, {is_commit}");
    }
    open.wait_for(&server.node, "CompleteAbort").await;
    server.stop().await;
}
