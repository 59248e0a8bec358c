//! What Metadata says after a leader is killed. franz-go 1.22 waits 5 s, and librdkafka 2.12 up to 1 s, unless the first response
//! names the successor. The same holds for FindCoordinator: librdkafka 2.16 backs off for up to 3 s after each NOT_COORDINATOR.

use std::time::Duration;

use duolog_simulator::scenario;
use duolog_test_broker::DATA_GROUP;
use duolog_types::NodeId;
use kafka_protocol::ResponseError::NotCoordinator;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, HeartbeatRequest, MetadataRequest};
use tokio::time::{Instant, sleep};

use crate::support::groups::{join, stable_group};
use crate::support::names::{group, name, text};
use crate::support::{Client, TestNode, TestServer, move_group, three_nodes};

/// Shorter than any held response.
const AT_ONCE: Duration = Duration::from_millis(100);

/// Node 1 leads the topic "hit", and node 0 the topic "spared".
fn cluster() -> [TestNode; 3] {
    let nodes = TestNode::cluster(&|_, options| options.broker_groups = 3);
    move_group(&nodes, 1, &[1, 2, 0]);
    move_group(&nodes, 2, &[0, 1, 2]);
    nodes[0].create_topic_on("hit", &[1], &[]);
    nodes[0].create_topic_on("spared", &[0], &[]);
    nodes
}

/// The topic's leader, and how long the response took.
async fn leader(client: &mut Client, topic: &str) -> (i32, Duration) {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
    let sent_at = Instant::now();
    let response = client.call(12, MetadataRequest::default().with_topics(Some(topics))).await;
    (response.topics[0].partitions[0].leader_id.0, sent_at.elapsed())
}

#[scenario]
async fn first_response_names_the_successor_and_other_topics_do_not_wait() {
    let [node, killed, _other] = cluster();
    let (server, mut client) = TestServer::with_client(node).await;
    assert_eq!(leader(&mut client, "hit").await.0, 1);
    drop(killed);
    let (spared, time) = leader(&mut client, "spared").await;
    assert!(spared == 0 && time < AT_ONCE, "node {spared} after {time:?}");
    let (successor, time) = leader(&mut client, "hit").await;
    assert!([0, 2].contains(&successor) && time < Duration::from_millis(350), "node {successor} after {time:?}");
    server.stop().await;
}

#[scenario]
async fn without_a_quorum_only_the_first_responses_wait() {
    let [node, killed, other] = cluster();
    let (server, mut client) = TestServer::with_client(node).await;
    drop((killed, other));
    sleep(Duration::from_millis(10)).await;
    let time = leader(&mut client, "hit").await.1;
    assert!((AT_ONCE..Duration::from_millis(600)).contains(&time), "{time:?}");
    assert!(leader(&mut client, "hit").await.1 < AT_ONCE);
    server.stop().await;
}

#[scenario]
async fn request_just_before_the_suspicion_is_held_too() {
    let [node, killed, _other] = cluster();
    let (server, mut client) = TestServer::with_client(node).await;
    let kill = async {
        sleep(Duration::from_millis(2)).await;
        drop(killed);
    };
    let ((successor, _), ()) = tokio::join!(leader(&mut client, "hit"), kill);
    assert!([0, 2].contains(&successor), "node {successor}");
    server.stop().await;
}

#[scenario]
async fn requests_at_any_time_of_the_election_get_the_successor() {
    let [node, killed, _other] = cluster();
    let server = TestServer::start(node).await;
    drop(killed);
    let request = async |after_ms| {
        sleep(Duration::from_millis(after_ms)).await;
        let successor = leader(&mut server.client().await, "hit").await.0;
        assert!([0, 2].contains(&successor), "node {successor} after {after_ms} ms");
    };
    futures_util::future::join_all((170..350).step_by(3).map(request)).await;
    server.stop().await;
}

/// The coordinator of the group "g", or -1.
async fn coordinator(client: &mut Client) -> i32 {
    client.call(2, FindCoordinatorRequest::default().with_key(text("g"))).await.node_id.0
}

#[scenario]
async fn first_search_after_a_kill_finds_the_new_coordinator() {
    let [node, killed, _other] = three_nodes();
    let (server, mut client) = TestServer::with_client(node).await;
    assert_eq!(coordinator(&mut client).await, 1);
    drop(killed);
    sleep(Duration::from_millis(10)).await;
    let successor = coordinator(&mut client).await;
    assert!([0, 2].contains(&successor), "node {successor}");
    server.stop().await;
}

#[scenario]
async fn first_search_after_a_rejection_in_a_transfer_finds_the_new_coordinator() {
    let nodes = three_nodes();
    let server = TestServer::start(nodes[1].clone()).await;
    stable_group(&mut server.client().await, "g").await;
    // The election waits for the flushes of the votes.
    nodes.iter().for_each(|node| node.disk.timing.slow_down(Duration::from_millis(20)));
    let pending_join = async {
        let mut client = server.client().await;
        assert_eq!(client.call(3, join(3, "g", "")).await.error_code, NotCoordinator.code());
        coordinator(&mut client).await
    };
    let heartbeats = async {
        let mut client = server.client().await;
        let heartbeat = HeartbeatRequest::default().with_group_id(group("other"));
        while client.call(3, heartbeat.clone()).await.error_code != NotCoordinator.code() {
            sleep(Duration::from_millis(2)).await;
        }
        coordinator(&mut client).await
    };
    let replica = nodes[1].replication().group(DATA_GROUP).unwrap();
    let transfer = nodes[1].runtime().spawn(async move {
        sleep(AT_ONCE).await;
        replica.transfer_leadership(NodeId(2)).await.unwrap();
    });
    let (after_join, after_heartbeat, transferred) = tokio::join!(pending_join, heartbeats, transfer);
    transferred.unwrap();
    assert_eq!([after_join, after_heartbeat], [2, 2]);
    server.stop().await;
}
