//! Forwarding between two nodes: each accepts every request, and the leader handles it.

use std::time::{Duration, Instant};

use duolog_broker::api::handles::write_deferred;
use duolog_cluster::testing::{Ballot, request_vote};
use duolog_rocketmq::RocketmqConfig;
use duolog_rocketmq::proto::*;
use duolog_simulator::{assert_elapsed, scenario};
use duolog_test_broker::{DATA_GROUP, eventually};
use duolog_types::{NodeId, TopicPartition, partition_of_key};

use crate::support::{
    Client, Node, WAIT_MS, attempts, code, committed, config, configure_group, create_topic, message, millis,
    receive_all, resource, start, start_isolated, start_two_leaders, start_with, step_down,
};
use crate::telemetry::due_check;

pub async fn send(client: &mut Client, messages: Vec<Message>) -> Vec<Code> {
    let sent = client.send_message(SendMessageRequest { messages }).await.unwrap().into_inner();
    sent.entries.iter().map(|entry| code(&entry.status)).collect()
}

pub fn receive_request(topic: &str, id: i32, broker: &str, wait_ms: u64) -> ReceiveMessageRequest {
    let broker = Some(Broker { name: broker.to_owned(), ..Broker::default() });
    ReceiveMessageRequest {
        group: resource("g"),
        message_queue: Some(MessageQueue { topic: resource(topic), id, broker, ..MessageQueue::default() }),
        batch_size: 16,
        auto_renew: true,
        long_polling_timeout: millis(wait_ms),
        ..ReceiveMessageRequest::default()
    }
}

pub async fn receive(client: &mut Client, topic: &str, id: i32, broker: &str) -> (Code, Vec<Message>) {
    let (status, messages) = receive_all(client, receive_request(topic, id, broker, 200)).await;
    (status.code(), messages)
}

async fn become_push_consumer(client: &mut Client) {
    let mut heartbeat = HeartbeatRequest { group: resource("g"), ..HeartbeatRequest::default() };
    heartbeat.set_client_type(ClientType::PushConsumer);
    client.heartbeat(heartbeat).await.unwrap();
}

/// Two nodes with a topic, and a client of node 1.
async fn cluster(topic: &str, kind: &str, leaders: &[i32]) -> ([Node; 2], Client) {
    let nodes = if leaders.contains(&1) { start_two_leaders().await } else { start::<2>().await };
    create_topic(&nodes, topic, kind, leaders);
    let client = nodes[1].client("c@1").await;
    (nodes, client)
}

#[scenario]
async fn requests_are_forwarded_to_leader() {
    let (nodes, mut client) = cluster("t", "NORMAL", &[1, 0]).await;
    let messages = (0..4).map(|i| message("t", &format!("01{i}"), i % 2)).collect();
    assert_eq!(send(&mut client, messages).await, [Code::Ok; 4]);
    assert_eq!((nodes[1].broker.log_end("t", 0), nodes[0].broker.log_end("t", 1)), (2, 2));

    // Each broker's queue returns the partitions that it leads, whichever node gets the request.
    let (status, own) = receive(&mut client, "t", -1, "node-1").await;
    assert_eq!((status, own.len()), (Code::Ok, 2));
    let (status, other) = receive(&mut client, "t", -1, "node-0").await;
    assert_eq!((status, other.len()), (Code::Ok, 2));
    assert_eq!(other[0].system_properties.as_ref().unwrap().queue_id, 1);
    nodes[0].broker.run(nodes[0].broker.pop().release("c@1"));
    let (_, other) = receive_all(&mut client, receive_request("t", -1, "node-0", WAIT_MS)).await;
    assert_eq!(attempts(&other), [2, 2], "the client id is forwarded");

    let handle = |message: &Message| message.system_properties.clone().unwrap().receipt_handle.unwrap();
    let entries = [&own[0], &other[0], &other[1]];
    let entries = entries.map(|m| AckMessageEntry { receipt_handle: handle(m), ..AckMessageEntry::default() });
    let request = AckMessageRequest { group: resource("g"), topic: resource("t"), entries: entries.to_vec() };
    let acknowledged = client.ack_message(request).await.unwrap().into_inner();
    assert_eq!(code(&acknowledged.status), Code::Ok);
    let offsets = || [0, 1].map(|partition| committed(&nodes[0].broker, "t", partition));
    eventually("three messages are acknowledged", || offsets() == [Some(1), Some(2)]).await;
    assert!(nodes[1].metrics.forwarded() >= 3);
    assert_eq!(nodes[0].metrics.forwarded(), 0);
    for node in nodes {
        node.stop().await;
    }
}

#[scenario]
async fn queue_of_former_leader_is_served_by_new_leader() {
    let (nodes, mut client) = cluster("t", "NORMAL", &[0, 0]).await;
    assert_eq!(send(&mut client, vec![message("t", "01A", 1)]).await, [Code::Ok]);
    let (status, messages) = receive(&mut client, "t", -1, "node-1").await;
    assert_eq!((status, messages.len()), (Code::Ok, 1));
    let (status, _) = receive(&mut client, "t", 1, "node-1").await;
    assert_eq!(status, Code::MessageNotFound);
    assert_eq!(nodes.each_ref().map(|node| node.metric("delivered_messages_total")), [Some(1), Some(0)]);
}

/// A push consumer polls the other assigned nodes itself. A request that names no node gets messages from any node.
#[scenario]
async fn push_consumer_polls_only_addressed_node() {
    let (nodes, mut client) = cluster("t", "NORMAL", &[1, 0]).await;
    become_push_consumer(&mut client).await;
    assert_eq!(send(&mut client, vec![message("t", "01A", 1)]).await, [Code::Ok]);
    let forwarded = nodes[1].metrics.forwarded();
    assert_eq!(receive(&mut client, "t", -1, "node-1").await.0, Code::MessageNotFound);
    assert_eq!(nodes[1].metrics.forwarded(), forwarded);
    let (status, messages) = receive(&mut client, "t", -1, "").await;
    assert_eq!((status, messages.len()), (Code::Ok, 1));
    for node in nodes {
        node.stop().await;
    }
}

/// The Node.js push consumer requests immediate redelivery of failed messages.
#[scenario]
async fn push_consumer_gets_failed_message_after_backoff() {
    let nodes = start::<2>().await;
    // The third delivery fails. A remote leader does not know the client's type, so the first delay applies.
    for (node, topic, delays_ms) in [(&nodes[0], "local", "1,600000,500,600000"), (&nodes[1], "remote", "500,600000")] {
        create_topic(&nodes, topic, "NORMAL", &[0]);
        configure_group(&node.broker, &[("retry.customized.next.ms", delays_ms)]);
        let mut client = node.client("c@1").await;
        become_push_consumer(&mut client).await;
        assert_eq!(send(&mut client, vec![message(topic, "01A", 0)]).await, [Code::Ok]);
        let poll = receive_request(topic, -1, "", WAIT_MS);
        for _ in 0..2 {
            receive_all(&mut client, ReceiveMessageRequest { invisible_duration: millis(1), ..poll.clone() }).await;
        }
        let (_, messages) = receive_all(&mut client, poll.clone()).await;
        let request = ChangeInvisibleDurationRequest {
            group: resource("g"),
            topic: resource(topic),
            receipt_handle: messages[0].system_properties.clone().unwrap().receipt_handle.unwrap(),
            invisible_duration: millis(0),
            ..ChangeInvisibleDurationRequest::default()
        };
        let failed_at = Instant::now();
        let changed = client.change_invisible_duration(request).await.unwrap().into_inner();
        assert_eq!(code(&changed.status), Code::Ok);
        assert_eq!(attempts(&receive_all(&mut client, poll).await.1), [4], "{topic}");
        assert_elapsed(failed_at, Duration::from_millis(500));
    }
}

#[scenario]
async fn follower_serves_offsets() {
    let (_nodes, mut client) = cluster("t", "NORMAL", &[0, 0]).await;
    assert_eq!(send(&mut client, vec![message("t", "01A", 0)]).await, [Code::Ok]);
    let queue = |id| Some(MessageQueue { topic: resource("t"), id, ..MessageQueue::default() });
    let get = async |client: &mut Client, id| {
        let response = client
            .get_offset(GetOffsetRequest { group: resource("g"), message_queue: queue(id) })
            .await
            .unwrap()
            .into_inner();
        (code(&response.status), response.offset)
    };
    assert_eq!(get(&mut client, 0).await.0, Code::OffsetNotFound);
    let mut query = QueryOffsetRequest { message_queue: queue(0), ..QueryOffsetRequest::default() };
    query.set_query_offset_policy(QueryOffsetPolicy::End);
    let offset = client.query_offset(query).await.unwrap().into_inner().offset;
    client.update_offset(UpdateOffsetRequest { group: resource("g"), message_queue: queue(0), offset }).await.unwrap();
    assert_eq!([get(&mut client, 1).await, get(&mut client, 0).await], [(Code::Ok, 0), (Code::Ok, 1)]);
}

#[scenario]
async fn failover_only_delays_request() {
    let ([leader, follower], mut client) = cluster("t", "NORMAL", &[0]).await;
    let broker = leader.stop().await;
    let sending = tokio::spawn(async move { send(&mut client, vec![message("t", "01A", 0)]).await });
    eventually("the send is retried", || follower.metrics.forwarded() >= 2).await;
    step_down(&broker);
    assert_eq!(sending.await.unwrap(), [Code::Ok]);
    assert_eq!((follower.metric("sent_messages_total"), follower.broker.log_end("t", 0)), (Some(1), 1));
}

/// The pauses between the attempts that fit into 600 ms.
const LAST_ATTEMPT: Duration = Duration::from_millis(20 + 40 + 80 + 160 + 200);

#[scenario]
async fn request_without_leader_ends_before_deadline() {
    let node = start_isolated(RocketmqConfig { retry_ms: 600, ..config() }).await;
    let mut client = node.client("c@1").await;
    assert_eq!(send(&mut client, vec![message("t", "01A", 0)]).await, [Code::HaNotAvailable]);
    assert_eq!(receive(&mut client, "t", -1, "node-0").await.0, Code::HaNotAvailable);
    // A handle names its partition, so this request needs no topic lookup and waits for a leader.
    let recall_handle = write_deferred(&due_check("t", 1, 0).handle, "01A");
    let started_at = Instant::now();
    let recalled = client.recall_message(RecallMessageRequest { topic: resource("t"), recall_handle }).await;
    assert_eq!(code(&recalled.unwrap().into_inner().status), Code::HaNotAvailable);
    assert_elapsed(started_at, LAST_ATTEMPT);
}

#[scenario]
async fn request_for_known_topic_without_leader_is_retried_until_deadline() {
    let nodes = start_with::<2>(RocketmqConfig { retry_ms: 600, ..config() }).await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let [leader, follower] = nodes;
    // The follower votes in a new term, and stores no further vote. So the election lasts, although both nodes respond.
    let candidate = leader.stop().await;
    let vote = || request_vote(candidate.replication(), DATA_GROUP, NodeId(1), 100, Ballot::Vote);
    eventually("the follower votes", || candidate.run(vote()) == Ok(true)).await;
    follower.broker.disk.hold_flushes();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let partition = TopicPartition { topic: follower.broker.topic_id("t"), partition: 0 };
    eventually("the partition has no leader", || follower.broker.metadata().leader(partition) == Ok(None)).await;
    let mut client = follower.client("c@1").await;
    let started_at = Instant::now();
    assert_eq!(send(&mut client, vec![message("t", "01A", 0)]).await, [Code::HaNotAvailable]);
    assert_elapsed(started_at, LAST_ATTEMPT);
    let started_at = Instant::now();
    assert_eq!(receive(&mut client, "t", -1, "node-0").await.0, Code::HaNotAvailable);
    // The wait of the poll allows one more attempt.
    assert_elapsed(started_at, LAST_ATTEMPT + Duration::from_millis(200));
    assert_eq!(follower.metrics.forwarded(), 0);
}

#[scenario]
async fn unreachable_node_is_retried_and_reported() {
    let nodes = start_with::<2>(RocketmqConfig { retry_ms: 300, ..config() }).await;
    create_topic(&nodes, "t", "NORMAL", &[0]);
    let [leader, follower] = nodes;
    let _broker = leader.stop().await;
    let mut client = follower.client("c@1").await;
    let request = SendMessageRequest { messages: vec![message("t", "01A", 0)] };
    let sent = client.send_message(request).await.unwrap().into_inner();
    assert_eq!(code(&sent.status), Code::HaNotAvailable);
    assert!(sent.status.unwrap().message.contains("node 0"));
    assert_eq!(receive(&mut client, "t", -1, "node-0").await.0, Code::HaNotAvailable);
}

#[scenario]
async fn message_group_overrides_client_partition() {
    let (nodes, mut client) = cluster("f", "FIFO", &[0; 4]).await;
    let fifo = |i: i32| {
        let mut message = message("f", &format!("01{i}"), i);
        message.system_properties.as_mut().unwrap().message_group = Some("group".to_owned());
        message
    };
    assert_eq!(send(&mut client, (0..4).map(fifo).collect()).await, [Code::Ok; 4]);
    assert_eq!(nodes[0].broker.log_end("f", partition_of_key(b"group", 4).cast_signed()), 4);
}

/// Two nodes lead alternate partitions. The highest priority comes first, whichever node gets the request.
#[scenario]
async fn highest_priority_comes_first_across_nodes() {
    let (nodes, mut client) = cluster("p", "PRIORITY", &[0, 1, 0, 1]).await;
    let urgent = |priority: i32| {
        let mut message = message("p", &format!("01{priority}"), 0);
        message.system_properties.as_mut().unwrap().priority = Some(priority);
        message
    };
    assert_eq!(send(&mut client, [0, 2, 9, 1, 3].map(urgent).into()).await, [Code::Ok; 5]);
    let mut seen = Vec::new();
    for broker in ["node-0", "node-0", "node-1", "node-1"] {
        let (status, messages) = receive(&mut client, "p", -1, broker).await;
        assert_eq!(status, Code::Ok);
        let of = |message: &Message| message.system_properties.clone().unwrap();
        assert!(messages.iter().all(|message| of(message).message_type() == MessageType::Priority));
        seen.push(messages.iter().map(|message| of(message).priority()).collect::<Vec<_>>());
    }
    assert_eq!(seen, [vec![9, 3], vec![2], vec![1], vec![0]]);
    for node in nodes {
        node.stop().await;
    }
}
