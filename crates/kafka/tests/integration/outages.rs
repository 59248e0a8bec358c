//! A node that clients reach, but that cannot serve them: it is cut off from other nodes, or its disk hangs.

use std::rc::Rc;
use std::time::{Duration, Instant};

use duolog_broker::CallError;
use duolog_simulator::{DiskOperation, assert_elapsed, links, scenario};
use duolog_test_broker::DATA_GROUP;
use duolog_types::{BrokerGroupId, NodeId};
use kafka_protocol::ResponseError::{
    CoordinatorNotAvailable, KafkaStorageError, NotCoordinator, NotLeaderOrFollower, RequestTimedOut,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ApiVersionsRequest, FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, MetadataResponse,
    OffsetFetchRequest,
};
use tokio::time::sleep;

use crate::connections::{long_poll, produce};
use crate::support::groups::simple_commit;
use crate::support::names::{group, name, text};
use crate::support::transactions::{Producer, init};
use crate::support::{Client, TestNode, TestServer, eventually, move_group, three_nodes, values};

const AT_ONCE: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// Three nodes with the topic "t", and the front end of its leader, node 1.
async fn start() -> ([Rc<TestNode>; 3], TestServer) {
    let nodes = three_nodes();
    nodes[1].create_topic("t", 1, &[]);
    let server = TestServer::start(nodes[1].clone()).await;
    assert_eq!(send(&server, "before").await, 0);
    (nodes, server)
}

fn set_leader_cut(nodes: &[Rc<TestNode>; 3], is_cut: bool) {
    nodes[1].set_cut(&nodes[0], is_cut);
    nodes[1].set_cut(&nodes[2], is_cut);
}

async fn send(server: &TestServer, value: &str) -> i16 {
    server.client().await.call(9, produce(-1, 0, value)).await.responses[0].partition_responses[0].error_code
}

async fn metadata(client: &mut Client) -> MetadataResponse {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name("t")))];
    client.call(12, MetadataRequest::default().with_topics(Some(topics))).await
}

fn leader(node: &TestNode) -> Option<u64> {
    node.metadata().group_leader(DATA_GROUP).map(|leader| leader.0)
}

#[track_caller]
fn assert_within(start: Instant, limit: Duration) {
    assert!(start.elapsed() < limit, "{:?}", start.elapsed());
}

#[scenario]
async fn cut_off_leader_ends_waiting_requests_and_rejects_new_ones() {
    let (nodes, server) = start().await;
    let producer = Producer::new(&mut server.client().await, "x").await;
    let fetch = async |wait_ms| {
        server.client().await.call(12, long_poll(1, wait_ms)).await.responses[0].partitions[0].error_code
    };
    let commit =
        async || server.client().await.call(8, simple_commit("g", &["t"])).await.topics[0].partitions[0].error_code;
    let add_offsets = async || server.client().await.call(3, producer.add_offsets()).await.error_code;
    set_leader_cut(&nodes, true);
    // Only the first batch is in the log, so only its outcome is unknown. A failed fetch uses up to 1.5 s of its wait,
    // because the Java consumer retries without backoff.
    for (of_produce, wait_ms, limit) in [(RequestTimedOut, 60_000, 3 * SECOND), (NotLeaderOrFollower, 50, AT_ONCE)] {
        let sent_at = Instant::now();
        let codes = tokio::join!(send(&server, "during"), fetch(wait_ms), commit(), add_offsets());
        assert_eq!(
            codes,
            (of_produce.code(), NotLeaderOrFollower.code(), NotCoordinator.code(), NotCoordinator.code())
        );
        assert_within(sent_at, limit);
    }
    let mut client = server.client().await;
    assert_eq!(metadata(&mut client).await.topics[0].partitions[0].leader_id.0, -1);
    let coordinator = client.call(3, FindCoordinatorRequest::default().with_key(text("g"))).await;
    assert_eq!(coordinator.error_code, CoordinatorNotAvailable.code());

    set_leader_cut(&nodes, false);
    eventually("node 1 leads again", || leader(&nodes[1]) == Some(1)).await;
    assert_eq!(send(&server, "after").await, 0);
}

#[scenario]
async fn cut_off_node_lists_all_nodes_and_disconnects_a_client_that_asks_again() {
    let (nodes, server) = start().await;
    set_leader_cut(&nodes, true);
    sleep(4 * SECOND).await;
    let mut client = server.client().await;
    let sent_at = Instant::now();
    assert_eq!(metadata(&mut client).await.brokers.len(), 3);
    assert_ne!(client.call(4, InitProducerIdRequest::default().with_transactional_id(None)).await.error_code, 0);
    assert_within(sent_at, AT_ONCE);
    // The command line tries another node only after an error without effect.
    let error = nodes[1].controller().catch_up(SECOND).await.unwrap_err();
    assert_eq!(error, CallError::NoQuorum(BrokerGroupId::SYSTEM).into());
    sleep(SECOND).await;
    assert_eq!(metadata(&mut client).await.brokers.len(), 3);
    assert!(client.is_closed().await);
    assert_within(sent_at, SECOND + AT_ONCE);
}

#[scenario]
async fn isolated_node_delays_only_the_handshake_of_librdkafka() {
    let (nodes, server) = start().await;
    set_leader_cut(&nodes, true);
    sleep(4 * SECOND).await;
    for (software, delay_ms) in [("apache-kafka-java", 0), ("librdkafka", 1_500)] {
        let mut client = server.client().await;
        let sent_at = Instant::now();
        client.call(3, ApiVersionsRequest::default().with_client_software_name(text(software))).await;
        assert_elapsed(sent_at, Duration::from_millis(delay_ms));
        for _ in 0..2 {
            assert_eq!(metadata(&mut client).await.brokers.len(), 3);
        }
    }
}

#[scenario]
async fn suspended_leader_resumes_its_term_and_stores_no_rejected_batch() {
    let (nodes, server) = start().await;
    let before = nodes[1].replication().leader_of(DATA_GROUP);
    let followers = [&nodes[0], &nodes[2]].map(|node| node.runtime().process());
    followers.iter().for_each(|follower| follower.pause());
    let later = async {
        sleep(SECOND).await;
        // Raft rejects this one, so the next one waits for a barrier.
        assert_eq!(send(&server, "without a lease").await, RequestTimedOut.code());
        send(&server, "queued").await
    };
    assert_eq!(tokio::join!(send(&server, "unknown"), later), (RequestTimedOut.code(), NotLeaderOrFollower.code()));
    followers.iter().for_each(|follower| follower.resume());
    eventually("the same term is served", || nodes[1].replication().leader_of(DATA_GROUP) == before).await;
    assert_eq!(send(&server, "after").await, 0);
    let mut client = server.client().await;
    let fetched = client.call(12, long_poll(0, 0)).await;
    assert_eq!(values(&fetched.responses[0].partitions[0].records), ["before", "unknown", "after"]);
    assert_eq!(client.call(8, simple_commit("g", &["t"])).await.topics[0].partitions[0].error_code, 0);
    assert_eq!(client.call(5, init("x")).await.error_code, 0);
}

#[scenario]
async fn other_broker_groups_and_connections_continue() {
    let nodes = TestNode::cluster::<5>(&|_, options| options.broker_groups = 3);
    move_group(&nodes, 1, &[0, 1, 2]);
    move_group(&nodes, 2, &[3, 4, 0]);
    nodes[0].create_topic_on("t", &[0, 3], &[]);
    move_group(&nodes, 2, &[0, 3, 4]);
    let [node, _second, _third, fourth, fifth] = nodes;
    let (server, mut client) = TestServer::with_client(node).await;
    metadata(&mut client).await;
    drop((fourth, fifth));
    sleep(5 * SECOND).await;
    let partitions = metadata(&mut client).await.topics.remove(0).partitions;
    assert_eq!(partitions.iter().map(|partition| partition.leader_id.0).collect::<Vec<_>>(), [0, -1]);
    for (partition, expected) in [(0, 0), (1, NotLeaderOrFollower.code())] {
        let response = client.call(9, produce(-1, partition, "x")).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected);
    }
    server.stop().await;
}

#[scenario]
async fn cut_between_two_leaders_moves_both_groups_to_the_third_node() {
    let nodes = three_nodes();
    let leaders = |node: &Rc<TestNode>| [0, 1].map(|group| node.metadata().group_leader(BrokerGroupId(group)));
    let all_name = |expected: [u64; 2]| nodes.iter().all(|node| leaders(node) == expected.map(|id| Some(NodeId(id))));
    nodes[0].set_cut(&nodes[1], true);
    sleep(5 * SECOND).await;
    assert!(all_name([2, 2]));
    nodes[0].set_cut(&nodes[1], false);
    eventually("the preferred leaders return", || all_name([0, 1])).await;
}

#[scenario]
async fn node_with_connections_in_one_direction_only_stops_leading() {
    for is_outbound in [true, false] {
        let nodes = three_nodes();
        let hosts = nodes.each_ref().map(|node| node.runtime().process().host());
        let cuts = [hosts[0], hosts[2]].map(|other| if is_outbound { (hosts[1], other) } else { (other, hosts[1]) });
        cuts.iter().for_each(|(from, to)| links().cut(*from, *to));
        sleep(5 * SECOND).await;
        let successor = nodes[0].replication().leader_of(DATA_GROUP);
        assert!(matches!(successor.1, Some(NodeId(0 | 2))), "{is_outbound}: {successor:?}");
        sleep(20 * SECOND).await;
        assert_eq!(nodes.each_ref().map(|node| node.replication().leader_of(DATA_GROUP)), [successor; 3]);
        assert_eq!(nodes.each_ref().map(|node| node.replication().fitness().is_fit()), [true, false, true]);
        cuts.iter().for_each(|(from, to)| links().repair(*from, *to));
    }
}

#[scenario]
async fn leader_with_a_hung_disk_names_its_successor_within_two_seconds() {
    for operation in [DiskOperation::Flush, DiskOperation::Write] {
        let (nodes, server) = start().await;
        let producer = Producer::new(&mut server.client().await, "x").await;
        nodes[1].disk.timing.hold(operation);
        let hung_at = Instant::now();
        let mut client = server.client().await;
        let mut consumer = server.client().await;
        let (added, committed) =
            tokio::join!(client.call(3, producer.add_offsets()), consumer.call(8, simple_commit("g", &["t"])));
        assert_eq!([added.error_code, committed.topics[0].partitions[0].error_code], [NotCoordinator.code(); 2]);
        let rejected = client.call(10, produce(-1, 0, "x")).await.responses.remove(0).partition_responses.remove(0);
        assert_eq!((rejected.error_code, rejected.current_leader.leader_id.0), (NotLeaderOrFollower.code(), 2));
        assert_within(hung_at, 2 * SECOND);
        sleep(20 * SECOND).await;
        assert_eq!(nodes.each_ref().map(|node| leader(node)), [Some(2); 3]);
        nodes[1].disk.timing.release(operation);
        eventually("node 1 leads again", || leader(&nodes[1]) == Some(1)).await;
        server.stop().await;
    }
}

#[scenario]
async fn busy_leader_and_equally_slow_disks_move_no_leader() {
    for flush_ms in [[0, 700, 0], [3_000; 3]] {
        let (nodes, server) = start().await;
        let before = nodes[1].replication().leader_of(DATA_GROUP);
        nodes.iter().zip(flush_ms).for_each(|(node, ms)| node.disk.timing.slow_down(Duration::from_millis(ms)));
        let started_at = Instant::now();
        while started_at.elapsed() < 20 * SECOND {
            assert_eq!(send(&server, "x").await, 0);
            assert!(nodes[1].replication().fitness().is_fit(), "{flush_ms:?}");
            sleep(AT_ONCE).await;
        }
        assert_eq!(nodes[1].replication().leader_of(DATA_GROUP), before);
        server.stop().await;
    }
}

#[scenario]
async fn offset_fetch_at_another_node_gets_a_code_that_its_consumer_retries() {
    let nodes = three_nodes();
    let server = TestServer::start(nodes[0].clone()).await;
    for (software, require_stable, expected) in [
        ("librdkafka", true, KafkaStorageError),
        ("librdkafka", false, NotCoordinator),
        ("apache-kafka-java", true, NotCoordinator),
    ] {
        let mut client = server.client().await;
        client.call(3, ApiVersionsRequest::default().with_client_software_name(text(software))).await;
        let request = OffsetFetchRequest::default().with_require_stable(require_stable);
        assert_eq!(client.call(7, request.clone().with_group_id(group("g"))).await.error_code, expected.code());
        let groups = vec![OffsetFetchRequestGroup::default().with_group_id(group("g"))];
        assert_eq!(client.call(9, request.with_groups(groups)).await.groups[0].error_code, expected.code());
    }
}
