//! The API for RocketMQ's classic clients: queues, pulls, locks and retries.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::messages::{
    BORN_TIME_HEADER, DELIVER_AT_HEADER, Delivery, Filter, MESSAGE_ID_HEADER, Pull, Pulled,
};
use duolog_broker::api::properties::{
    KIND_HEADER, ORIGIN_TOPIC_HEADER, PRODUCER_GROUP_HEADER, RETRIES_HEADER, derived_id,
};
use duolog_broker::api::queues::{Queue, Resend, SendBack};
use duolog_broker::api::{ConfigEdit, TopicRef};
use duolog_record::{BatchBuilder, Record};
use duolog_simulator::scenario;
use duolog_types::{BrokerGroupId, Offset, TimestampMs, TopicPartition};
use futures_util::future::join_all;

use crate::common::{Node, TIMEOUT, batch_at, topic, until};
use crate::deferred::node::{after, now};
use crate::pop::node::group;

const RETRIES: &str = "%RETRY%g";
const DEAD_LETTERS: &str = "%DLQ%g";

/// The queue of partition 0 of topic "t".
fn first_queue(node: &Node) -> Queue {
    let topic = node.broker.metadata().topic_head(&topic()).unwrap().id;
    node.broker.metadata().queue_of(TopicPartition { topic, partition: 0 }).unwrap()
}

fn pull(node: &Node, queue: &Queue, offset: i64, bytes_max: usize) -> Pulled {
    let pull = Pull {
        group: group(),
        topic: TopicRef::Id(queue.partition.topic),
        partition: queue.partition.partition.cast_signed(),
        offset: Offset(offset),
        count_max: 16,
        bytes_max,
        filter: Filter::All,
        wait_max: Duration::from_secs(30),
        client: Default::default(),
    };
    node.runtime.block_on(node.broker.partitions().pull(pull)).unwrap()
}

fn lock(node: &Node, owner: &str, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
    node.runtime.block_on(node.broker.locks().lock_queues(group(), owner.to_owned(), partitions.to_vec())).unwrap()
}

/// Sends a message back with a delay of one second and a limit of two retries.
fn send_back(node: &Node, queue: &Queue, offset: i64) -> Result<(), BrokerError> {
    node.runtime.block_on(node.broker.pop().send_back(SendBack {
        group: group(),
        partition: queue.partition,
        offset: Offset(offset),
        delay_level: 1,
        retries_max: Some(2),
    }))
}

/// All values of a header.
fn header<'a>(record: &'a Record, name: &str) -> Vec<&'a str> {
    let found = record.headers.iter().filter(|header| header.key == name.as_bytes());
    found.map(|header| std::str::from_utf8(header.value.as_deref().unwrap()).unwrap()).collect()
}

#[scenario]
fn queues_are_numbered_per_broker_group_and_found_by_every_address() {
    let node = Node::with_topic(&[]);
    node.create_topic_of("u", 4, &[]);
    let (one, two) = (BrokerGroupId(1), BrokerGroupId(2));
    assert_eq!(node.broker.metadata().queue_counts("u"), Ok(vec![(one, 2), (two, 2)]));
    let queues = node.broker.metadata().queues("u").unwrap();
    let addresses: Vec<_> = queues.iter().map(|queue| (queue.broker, queue.id)).collect();
    assert_eq!(addresses, [(one, 0), (one, 1), (two, 0), (two, 1)]);
    for queue in queues {
        assert_eq!((queue.number, queue.id), (2 + queue.partition.partition, queue.partition.partition / 2));
        assert_eq!(node.broker.metadata().queue("u", queue.broker, queue.id).as_ref(), Ok(&queue));
        assert_eq!(node.broker.metadata().queue_of(queue.partition).as_ref(), Some(&queue));
        assert_eq!(node.broker.metadata().queue_by_number(queue.number), Some(queue));
    }
    assert!(matches!(
        node.broker.metadata().queue("u", one, 2),
        Err(BrokerError::UnknownPartition { partition: 2, .. })
    ));
    assert!(matches!(node.broker.metadata().queue("v", one, 0), Err(BrokerError::UnknownTopic(_))));
    node.runtime.block_on(node.broker.controller().delete_topics(vec![topic()], TIMEOUT)).remove(0).unwrap();
    assert_eq!(
        (node.broker.metadata().queue_by_number(0), node.broker.metadata().topic_names()),
        (None, vec!["u".to_owned()])
    );
}

#[scenario]
fn batch_gets_consecutive_offsets_and_a_pull_ends_at_its_byte_limit() {
    let node = Node::with_topic(&[]);
    let mut builder = BatchBuilder::new();
    for _ in 0..4 {
        builder.push(now(), None, Some([0_u8; 10_000].as_slice())).unwrap();
    }
    let batch = builder.build().unwrap().into_bytes();
    let offsets = [(); 2].map(|()| node.send_batch(batch.clone(), Delivery::Now).unwrap().offset);
    assert_eq!(offsets, [Some(Offset(0)), Some(Offset(4))]);
    assert!(matches!(node.send_batch(batch, Delivery::At(after(60_000))), Err(BrokerError::InvalidRecord(_))));
    node.runtime.block_on(node.broker.partitions().delete_records(topic(), 0, Some(Offset(1)), TIMEOUT)).unwrap();
    for (bytes_max, count) in [(0, 1), (15_000, 2), (usize::MAX, 7)] {
        let pulled = pull(&node, &first_queue(&node), 1, bytes_max);
        assert_eq!((pulled.records.len() as i64, pulled.next_offset), (count, Offset(1 + count)));
        assert_eq!((pulled.log_start_offset, pulled.last_stable_offset), (Offset(1), Offset(8)));
    }
}

#[scenario]
fn lock_has_one_owner_among_concurrent_requests_and_in_the_next_term() {
    let node = Node::with_topic(&[]);
    let partitions = [first_queue(&node).partition];
    let requests =
        (0..8).map(|owner| node.broker.locks().lock_queues(group(), format!("c{owner}"), partitions.to_vec()));
    let held = node.runtime.block_on(join_all(requests));
    let winners: Vec<usize> = (0..8).filter(|owner| !held[*owner].as_ref().unwrap().is_empty()).collect();
    assert_eq!(winners.len(), 1, "{held:?}");
    let owner = format!("c{}", winners[0]);

    let node = node.restart();
    let try_other =
        || node.runtime.block_on(node.broker.locks().lock_queues(group(), "other".into(), partitions.to_vec()));
    until("the topic is loaded and served", || {
        node.broker.metadata().queue_of(partitions[0]).is_some() && try_other().is_ok()
    });
    assert!(lock(&node, "other", &partitions).is_empty());
    let missing = TopicPartition { partition: 9, ..partitions[0] };
    assert_eq!(lock(&node, &owner, &[partitions[0], missing]), partitions);
    node.runtime.block_on(node.broker.locks().unlock_queues(group(), owner.clone(), partitions.to_vec())).unwrap();
    assert_eq!(lock(&node, "other", &partitions), partitions);
    assert!(lock(&node, &owner, &partitions).is_empty());
}

#[scenario]
fn concurrent_callers_get_a_retry_queue_in_each_data_group() {
    let (node, group) = (Node::start(), group());
    let expected = Ok(vec![(BrokerGroupId(1), 1), (BrokerGroupId(2), 1)]);
    let ensure = || async {
        node.broker.pop().ensure_retry_topic(&group).await?;
        node.broker.metadata().queue_counts(RETRIES)
    };
    for counts in node.runtime.block_on(join_all((0..8).map(|_| ensure()))) {
        assert_eq!(counts, expected);
    }
    node.runtime
        .block_on(node.broker.controller().delete_topics(vec![TopicRef::Name(RETRIES.into())], TIMEOUT))
        .remove(0)
        .unwrap();
    node.create_topic_of(RETRIES, 1, &[("message.type", "MIXED")]);
    assert_eq!(node.runtime.block_on(ensure()), expected, "an operator's smaller topic grows");
}

#[scenario]
fn message_is_retried_until_the_limit_and_then_becomes_a_dead_letter() {
    let node = Node::with_topic(&[]);
    node.create_topic(RETRIES, &[("message.type", "MIXED"), ("max.message.bytes", "1000")]);
    let (value, far) = ("x".repeat(2_000), after(3_600_000).to_string());
    let headers = [
        ("a", "1"),
        (ORIGIN_TOPIC_HEADER, "other"),
        (DELIVER_AT_HEADER, far.as_str()),
        (KIND_HEADER, "TRANSACTION"),
        (PRODUCER_GROUP_HEADER, "p"),
    ];
    node.send_at(TimestampMs(7), &value, Some("key"), &headers);
    let (mut queue, mut offset) = (first_queue(&node), 0);
    for (topic, at, retries, delay_ms) in
        [(RETRIES, 0, "1", 1_000), (RETRIES, 1, "2", 1_000), (DEAD_LETTERS, 0, "3", 0)]
    {
        let due = after(delay_ms);
        send_back(&node, &queue, offset).unwrap();
        (queue, offset) = (node.broker.metadata().queue(topic, queue.broker, 0).unwrap(), at);
        let copy = pull(&node, &queue, offset, usize::MAX).records.remove(0);
        assert!(now() >= due, "retry {retries} is early");
        assert_eq!((copy.key.as_deref(), copy.value.as_deref()), (Some(b"key".as_slice()), Some(value.as_bytes())));
        for (name, expected) in [
            ("a", "1"),
            (RETRIES_HEADER, retries),
            (ORIGIN_TOPIC_HEADER, "t"),
            (MESSAGE_ID_HEADER, &derived_id(first_queue(&node).partition, Offset(0))),
            (BORN_TIME_HEADER, "7"),
        ] {
            assert_eq!(header(&copy, name), [expected], "{name} of retry {retries}");
        }
        for name in [DELIVER_AT_HEADER, KIND_HEADER, PRODUCER_GROUP_HEADER] {
            assert!(header(&copy, name).is_empty(), "{name}");
        }
    }
}

#[scenario]
fn send_back_rejects_a_deleted_message_and_a_future_one() {
    let node = Node::with_topic(&[]);
    node.send_each(&["a", "b"]);
    node.runtime.block_on(node.broker.partitions().delete_records(topic(), 0, Some(Offset(1)), TIMEOUT)).unwrap();
    for offset in [0, 2] {
        assert!(matches!(send_back(&node, &first_queue(&node), offset), Err(BrokerError::OffsetOutOfRange { .. })));
    }
    assert_eq!(node.broker.metadata().topic_names(), ["t"]);
}

#[scenario]
fn resent_message_is_a_dead_letter_beyond_the_limit_or_from_an_orderly_group() {
    let (node, broker_group) = (Node::start(), BrokerGroupId(2));
    let resend = |retries, retries_max| {
        let (batch, deliver_at) = (batch_at(now(), b"a"), Some(after(3_600_000)));
        let request = Resend { group: group(), broker_group, batch, retries, retries_max, deliver_at };
        let sent = node.runtime.block_on(node.broker.pop().resend(request)).unwrap();
        let queue = node.broker.metadata().queue_of(sent.partition).unwrap();
        assert_eq!((queue.broker, sent.handle.is_some()), (broker_group, &*queue.topic == RETRIES));
        queue.topic.to_string()
    };
    assert_eq!([resend(2, Some(2)), resend(3, Some(2))], [RETRIES, DEAD_LETTERS]);
    let edit = ConfigEdit::Replacement(vec![("retry.max.times".to_owned(), "3".to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_group_config(group(), edit, false)).unwrap();
    assert_eq!([resend(3, None), resend(4, None)], [RETRIES, DEAD_LETTERS]);
    assert_eq!([resend(4, Some(4)), resend(3, Some(2))], [RETRIES, DEAD_LETTERS], "the client's limit comes first");
    lock(&node, "a", &[node.broker.metadata().queue(RETRIES, broker_group, 0).unwrap().partition]);
    assert_eq!(resend(1, None), DEAD_LETTERS);
}
