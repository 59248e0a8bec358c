//! Producers and consumers while a broker group splits.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::lite::{LIGHT_QUEUES_HEADER, LITE_TOPIC_HEADER, LightQueue};
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_broker::api::{Acks, GroupId, ProducePartition, TopicRef};
use duolog_broker::{BrokerError, NotLeaderCause};
use duolog_cluster::admin::AdminError;
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_simulator::scenario;
use duolog_test_broker::{DATA_GROUP, TIMEOUT, TestNode, batch, topic_ref, until, wait_for_rest};
use duolog_types::split::SplitReason;
use duolog_types::{NodeId, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicPartition};
use futures_util::future::join;
use tokio::time::{sleep, timeout};

use crate::common::{fetch_request, topic};

/// Produces to partition 0 as an idempotent producer, at whichever node accepts it.
async fn produce(nodes: &[TestNode], sequence: i32) -> Offset {
    let mut builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    builder.push(TimestampMs(77), None, Some(b"r")).unwrap();
    let request = ProducePartition {
        topic: topic(),
        partition: 0,
        records: builder.build().unwrap().into_bytes(),
        is_pipelined: false,
    };
    loop {
        sleep(Duration::from_millis(1)).await;
        for node in nodes {
            match node.partitions().produce(vec![request.clone()], Acks::Leader, Default::default()).await.remove(0) {
                Ok(produced) => return node.partitions().confirm(produced).unwrap().base_offset,
                Err(BrokerError::NotLeader { .. } | BrokerError::LeaderNotAvailable) => {}
                Err(error) => panic!("sequence {sequence}: {error}"),
            }
        }
    }
}

#[scenario]
fn child_has_every_batch_that_an_async_topic_acknowledged() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let first = &nodes[0];
    first.create_topic("t", 2, &[("duolog.replication", "async"), ("duolog.flush", "async")]);
    let moved = vec![TopicPartition { topic: first.topic_id("t"), partition: 0 }];
    let producer = async {
        let mut count = 0;
        let has_ended = || {
            let topology = first.replication().topology();
            !topology.splits.children.is_empty() && topology.running_split().is_none()
        };
        while !has_ended() {
            // The second batch is a retry.
            for _ in 0..2 {
                assert_eq!(produce(&nodes, count).await, Offset(count.into()));
            }
            count += 1;
        }
        count
    };
    let both = join(producer, first.replication().begin_split(DATA_GROUP, moved, SplitReason::Manual, None));
    let (count, child) = first.run(async { timeout(TIMEOUT, both).await }).unwrap();

    wait_for_rest(&nodes);
    let leader = first.metadata().group_leader(child.unwrap()).unwrap();
    assert_eq!(nodes[leader.0 as usize].log_end("t", 0), i64::from(count));
    first.produce("t", 1, batch("stays"));
}

#[scenario]
fn waiting_fetch_is_sent_to_the_child() {
    let node = TestNode::start();
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    node.produce("t", 0, batch("a"));
    let moved = vec![TopicPartition { topic: node.topic_id("t"), partition: 0 }];
    let fetch = node.partitions().fetch(fetch_request(0, 1, 1 << 20, 20_000));
    let (mut fetched, child) =
        node.run(join(fetch, node.replication().begin_split(DATA_GROUP, moved, SplitReason::Manual, None)));

    let epoch = Some(node.replication().leader_of(child.unwrap()).0.leader_epoch());
    assert_eq!(
        fetched.remove(0).unwrap_err(),
        BrokerError::NotLeader { leader: Some(NodeId(0)), epoch, cause: NotLeaderCause::PartitionMoved }
    );
    let fetched = node.run(node.partitions().fetch(fetch_request(0, 0, 1 << 20, 1_000))).remove(0).unwrap();
    assert_eq!((fetched.records.len(), fetched.high_watermark), (1, Offset(1)));
}

#[scenario]
fn leader_query_follows_its_partition_to_the_child() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let (node, group) = (&nodes[0], GroupId("g".to_owned()));
    node.create_topic("t", 2, &[]);
    let partitions = [0, 1].map(|partition| TopicPartition { topic: node.topic_id("t"), partition });
    let queries = async {
        while node.metadata().host_of(partitions[0]) == Ok(DATA_GROUP) {
            for result in node.partitions().share_progress(&group, &partitions).await {
                assert!(result.unwrap().is_none());
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    let both =
        join(queries, node.replication().begin_split(DATA_GROUP, vec![partitions[0]], SplitReason::Manual, None));
    node.run(async { timeout(TIMEOUT, both).await }).unwrap().1.unwrap();
}

#[scenario]
fn half_message_never_looks_absent_during_a_split() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    nodes[0].create_topic("t", 2, &[]);
    wait_for_rest(&nodes);
    let node = &nodes[nodes[0].metadata().group_leader(DATA_GROUP).unwrap().0 as usize];
    node.produce("t", 0, batch("first"));
    let delivery = Delivery::OnCommit { check_at: TimestampMs(node.clock().now().0 + 60_000) };
    let message = SendMessage { topic: topic(), partition: 0, batch: batch("half"), delivery, has_light_queues: false };
    let sent = node.run(node.partitions().send_messages(vec![message], TIMEOUT)).remove(0).unwrap();
    let sent = node.partitions().confirm(sent).unwrap();
    let is_absent = || matches!(node.deferred().transaction(sent.handle.unwrap()), Ok(None));
    until("the message is applied", || !is_absent());
    let lookups = async {
        while node.metadata().host_of(sent.partition) == Ok(DATA_GROUP) {
            assert!(!is_absent());
            sleep(Duration::from_millis(1)).await;
        }
    };
    let both =
        join(lookups, node.replication().begin_split(DATA_GROUP, vec![sent.partition], SplitReason::Manual, None));
    node.run(async { timeout(TIMEOUT, both).await }).unwrap().1.unwrap();
}

fn batch_with_header(key: &'static str, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push_with_headers(TimestampMs(77), None, Some(b"r"), &[RecordHeader::text(key, value)]).unwrap();
    builder.build().unwrap().into_bytes()
}

#[scenario]
fn deletion_of_light_commits_reaches_a_child_that_the_catalog_lacks() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    nodes[0].create_topic("t", 2, &[("message.type", "LITE"), ("retention.ms", "-1")]);
    wait_for_rest(&nodes);
    let leader_of = |group| &nodes[nodes[0].metadata().group_leader(group).unwrap().0 as usize];
    let node = leader_of(DATA_GROUP);
    let partition = TopicPartition { topic: node.topic_id("t"), partition: 0 };
    let queue = LightQueue::lite(partition, "a");
    let group = GroupId("g".to_owned());
    node.produce("t", 0, batch_with_header(LITE_TOPIC_HEADER, "a"));
    until("the message is applied", || {
        node.run(node.pop().light_offsets(DATA_GROUP, &queue)) == Ok(Offset(0)..Offset(1))
    });
    node.run(node.pop().commit_light(DATA_GROUP, &queue, &group, Offset(1))).unwrap();

    let deletion = async {
        let mut applied = node.replication().group(DATA_GROUP).unwrap().applied();
        while node.pop().light_committed(DATA_GROUP, &queue, &group).await.is_ok() {
            applied.changed().await.unwrap();
        }
        assert_eq!(node.metadata().host_of(partition), Ok(DATA_GROUP), "only the parent has applied the split");
        node.pop().delete_light_commits(&group, DATA_GROUP).await
    };
    let both = join(deletion, node.replication().begin_split(DATA_GROUP, vec![partition], SplitReason::Manual, None));
    let (had_commits, child) = node.run(async { timeout(TIMEOUT, both).await }).unwrap();
    assert_eq!(had_commits, Ok(true));
    wait_for_rest(&nodes);
    let child = child.unwrap();
    let node = leader_of(child);
    assert_eq!(node.run(node.pop().light_committed(child, &queue, &group)), Ok(None));
}

fn light_message() -> SendMessage {
    let batch = batch_with_header(LIGHT_QUEUES_HEADER, "%LMQ%a");
    SendMessage { topic: topic(), partition: 0, batch, delivery: Delivery::Now, has_light_queues: true }
}

#[scenario]
fn first_light_message_stops_a_split_that_was_measured_before_it() {
    let node = TestNode::start();
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    wait_for_rest(std::slice::from_ref(&node));
    let version = || node.replication().topology().version;
    let planned = version();
    node.run(node.broker.operations().split(DATA_GROUP, true)).unwrap();

    let sent = node.run(node.partitions().send_messages(vec![light_message(); 3], TIMEOUT));
    let offsets = sent.into_iter().map(|sent| node.partitions().confirm(sent.unwrap()).unwrap().offset.unwrap().0);
    assert_eq!(Vec::from_iter(offsets), [0, 1, 2]);
    assert_eq!(version(), planned + 1, "only the first message needs the catalog");

    let moved = vec![TopicPartition { topic: node.topic_id("t"), partition: 0 }];
    let begun = node.run(node.replication().begin_split(DATA_GROUP, moved, SplitReason::Manual, Some(planned)));
    assert!(matches!(begun, Err(AdminError::Busy(_))), "{begun:?}");
    let error = node.run(node.broker.operations().split(DATA_GROUP, false)).unwrap_err();
    assert!(error.to_string().contains("light message queues"), "{error}");
}

#[scenario]
fn first_light_message_raises_the_version_itself_after_a_conflict() {
    let node = TestNode::start_with(&|_, options| options.broker_groups = 3).with_topic("t", 2);
    wait_for_rest(std::slice::from_ref(&node));
    node.disk.timing.slow_down(Duration::from_millis(20));
    let version = node.replication().topology().version;
    let send = |partition| node.partitions().send_messages(vec![SendMessage { partition, ..light_message() }], TIMEOUT);
    let (first, second) = node.run(async { join(send(0), send(1)).await });
    assert!(first[0].is_ok() && second[0].is_ok(), "{first:?} {second:?}");
    assert_eq!(node.replication().topology().version, version + 2, "one per broker group");
}

#[scenario]
fn split_finds_a_light_message_in_the_backlog_of_any_topic() {
    let node = TestNode::start_with(&|settings, _| settings.in_flight_bytes_max = 64 << 10);
    let node = node.with_topic("t", 1).with_topic("u", 1);
    wait_for_rest(std::slice::from_ref(&node));
    node.disk.timing.limit_bandwidth(100_000);
    let light = SendMessage { topic: TopicRef::Id(node.topic_id("t").max(node.topic_id("u"))), ..light_message() };
    let mut messages = vec![SendMessage { batch: batch([0; 10_000]), has_light_queues: false, ..light.clone() }; 60];
    messages.push(light);
    let send = async { node.partitions().send_messages(messages, TIMEOUT).await };
    let (sent, split) = node.run(join(send, node.broker.operations().split(DATA_GROUP, true)));
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    assert!(split.unwrap_err().to_string().contains("light message queues"));
}

/// A later leader that finds the queue does not ask the catalog. It would accept messages for a partition that is still to move.
#[scenario]
fn first_light_message_waits_for_a_decided_split() {
    let nodes: [TestNode; 3] = TestNode::cluster(&|_, _| {});
    let leader = &nodes[0];
    let follower = nodes[2].runtime().process();
    leader.create_topic("t", 2, &[("retention.ms", "-1")]);
    wait_for_rest(&nodes);
    let moved = vec![TopicPartition { topic: leader.topic_id("t"), partition: 1 }];
    let send = async {
        let sent = leader.partitions().send_messages(vec![light_message()], TIMEOUT).await.remove(0);
        assert!(sent.is_ok(), "{sent:?}");
        assert!(leader.replication().topology().splits.intent.is_none(), "the queue precedes the split");
    };
    let resume = async {
        sleep(Duration::from_secs(1)).await;
        follower.resume();
    };
    let send_during_split = async {
        let mut topology = leader.replication().watch_topology();
        topology.wait_for(|topology| topology.splits.intent.is_some()).await.map(drop).unwrap();
        // The split waits for this replica to prepare its fork.
        follower.pause();
        join(send, resume).await;
    };
    let both = join(send_during_split, leader.replication().begin_split(DATA_GROUP, moved, SplitReason::Manual, None));
    leader.run(async { timeout(TIMEOUT, both).await }).unwrap().1.unwrap();
}

#[scenario]
fn first_light_message_keeps_its_position_in_a_request() {
    let node = TestNode::start();
    node.create_topic("t", 2, &[("retention.ms", "-1")]);
    wait_for_rest(std::slice::from_ref(&node));
    let plain = SendMessage { batch: batch("plain"), has_light_queues: false, ..light_message() };
    let by_id = SendMessage { topic: TopicRef::Id(node.topic_id("t")), ..plain.clone() };
    let messages = vec![plain, light_message(), by_id, light_message()];
    let sent = node.run(node.partitions().send_messages(messages, TIMEOUT));
    let offsets = sent.into_iter().map(|sent| node.partitions().confirm(sent.unwrap()).unwrap().offset.unwrap().0);
    assert_eq!(Vec::from_iter(offsets), [0, 1, 2, 3]);
}

#[scenario]
fn message_of_another_topic_does_not_follow_a_light_message() {
    let node = TestNode::start().with_topic("t", 1).with_topic("u", 1);
    wait_for_rest(std::slice::from_ref(&node));
    let version = node.replication().topology().version;
    // The light message is rejected, so only the other one could raise the version.
    let light = SendMessage { batch: Bytes::new(), ..light_message() };
    let plain =
        SendMessage { topic: topic_ref("u"), batch: batch("plain"), has_light_queues: false, ..light_message() };
    let sent = node.run(node.partitions().send_messages(vec![light, plain], TIMEOUT));
    assert!(matches!(sent[..], [Err(_), Ok(_)]), "{sent:?}");
    assert_eq!(node.replication().topology().version, version);
}
