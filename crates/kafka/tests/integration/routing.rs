//! Requests that reach a node that is not their coordinator or leader. `apis.rs` has those of Produce and Fetch.

use std::sync::mpsc;

use duolog_simulator::{Executor, scenario};
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::FutureExt;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::*;

use crate::groups::fetch;
use crate::support::groups::{consumer_join, join, simple_commit, sync};
use crate::support::names::{group, name, text, uuid};
use crate::support::transactions::Producer;
use crate::support::{TestNode, TestServer, batch, three_nodes, topic_ref, values};

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;

#[scenario]
async fn follower_names_the_coordinator_and_rejects_its_requests() {
    let [node, _leader, _other] = three_nodes();
    node.create_topic("t", 1, &[]);
    let (server, mut client) = TestServer::with_client(node).await;
    for version in 0..=3 {
        let found = client.call(version, FindCoordinatorRequest::default().with_key(text("g"))).await;
        assert_eq!((found.error_code, found.node_id, found.port), (0, BrokerId(1), 9192));
        assert!(version == 0 || found.error_message.is_none());
    }
    // The errors for a key that is too long show that the key type selects the kind of coordinator.
    let keys = vec![text("g"), text(&"g".repeat(32_768))];
    for version in 4..=6 {
        for (key_type, too_long) in [(0, 24), (1, 42)] {
            let request = FindCoordinatorRequest::default().with_coordinator_keys(keys.clone());
            let found = client.call(version, request.with_key_type(key_type)).await.coordinators;
            assert_eq!((found[0].error_code, found[0].key.as_str(), found[0].node_id), (0, "g", BrokerId(1)));
            assert_eq!((&found[0].error_message, found[1].error_code), (&None, too_long));
        }
    }
    for version in 0..=9 {
        let rejected = client.call(version, join(version, "g", "m")).await;
        assert_eq!((rejected.error_code, rejected.generation_id), (NOT_COORDINATOR, -1));
        assert_eq!((rejected.member_id.as_str(), rejected.leader.as_str()), ("m", ""));
        assert_eq!(rejected.protocol_name.as_deref(), if version >= 7 { None } else { Some("") });

        // Each API gets the nearest version that it has.
        let g = || group("g");
        let left = client.call(version.min(5), LeaveGroupRequest::default().with_group_id(g())).await;
        let described = client.call(version.min(6), DescribeGroupsRequest::default().with_groups(vec![g()])).await;
        let deleted = client.call(version.min(2), DeleteGroupsRequest::default().with_groups_names(vec![g()])).await;
        let codes = [
            left.error_code,
            described.groups[0].error_code,
            deleted.results[0].error_code,
            client.call(version.min(5), sync(version, "g", "m", 1)).await.error_code,
            client.call(version.min(4), HeartbeatRequest::default().with_group_id(g())).await.error_code,
            client.call(version.min(1), consumer_join("g", "m")).await.error_code,
            client.call(version.max(2), simple_commit("g", &["t"])).await.topics[0].partitions[0].error_code,
        ];
        assert_eq!(codes, [NOT_COORDINATOR; 7], "version {version}");
        assert!(left.members.is_empty() && described.groups[0].group_state.is_empty());

        let (code, offsets) = fetch(&mut client, version.max(1), "g", Some(&[("t", &[0])])).await;
        match version {
            ..=1 => assert_eq!((code, offsets[0].5, offsets[0].2), (0, NOT_COORDINATOR, -1)),
            _ => assert_eq!((code, offsets), (NOT_COORDINATOR, Vec::new())),
        }
    }
    assert_eq!(client.call(5, ListGroupsRequest::default()).await.error_code, 0);
    assert_eq!(client.call(1, ListTransactionsRequest::default()).await.error_code, 0);
    let topic = OffsetDeleteRequestTopic::default().with_name(name("t")).with_partitions(vec![Default::default()]);
    let rejected =
        client.call(0, OffsetDeleteRequest::default().with_group_id(group("g")).with_topics(vec![topic])).await;
    assert_eq!((rejected.error_code, rejected.topics.len()), (NOT_COORDINATOR, 0));
    for version in 0..=2 {
        let topic = DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![Default::default()]);
        let response = client.call(version, DeleteRecordsRequest::default().with_topics(vec![topic])).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.low_watermark, partition.error_code), (-1, NOT_LEADER_OR_FOLLOWER));
    }
    server.stop().await;
}

/// A fetch of partition 0 of topic "t" that waits for a record.
pub fn long_poll(node: &TestNode, version: i16, replica_id: i32, epoch: i32, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_current_leader_epoch(epoch).with_fetch_offset(offset);
    let topic = FetchTopic::default().with_partitions(vec![partition.with_partition_max_bytes(1 << 20)]);
    let topic = if version >= 13 { topic.with_topic_id(uuid(node, "t")) } else { topic.with_topic(name("t")) };
    let request = FetchRequest::default().with_topics(vec![topic]).with_min_bytes(1).with_max_wait_ms(60_000);
    match version {
        15.. => request.with_replica_state(ReplicaState::default().with_replica_id(BrokerId(replica_id))),
        _ => request.with_replica_id(BrokerId(replica_id)),
    }
}

#[scenario]
async fn follower_serves_its_applied_records_and_producers() {
    let [node, leader, _other] = three_nodes();
    leader.create_topic("t", 1, &[]);
    // The follower applies the two topics in order.
    node.create_topic("later", 1, &[]);
    let epoch = node.metadata().topic(&topic_ref("t")).unwrap().partitions[0].leader_epoch.0;
    let (server, mut client) = TestServer::with_client(node.clone()).await;
    let (leader_server, mut at_leader) = TestServer::with_client(leader.clone()).await;
    leader.produce("t", 0, batch("a"));
    client.call(12, long_poll(&node, 12, -2, -1, 0)).await;

    client.send(12, &long_poll(&node, 12, -2, -1, 1)).await;
    let producer = Producer::new(&mut at_leader, "open").await;
    at_leader.call(12, producer.produce(&[99])).await;
    let (_, woken) = client.receive_as::<FetchRequest>(12).await;
    assert_eq!(values(&woken.responses[0].partitions[0].records), ["r"]);

    for (version, replica_id, epoch, offset, is_served) in [
        (10, -2, -1, 0, false),
        (18, -2, -1, 0, true),
        (11, -1, epoch, 0, true),
        (18, -1, epoch, 0, true),
        (10, -1, epoch, 0, false),
        (12, -1, -1, 0, false),
        (12, -1, epoch - 1, 0, false),
        (12, -1, epoch, 3, false),
        (12, 2, epoch, 0, false),
    ] {
        let request = long_poll(&node, version, replica_id, epoch, offset).with_isolation_level(1).with_max_wait_ms(0);
        let fetched = client.call(version, request).await.responses.remove(0).partitions.remove(0);
        let case = format!("version {version}, replica {replica_id}, epoch {epoch}, offset {offset}");
        assert_eq!(fetched.error_code, if is_served { 0 } else { NOT_LEADER_OR_FOLLOWER }, "{case}");
        if is_served {
            assert_eq!((fetched.high_watermark, fetched.last_stable_offset), (2, 1), "{case}");
            assert_eq!(values(&fetched.records), ["a"], "{case}");
        }
    }
    for (replica_id, timestamp, expected) in
        [(-2, -1, (0, 2)), (-2, 78, (0, 1)), (-1, -1, (NOT_LEADER_OR_FOLLOWER, -1))]
    {
        let partitions = vec![ListOffsetsPartition::default().with_timestamp(timestamp)];
        let topics = vec![ListOffsetsTopic::default().with_name(name("t")).with_partitions(partitions)];
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(topics);
        let found = client.call(7, request).await.topics.remove(0).partitions.remove(0);
        assert_eq!((found.error_code, found.offset), expected);
    }
    let topics = vec![TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0])];
    let described = client.call(0, DescribeProducersRequest::default().with_topics(topics)).await;
    let active = &described.topics[0].partitions[0].active_producers[0];
    assert_eq!((active.producer_id, active.current_txn_start_offset), (producer.id, 1));
    server.stop().await;
    leader_server.stop().await;
}

/// It needs threads, because Raft goes on while the workers of the node are blocked.
#[test]
fn coordinator_that_resigns_during_a_listing_hides_no_group() {
    let ([_controller, node, successor], test) = (three_nodes(), Executor::of_test());
    node.create_topic("t", 1, &[]);
    let (server, mut client) = test.block_on(TestServer::with_client(node.clone()));
    test.block_on(client.call(9, simple_commit("g", &["t"])));
    // All workers are blocked, so the listing stays in the coordinator's queue.
    let block_worker = |_| {
        let ((block, blocked), (resume, resumed)) = (mpsc::channel(), mpsc::channel::<()>());
        node.runtime().spawn(async move { (block.send(()), resumed.recv()) });
        blocked.recv().unwrap();
        resume
    };
    let resume: Vec<_> = (0..node.runtime().handle().metrics().num_workers()).map(block_worker).collect();
    let mut listing = node.groups().list_groups();
    test.block_on(async { assert!((&mut listing).now_or_never().is_none()) });

    let group = node.replication().groups().find(|group| group.id() == BrokerGroupId(1)).unwrap();
    test.block_on(group.transfer_leadership(NodeId(2))).unwrap();
    let has_moved = || successor.run(successor.groups().list_groups()).is_ok_and(|groups| groups.len() == 1);
    duolog_test_broker::until("the successor lists the group", has_moved);
    drop(resume);
    assert_ne!(test.block_on(listing).map(|groups| groups.len()), Ok(0));
    test.block_on(server.stop());
}

#[scenario]
async fn node_outside_a_cluster_sends_clients_to_another_node() {
    let (server, mut client) = TestServer::with_client(TestNode::isolated(&|_, _| {})).await;
    client.send(12, &MetadataRequest::default()).await;
    assert_eq!(client.receive().await, None);
    server.stop().await;
}

#[scenario]
async fn node_outside_a_cluster_describes_no_empty_cluster() {
    let (server, mut client) = TestServer::with_client(TestNode::isolated(&|_, _| {})).await;
    client.send(2, &DescribeClusterRequest::default()).await;
    assert_eq!(client.receive().await, None);
    server.stop().await;
}

#[scenario]
async fn isolated_node_returns_errors_that_clients_retry() {
    let (server, mut client) = TestServer::with_client(TestNode::isolated(&|_, _| {})).await;
    for version in 0..=3 {
        let lost = client.call(version, FindCoordinatorRequest::default().with_key(text("g"))).await;
        assert_eq!((lost.error_code, lost.node_id), (COORDINATOR_NOT_AVAILABLE, BrokerId(-1)));
        assert!(lost.error_message.is_some());
    }
    for version in 4..=6 {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]);
        assert_eq!(client.call(version, request).await.coordinators[0].error_code, COORDINATOR_NOT_AVAILABLE);
    }
    for version in 1..=9 {
        // The Java consumer fails on the code that the other APIs return.
        let (code, offsets) = fetch(&mut client, version, "g", Some(&[("t", &[0])])).await;
        assert_eq!(if version == 1 { offsets[0].5 } else { code }, NOT_COORDINATOR);
    }
    // An empty list would be taken as complete.
    assert_eq!(client.call(5, ListGroupsRequest::default()).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(client.call(1, ListTransactionsRequest::default()).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    let marker = crate::transactions::write_marker(&mut client, &Default::default(), "t", false).await;
    assert_eq!(marker, NOT_LEADER_OR_FOLLOWER);
    server.stop().await;
}
