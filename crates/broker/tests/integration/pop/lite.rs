//! Lite topics and light message queues. The first letter of a value is the name of its lite topic.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::lite::{
    LIGHT_QUEUES_HEADER, LITE_TOPIC_HEADER, LightPull, LightQueue, LiteAction, LiteStart, LiteSync, LiteSynced,
};
use duolog_broker::api::messages::{DeliveredMessage, Delivery, Filter, Receive, Resolution, SendMessage, Sent};
use duolog_broker::api::{Acks, GroupId, ItemResult, ProducePartition};
use duolog_record::{BatchBuilder, Compression, RecordHeader};
use duolog_scheduler::Work;
use duolog_simulator::scenario;
use duolog_types::link::{PendingState, StateKind};
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition};
use futures_util::FutureExt;

use super::node::{HOUR_MS, consumer, group, request, topic, values};
use crate::background::rows_read_in;
use crate::common::{Node, TIMEOUT, pull_request, until};

const ADD: LiteAction = LiteAction::Add(None);

fn start(group_configs: &[(&str, &str)]) -> Node {
    let node = Node::with_topic(&[("message.type", "LITE")]);
    node.configure(&[group_configs, &[("lite.bind.topic", "t")]].concat()).unwrap();
    node
}

fn first_partition(node: &Node) -> (BrokerGroupId, TopicPartition) {
    let partition = node.runtime.block_on(node.broker.partitions().pull(pull_request(Offset(0)))).unwrap().partition;
    (node.broker.metadata().queue_of(partition).unwrap().broker, partition)
}

fn offsets(node: &Node, host: BrokerGroupId, queue: &LightQueue) -> Range<i64> {
    let offsets = node.runtime.block_on(node.broker.pop().light_offsets(host, queue)).unwrap();
    offsets.start.0..offsets.end.0
}

/// A batch with a record for each pair of a value and a header value.
fn batch<'a>(header: &'static str, records: impl IntoIterator<Item = (&'a str, &'a str)>) -> Bytes {
    let mut builder = BatchBuilder::new().compression(Compression::Lz4);
    for (value, name) in records {
        let headers = [RecordHeader::text(header, name), RecordHeader::text("TAGS", value)];
        builder.push_with_headers(TimestampMs(-1), None, Some(value.as_bytes()), &headers).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

/// Produces as a Kafka client, and waits for the index.
fn produce(node: &Node, values: &[&str]) {
    let (host, partition) = first_partition(node);
    let queue = LightQueue::lite(partition, &values[0][..1]);
    let before = offsets(node, host, &queue);
    node.produce_to_first_partition(batch(LITE_TOPIC_HEADER, values.iter().map(|value| (*value, &value[..1]))));
    until("the batch is applied", || offsets(node, host, &queue) != before);
}

fn sync(node: &Node, client_id: &str, action: LiteAction, names: &[&str]) -> ItemResult<LiteSynced> {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let sync = LiteSync { group: group(), client_id: client_id.to_owned(), topic: "t".to_owned(), action, names };
    node.runtime.block_on(node.broker.pop().sync_lite(sync))
}

fn receive(node: &Node, client_id: &str) -> Vec<DeliveredMessage> {
    node.receive_with(|request| request.consumer.client_id = client_id.to_owned()).unwrap()
}

fn acknowledge(node: &Node, messages: &[DeliveredMessage]) {
    messages.iter().for_each(|message| node.acknowledge(message.receipt).unwrap());
}

fn fail(node: &Node, message: &DeliveredMessage) {
    node.runtime.block_on(node.broker.pop().change_invisible(consumer(), message.receipt, 0)).unwrap();
}

#[scenario]
fn lite_topics_are_delivered_in_order_to_their_subscribers_across_a_restart() {
    let node = start(&[]);
    produce(&node, &["a0", "b0", "x0", "a1"]);
    assert!(receive(&node, "c").is_empty());
    assert_eq!(sync(&node, "c", ADD, &["a", "b"]).unwrap().partitions, [0, 1]);
    let first = receive(&node, "c");
    assert_eq!(values(&first), ["a0", "b0", "a1"]);
    assert_eq!(first.iter().map(|message| message.lite_offset.unwrap().0).collect::<Vec<_>>(), [0, 0, 1]);
    acknowledge(&node, &first[..2]);
    produce(&node, &["a2", "b1"]);

    let node = node.restart();
    sync(&node, "c", LiteAction::Replace, &["a", "b"]).unwrap();
    assert_eq!(values(&receive(&node, "c")), ["b1"], "a2 waits for a1");
    until("the progress is at a1", || node.committed("g") == Some(Offset(3)));
    let (host, partition) = first_partition(&node);
    let listed = node.runtime.block_on(node.broker.pop().light_queues(host, Some(partition), "", 2, Some(&group())));
    let consumed: Vec<_> = listed.unwrap().iter().map(|queue| queue.consumed).collect();
    assert_eq!(consumed, [Some(Offset(1)); 2], "a1 and b1 are delivered, but not acknowledged");
    fail(&node, &first[2]);
    sync(&node, "c", LiteAction::Replace, &["x"]).unwrap();
    assert_eq!(values(&receive(&node, "c")), ["x0"]);
    sync(&node, "d", ADD, &["a"]).unwrap();
    let again = receive(&node, "d");
    assert_eq!((values(&again), again[0].attempt, again[0].lite_offset), (vec!["a1", "a2"], 2, Some(Offset(1))));

    let plain = node.receive_with(|request| request.consumer.group = GroupId("plain".to_owned())).unwrap();
    assert_eq!((plain.len(), plain[0].lite_offset), (6, None));
    node.commit(4);
    until("a reset of the group moves its lite topics", || values(&receive(&node, "d")) == ["a2"]);
}

#[scenario]
fn filtered_messages_and_dead_letters_do_not_block_a_lite_topic() {
    let node = start(&[]);
    sync(&node, "c", ADD, &["a"]).unwrap();
    produce(&node, &["a0", "a1", "a2"]);
    let filter = Filter::Tags(vec!["a1".to_owned()]);
    let got = node.receive_with(|request| (request.filter, request.count_max) = (filter, 1)).unwrap();
    assert_eq!(values(&got), ["a1"]);
    fail(&node, &got[0]);
    let next = node.receive_with(|request| (request.attempts_max, request.wait_max) = (1, TIMEOUT)).unwrap();
    assert_eq!(values(&next), ["a2"]);

    // A lite topic is received from whichever partition its producer chose.
    let mut waiting = pin!(node.broker.pop().receive(Receive { wait_max: TIMEOUT, ..request() }));
    assert!(node.runtime.block_on(async { waiting.as_mut().now_or_never() }).is_none());
    node.send_to(1, TimestampMs(1), "a3", None, &[(LITE_TOPIC_HEADER, "a")]);
    assert_eq!(values(&node.runtime.block_on(waiting).unwrap()), ["a3"]);
}

#[scenario]
fn subscription_starts_where_it_asks_and_an_exclusive_one_evicts() {
    let resets = [("lite.sub.reset.offset.exclusive", "true"), ("lite.sub.reset.offset.unsubscribe", "true")];
    let node = start(&[("lite.sub.model", "Exclusive"), resets[0], resets[1]]);
    produce(&node, &["a0", "b0", "a1", "a2"]);
    for (start, count) in [
        (LiteStart::End, 0),
        (LiteStart::Rewind(1), 1),
        // A repetition has no effect.
        (LiteStart::Rewind(1), 0),
        (LiteStart::At(Offset(1)), 2),
        (LiteStart::Rewind(u64::MAX), 3),
        (LiteStart::At(Offset(i64::MAX)), 0),
        (LiteStart::First, 3),
    ] {
        sync(&node, "c", LiteAction::Add(Some(start)), &["a"]).unwrap();
        assert_eq!(values(&receive(&node, "c")), ["a0", "a1", "a2"][3 - count..], "{start:?}");
    }
    assert_eq!(sync(&node, "d", ADD, &["a"]).unwrap().evicted, [("c".to_owned(), "a".to_owned())]);
    sync(&node, "c", LiteAction::Replace, &["a"]).unwrap();
    assert_eq!([receive(&node, "c").len(), receive(&node, "d").len()], [0, 3]);
    sync(&node, "d", LiteAction::Remove, &["a"]).unwrap();
    sync(&node, "c", LiteAction::Replace, &["a"]).unwrap();
    assert_eq!([receive(&node, "d").len(), receive(&node, "c").len()], [0, 3]);
}

#[scenario]
fn changing_the_binding_loses_no_message() {
    let node = Node::with_topic(&[("message.type", "LITE")]);
    for records in [batch(LITE_TOPIC_HEADER, [("v", "a b")]), batch("other", [("v", "a")])] {
        let request = ProducePartition { topic: topic(), partition: 0, records, is_pipelined: false };
        let produced =
            node.runtime.block_on(node.broker.partitions().produce(vec![request], Acks::Leader, Default::default()));
        assert!(matches!(produced[0], Err(BrokerError::InvalidRecord(_))), "{produced:?}");
    }
    produce(&node, &["a0", "b0", "a1", "b1"]);
    assert!(matches!(sync(&node, "c", ADD, &["a"]), Err(BrokerError::InvalidRequest(_))));
    acknowledge(&node, &receive(&node, "c")[..1]);

    node.configure(&[("lite.bind.topic", "t")]).unwrap();
    sync(&node, "c", ADD, &["a"]).unwrap();
    assert_eq!(values(&receive(&node, "c")), ["a1"]);

    node.configure(&[("lite.bind.topic", "t"), ("lite.sub.wildcard", "true")]).unwrap();
    assert_eq!(values(&node.receive(1, HOUR_MS)), ["b0"]);
    let next = receive(&node, "d");
    assert_eq!((values(&next), next[0].lite_offset), (vec!["a1"], Some(Offset(1))), "b1 waits for b0");
}

fn dispatch(node: &Node, value: &str, queues: &str, delivery: Delivery) -> Sent {
    let batch = batch(LIGHT_QUEUES_HEADER, [(value, queues)]);
    let message = SendMessage { topic: topic(), partition: 0, batch, delivery, has_light_queues: true };
    let sent = node.runtime.block_on(node.broker.partitions().send_messages(vec![message], TIMEOUT)).remove(0);
    node.broker.partitions().confirm(sent.unwrap()).unwrap()
}

#[scenario]
fn retention_of_a_light_queue_reads_no_more_rows_with_four_times_the_messages() {
    let [small, large] = [20, 80].map(|count| {
        let node = Node::start_with(|settings, options| {
            (settings.retention_check_interval, options.broker_groups) = (Duration::from_millis(50), 2);
        });
        node.create_topic("t", &[("retention.ms", "-1")]);
        for _ in 0..count {
            dispatch(&node, "kept", "%LMQ%a", Delivery::Now);
        }
        node.until_applied();
        rows_read_in(&node, Duration::from_secs(2))
    });
    assert!(small > 0 && large <= small + small / 8, "{small} and {large} rows");
}

/// Otherwise checks that are always interrupted would never reach it.
#[scenario]
fn some_retention_check_reaches_a_late_light_queue_first() {
    let node = Node::start_with(|settings, _| settings.retention_check_interval = Duration::from_secs(10));
    node.create_topic("t", &[("retention.ms", "-1")]);
    let host = first_partition(&node).0;
    let broker_group = node.broker.replication().group(host).unwrap();
    let one_step: Vec<_> = (0..512).map(|number| format!("%LMQ%m{number}")).collect();
    dispatch(&node, "between", &one_step.join(","), Delivery::Now);
    let [early, late] = ["%LMQ%a", "%LMQ%z"].map(|name| LightQueue { parent: None, name: name.to_owned() });
    let is_late_first = |end: i64| {
        dispatch(&node, "deleted", "%LMQ%a,%LMQ%z", Delivery::Now);
        let delete = node.broker.partitions().delete_records(topic(), 0, Some(Offset(end + 1)), TIMEOUT);
        node.runtime.block_on(delete).unwrap();
        let mut seen: Vec<[bool; 2]> = Vec::new();
        while !seen.contains(&[true, true]) {
            assert!(seen.len() < 200, "no check has trimmed both queues");
            // This takes the only slot between two steps of the check.
            let ranges = node.runtime.block_on(broker_group.scheduler().step(Work::Expiry, async {
                tokio::time::sleep(Duration::from_millis(250)).await;
                let pop = node.broker.pop();
                [pop.light_offsets(host, &early).await, pop.light_offsets(host, &late).await]
            }));
            seen.push(ranges.map(|range| range.unwrap().start == Offset(end)));
        }
        seen.contains(&[false, true])
    };
    assert!((1..=30).any(is_late_first));
}

#[scenario]
fn light_message_queue_follows_commits_and_retention() {
    let node = Node::start_with(|settings, _| settings.retention_check_interval = Duration::from_millis(10));
    node.create_topic("t", &[]);
    let (pop, (host, _)) = (node.broker.pop(), first_partition(&node));
    let queue = LightQueue { parent: None, name: "%LMQ%a".to_owned() };
    let pull = |offset| {
        let pull = LightPull {
            group: group(),
            broadcasting_client: None,
            broker_group: host,
            queue: queue.clone(),
            offset: Offset(offset),
            count_max: 9,
            bytes_max: usize::MAX,
            filter: Filter::All,
            wait_max: Duration::from_millis(HOUR_MS),
            client: Default::default(),
        };
        pop.pull_light(pull).map(|pulled| pulled.map(|pulled| pulled.messages[0].record.value.clone().unwrap()))
    };
    let half = dispatch(&node, "half", "%LMQ%a", Delivery::OnCommit { check_at: TimestampMs(i64::MAX) });
    dispatch(&node, "other", "%LMQ%b", Delivery::Now);
    dispatch(&node, "both", "%LMQ%b,%LMQ%a", Delivery::Now);
    assert_eq!(node.runtime.block_on(pull(0)).unwrap(), "both");
    let mut waiting = pin!(pull(1));
    assert!(node.runtime.block_on(async { waiting.as_mut().now_or_never() }).is_none());
    node.end(half.handle.unwrap(), Resolution::Commit).unwrap();
    assert_eq!(node.runtime.block_on(async { tokio::time::timeout(TIMEOUT, waiting).await }).unwrap().unwrap(), "half");

    for offset in [1, 3] {
        node.runtime.block_on(pop.commit_light(host, &queue, &group(), Offset(offset))).unwrap();
    }
    assert_eq!(node.runtime.block_on(pop.light_committed(host, &queue, &group())), Ok(Some(Offset(1))));
    node.runtime.block_on(node.broker.partitions().delete_records(topic(), 0, Some(Offset(2)), TIMEOUT)).unwrap();
    until("the index is trimmed", || offsets(&node, host, &queue) == (1..2));
    assert!(matches!(node.runtime.block_on(pull(0)), Err(BrokerError::OffsetOutOfRange { start: 1, .. })));
}

#[scenario]
fn empty_lite_topic_expires_and_its_subscriber_gets_the_next_one() {
    let node = Node::start_with(|settings, _| {
        (settings.retention_check_interval, settings.offsets_retention) =
            (Duration::from_millis(10), Duration::from_millis(1))
    });
    node.create_topic("t", &[("message.type", "LITE")]);
    node.configure(&[("lite.bind.topic", "t")]).unwrap();
    let (host, partition) = first_partition(&node);
    produce(&node, &["a0", "a1", "b0"]);
    sync(&node, "c", ADD, &["a"]).unwrap();
    fail(&node, &node.receive(1, HOUR_MS)[0]);
    node.runtime.block_on(node.broker.partitions().delete_records(topic(), 0, Some(Offset(2)), TIMEOUT)).unwrap();
    until("only b is left", || {
        let listed = node.runtime.block_on(node.broker.pop().light_queues(host, Some(partition), "", 9, None));
        listed.unwrap().iter().map(|queue| queue.name.as_str()).eq(["b"])
    });
    node.produce_to_first_partition(batch(LITE_TOPIC_HEADER, [("a2", "a")]));
    let got = node.receive_with(|request| request.wait_max = TIMEOUT).unwrap();
    assert_eq!((values(&got), got[0].lite_offset), (vec!["a2"], Some(Offset(0))));
}

#[scenario]
fn lite_topic_keeps_its_offsets_and_its_order_across_a_split() {
    let node = start(&[]);
    sync(&node, "c", ADD, &["a"]).unwrap();
    produce(&node, &["a0", "a1"]);
    let first = receive(&node, "c");
    acknowledge(&node, &first[..1]);

    node.split_off(first_partition(&node).1);
    node.produce_to_first_partition(batch(LITE_TOPIC_HEADER, [("a2", "a")]));
    sync(&node, "c", LiteAction::Replace, &["a"]).unwrap();
    assert!(receive(&node, "c").is_empty(), "a2 waits for a1");
    acknowledge(&node, &first[1..]);
    let next = node.receive_with(|request| request.wait_max = TIMEOUT).unwrap();
    assert_eq!((values(&next), next[0].lite_offset), (vec!["a2"], Some(Offset(2))));
}

#[scenario]
fn lite_cursors_and_light_message_queues_are_pending_state_for_a_link() {
    let assert_pending = |node: &Node, group: Option<&str>| {
        let pending = node.runtime.block_on(node.broker.mirrors().pending(["t".to_owned()].into())).unwrap();
        assert_eq!(
            pending["t"],
            [PendingState { kind: StateKind::LightQueues, group: group.map(str::to_owned), count: 2 }]
        );
    };
    let node = start(&[]);
    produce(&node, &["a0", "b0", "x0"]);
    sync(&node, "c", ADD, &["a", "b"]).unwrap();
    acknowledge(&node, &receive(&node, "c"));
    assert_pending(&node, Some("g"));
    drop(node);

    let node = Node::with_topic(&[]);
    let batch = batch(LIGHT_QUEUES_HEADER, [("a", "%LMQ%a,%LMQ%b")]);
    let message = SendMessage { topic: topic(), partition: 0, batch, delivery: Delivery::Now, has_light_queues: true };
    let _ = node.runtime.block_on(node.broker.partitions().send_messages(vec![message], TIMEOUT)).remove(0).unwrap();
    assert_pending(&node, None);
}
