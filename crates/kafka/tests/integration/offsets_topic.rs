//! `__consumer_offsets` as a lag monitor sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::{ConfigChange, ConfigEdit, NewPartitions};
use duolog_simulator::scenario;
use duolog_types::limits::OFFSETS_TOPIC;
use duolog_types::{AclOperation, AclResourceType, BrokerGroupId, Principal};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteGroupsRequest, FetchRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::records::RecordBatchDecoder;
use tokio::time::sleep;

use crate::support::groups::{SUBSCRIPTION, simple_commit, stable_group};
use crate::support::names::{group, name};
use crate::support::transactions::Producer;
use crate::support::{Client, TestNode, TestServer, batch, topic_ref};

/// The interval of the feed, and time for its append.
const ROUND: Duration = Duration::from_millis(1_100);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Group "g", topic "t", partition 0.
const KEY: &[u8] = b"\0\x01\0\x01g\0\x01t\0\0\0\0";
const GROUP_KEY: &[u8] = b"\0\x02\0\x01g";

async fn describe(client: &mut Client) -> MetadataResponseTopic {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name(OFFSETS_TOPIC)))];
    let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
    client.call(12, request).await.topics.remove(0)
}

async fn is_listed(client: &mut Client) -> bool {
    let topics = client.call(12, MetadataRequest::default().with_topics(None)).await.topics;
    topics.iter().any(|topic| topic.name == Some(name(OFFSETS_TOPIC)))
}

async fn fetch(client: &mut Client) -> Vec<PartitionData> {
    let partition = |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name(OFFSETS_TOPIC)).with_partitions((0..64).map(partition).collect());
    client.call(12, FetchRequest::default().with_topics(vec![topic])).await.responses.remove(0).partitions
}

/// All values of each key, after the next round.
async fn read(client: &mut Client) -> BTreeMap<Bytes, Vec<Option<Bytes>>> {
    sleep(ROUND).await;
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for partition in fetch(client).await {
        assert_eq!(partition.error_code, 0);
        let batches = RecordBatchDecoder::decode_all(&mut partition.records.unwrap_or_default()).unwrap();
        let records: Vec<_> = batches.into_iter().flat_map(|batch| batch.records).collect();
        // KMinion waits for the last offset.
        assert_eq!(records.last().map_or(0, |last| last.offset + 1), partition.high_watermark);
        for record in records {
            values.entry(record.key.unwrap()).or_default().push(record.value);
        }
    }
    values
}

/// The offsets of [`KEY`].
async fn offsets(client: &mut Client) -> Vec<Option<i64>> {
    let values = read(client).await.remove(KEY).unwrap_or_default();
    values.into_iter().map(|value| value.map(|value| i64::from_be_bytes(value[2..10].try_into().unwrap()))).collect()
}

async fn commit(client: &mut Client, id: &str, offset: i64) {
    let mut request = simple_commit(id, &["t"]);
    request.topics[0].partitions[0].committed_offset = offset;
    assert_eq!(client.call(9, request).await.topics[0].partitions[0].error_code, 0);
}

async fn delete_group(client: &mut Client, id: &str) {
    let response = client.call(2, DeleteGroupsRequest::default().with_groups_names(vec![group(id)])).await;
    assert_eq!(response.results[0].error_code, 0);
}

/// Creates the topic "t", and starts the feed.
async fn monitored(node: TestNode) -> (TestServer, Client) {
    let (server, mut client) = TestServer::with_client(node.with_topic("t", 1)).await;
    assert_eq!(describe(&mut client).await.error_code, 0);
    fetch(&mut client).await;
    sleep(ROUND).await;
    (server, client)
}

fn set_config(node: &TestNode, key: &str, value: &str) -> Result<(), BrokerError> {
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set(key.to_owned(), value.to_owned())]);
    node.run(node.controller().alter_topic_config(OFFSETS_TOPIC.to_owned(), edit, false))
}

#[scenario]
async fn nothing_is_written_before_the_first_fetch_or_after_a_deletion() {
    let (server, mut client) = TestServer::with_client(TestNode::start().with_topic("t", 1)).await;
    let node = &server.node;
    assert!(!is_listed(&mut client).await);
    commit(&mut client, "g", 1).await;
    assert!(node.metadata().topic(&topic_ref(OFFSETS_TOPIC)).is_err());
    assert!(is_listed(&mut client).await);
    for offset in [2, 3] {
        let topic = describe(&mut client).await;
        assert_eq!((topic.is_internal, topic.partitions.len()), (true, 64));
        commit(&mut client, "g", offset).await;
        sleep(3 * ROUND).await;
        assert!((0..64).all(|partition| node.log_end(OFFSETS_TOPIC, partition) == 0));
        fetch(&mut client).await;
        assert_eq!(offsets(&mut client).await, [Some(offset)]);
        node.run(node.controller().delete_topics(vec![topic_ref(OFFSETS_TOPIC)], TIMEOUT)).remove(0).unwrap();
    }
    server.stop().await;
}

#[scenario]
async fn commits_are_merged_and_deletions_get_tombstones() {
    let (server, mut client) = monitored(TestNode::start_with(&|_, options| options.broker_groups = 3)).await;
    commit(&mut client, "g", 1).await;
    commit(&mut client, "g", 2).await;
    assert_eq!(offsets(&mut client).await, [Some(2)]);
    // Burrow takes a consumer for stopped unless it sees the repetition.
    commit(&mut client, "g", 2).await;
    sleep(ROUND).await;
    delete_group(&mut client, "g").await;
    assert_eq!(read(&mut client).await[GROUP_KEY], [None]);
    commit(&mut client, "g", 3).await;
    sleep(ROUND).await;
    server.node.run(server.node.controller().delete_topics(vec![topic_ref("t")], TIMEOUT)).remove(0).unwrap();
    assert_eq!(offsets(&mut client).await, [Some(2), Some(2), None, Some(3), None]);
    server.stop().await;
}

#[scenario]
async fn classic_group_shows_its_members() {
    let (server, mut client) = monitored(TestNode::start()).await;
    stable_group(&mut client, "g").await;
    let value = read(&mut client).await[GROUP_KEY].last().cloned().flatten().unwrap();
    assert!(value.starts_with(b"\0\x03\0\x08consumer\0\0\0\x01\0\x05range"), "{value:?}");
    let numbers = [900_000, 600_000, SUBSCRIPTION.len() as u32].map(u32::to_be_bytes).concat();
    assert!(value.ends_with(&[&numbers, SUBSCRIPTION, b"\0\0\0\x04mine"].concat()), "{value:?}");
    server.stop().await;
}

#[scenario]
async fn transaction_shows_its_offset_only_after_a_commit() {
    let (server, mut client) = monitored(TestNode::start()).await;
    for is_commit in [false, true] {
        let producer = Producer::new(&mut client, "p").await;
        assert_eq!(client.call(5, producer.commit_offset()).await.topics[0].partitions[0].error_code, 0);
        assert!(read(&mut client).await.is_empty());
        assert_eq!(client.call(5, producer.end(is_commit)).await.error_code, 0);
        assert_eq!(read(&mut client).await.len(), usize::from(is_commit));
    }
    server.stop().await;
}

#[scenario]
async fn new_leader_appends_only_the_differences_and_needs_no_fetch() {
    let [killed, second, third] = TestNode::cluster(&|_, _| {});
    let (server, mut client) = monitored(killed).await;
    for id in ["deleted", "g", "same"] {
        commit(&mut client, id, 1).await;
    }
    sleep(ROUND).await;
    delete_group(&mut client, "deleted").await;
    commit(&mut client, "g", 2).await;
    commit(&mut client, "new", 1).await;
    let count = |node: &TestNode| (0..64).map(|partition| node.log_end(OFFSETS_TOPIC, partition)).sum::<i64>();
    assert_eq!(count(&server.node), 3);
    drop(client);
    server.stop().await;
    sleep(10 * ROUND).await;
    let mut nodes = [second, third];
    nodes.sort_by_key(|node| node.probe_term(BrokerGroupId(1)).is_none());
    let [leader, _follower] = nodes;
    assert_eq!(count(&leader), 7, "two commits and two tombstones are new");
    let (server, mut client) = TestServer::with_client(leader).await;
    assert_eq!(offsets(&mut client).await, [Some(1), Some(2)]);
    server.stop().await;
}

#[scenario]
async fn large_group_takes_several_batches_and_expires_from_the_log() {
    let node = TestNode::start_with(&|settings, _| {
        settings.offsets_retention = Duration::from_secs(5);
        (settings.offsets_retention_check_interval, settings.compaction_check_interval) = (ROUND, ROUND);
    });
    let (server, mut client) = monitored(node.with_topic("wide", 20)).await;
    let mut request = simple_commit(&"g".repeat(10_000), &["wide"]);
    let partition = request.topics[0].partitions.remove(0);
    request.topics[0].partitions.extend((0..20).map(|index| partition.clone().with_partition_index(index)));
    client.call(9, request).await;
    assert_eq!(read(&mut client).await.into_values().flatten().flatten().count(), 20);
    for key in ["segment.ms", "delete.retention.ms"] {
        set_config(&server.node, key, "2000").unwrap();
    }
    sleep(15 * ROUND).await;
    assert_eq!(read(&mut client).await.into_values().collect::<Vec<_>>(), [[None]]);
    server.stop().await;
}

#[scenario]
async fn only_the_broker_writes_and_the_layout_is_fixed() {
    let (server, mut client) = monitored(TestNode::start()).await;
    let node = &server.node;
    set_config(node, "duolog.permission", "read-write").unwrap();
    let partitions = vec![PartitionProduceData::default().with_records(Some(batch("forged")))];
    let topic = TopicProduceData::default().with_name(name(OFFSETS_TOPIC)).with_partition_data(partitions);
    let response = client.call(9, ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic])).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, ResponseError::InvalidTopicException.code());

    let partitions = node.metadata().topic(&topic_ref(OFFSETS_TOPIC)).unwrap().partitions;
    assert!(partitions.iter().all(|partition| partition.access.rocketmq.name() == "none"));
    assert_eq!(node.metadata().topic_names(), ["t"]);
    let more = NewPartitions { topic: OFFSETS_TOPIC.to_owned(), count: 65, assignments: Vec::new() };
    for result in [
        node.run(node.controller().create_partitions(vec![more], TIMEOUT, false)).remove(0),
        node.run(node.controller().delete_queues(OFFSETS_TOPIC, BrokerGroupId(1), TIMEOUT)),
    ] {
        assert!(matches!(result, Err(BrokerError::InvalidPartitions(_))), "{result:?}");
    }
    for policy in ["", "delete", "compact,delete"] {
        assert!(matches!(set_config(node, "cleanup.policy", policy), Err(BrokerError::InvalidConfig(_))), "{policy}");
    }
    server.stop().await;
}

#[scenario]
async fn creation_and_fetches_need_the_read_permission() {
    let node = TestNode::start_with(&|settings, _| settings.authorization_enabled = true);
    let (server, mut client) = TestServer::with_client(node).await;
    let grant = |operation| server.node.grant(Principal::ANONYMOUS, AclResourceType::Topic, OFFSETS_TOPIC, operation);
    let denied = ResponseError::TopicAuthorizationFailed.code();
    assert_eq!(describe(&mut client).await.error_code, denied);
    grant(AclOperation::Describe);
    assert_eq!(describe(&mut client).await.error_code, ResponseError::UnknownTopicOrPartition.code());
    grant(AclOperation::Read);
    assert_eq!((describe(&mut client).await.error_code, fetch(&mut client).await[0].error_code), (0, 0));
    server.node.revoke(OFFSETS_TOPIC);
    assert_eq!((is_listed(&mut client).await, fetch(&mut client).await[0].error_code), (false, denied));
    server.stop().await;
}
