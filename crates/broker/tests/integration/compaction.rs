//! Compacted topics through the broker API.

use std::time::Duration;

use bytes::Bytes;
use duolog_broker::BrokerError;
use duolog_broker::api::lite::{LIGHT_QUEUES_HEADER, LightQueue};
use duolog_broker::api::messages::{Delivery, SendMessage};
use duolog_broker::api::search::{Criterion, Search};
use duolog_broker::api::{Acks, ConfigChange, ConfigEdit, EpochCheck, OffsetQuery, ProducePartition};
use duolog_record::{BatchBuilder, Compression, RecordBatch, RecordHeader};
use duolog_resources::PoolKind;
use duolog_simulator::scenario;
use duolog_types::{Offset, ProducerEpoch, ProducerId, TimestampMs, TopicPartition};

use crate::common::{Node, TIMEOUT, batch_at, fetch_request, light_pull_request, pull_request, topic, until};
use crate::pop::node::{HOUR_MS, values};

/// Configs with which every record is due at once. Retention would delete the tests' records, whose timestamps are old.
const EAGER: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("retention.ms", "-1")];

fn node_with(configs: &[(&str, &str)]) -> Node {
    let node = Node::start_with(|settings, _| {
        settings.retention_check_interval = Duration::from_millis(100);
        settings.compaction_check_interval = Duration::from_millis(100);
    });
    node.create_topic_of("t", 1, configs);
    node
}

fn set(node: &Node, key: &str, value: &str) {
    let edit = ConfigEdit::Changes(vec![ConfigChange::Set(key.to_owned(), value.to_owned())]);
    node.runtime.block_on(node.broker.controller().alter_topic_config("t".to_owned(), edit, false)).unwrap();
}

/// A batch of keys and values. The records have the timestamps `first_time`, `first_time + 1` and so on.
fn keyed(mut builder: BatchBuilder, first_time: i64, records: &[(&str, Option<&str>)]) -> Bytes {
    for ((key, value), time) in records.iter().zip(first_time..) {
        builder.push(TimestampMs(time), Some(key.as_bytes()), value.map(str::as_bytes)).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

fn produce(node: &Node, records: Bytes) -> Result<i64, BrokerError> {
    let request = ProducePartition { topic: topic(), partition: 0, records, is_pipelined: false };
    let produced = node
        .runtime
        .block_on(node.broker.partitions().produce(vec![request], Acks::All { timeout: TIMEOUT }, Default::default()))
        .remove(0);
    produced.and_then(|result| node.broker.partitions().confirm(result)).map(|produced| produced.base_offset.0)
}

fn batches(node: &Node, from: i64) -> Result<Vec<RecordBatch>, BrokerError> {
    let fetched =
        node.runtime.block_on(node.broker.partitions().fetch(fetch_request(0, from, 1 << 20, 0))).remove(0)?;
    Ok(fetched.records.into_iter().map(|bytes| RecordBatch::parse(bytes).unwrap()).collect())
}

/// Waits until a fetch from `from` returns the records at these offsets.
fn until_offsets(node: &Node, from: i64, expected: &[i64]) {
    let offsets = |batches: Vec<RecordBatch>| -> Vec<i64> {
        batches
            .iter()
            .flat_map(|batch| batch.records(1 << 20).unwrap())
            .map(|record| record.unwrap().offset.0)
            .collect()
    };
    until(&format!("the offsets are {expected:?}"), || {
        batches(node, from).is_ok_and(|found| offsets(found) == expected)
    });
}

fn offset(node: &Node, query: OffsetQuery) -> i64 {
    node.runtime
        .block_on(node.broker.partitions().list_offset(topic(), 0, query, EpochCheck::default()))
        .unwrap()
        .offset
        .0
}

#[scenario]
fn readers_pass_over_gaps_in_every_codec() {
    for codec in Compression::ALL {
        let node = node_with(&EAGER);
        let builder =
            |sequence| BatchBuilder::new().compression(codec).producer(ProducerId(7), ProducerEpoch(0), sequence);
        let first = keyed(builder(0), 900, &[("a", Some("a0"))]);
        produce(&node, first.clone()).unwrap();
        produce(&node, keyed(builder(1), 10, &[("b", Some("b1")), ("c", Some("c2")), ("b", Some("b3")), ("d", None)]))
            .unwrap();
        produce(&node, keyed(builder(5), 20, &[("a", Some("a5")), ("d", Some("d6"))])).unwrap();
        until_offsets(&node, 0, &[2, 3, 5, 6]);
        // The producer's state outlives its batches.
        assert_eq!(produce(&node, first), Ok(0));
        let node = node.restart();
        until_offsets(&node, 0, &[2, 3, 5, 6]);
        let kept = batches(&node, 0).unwrap();
        assert_eq!((kept[0].view().compression(), kept[0].end_offset()), (Ok(codec), Offset(5)));
        let size_bytes = kept.iter().map(|batch| batch.size_bytes() as u64).sum::<u64>();
        assert_eq!(node.broker.partitions().log_dir().unwrap().partitions[0].size_bytes, size_bytes);
        let at = |time| OffsetQuery::AtOrAfter(TimestampMs(time));
        let queries = [OffsetQuery::Earliest, at(0), at(13), at(22), OffsetQuery::MaxTimestamp, OffsetQuery::Latest];
        assert_eq!(queries.map(|query| offset(&node, query)), [0, 2, 5, -1, 6, 7]);
        let pulled = node.runtime.block_on(node.broker.partitions().pull(pull_request(Offset(4)))).unwrap();
        assert_eq!((pulled.records.len(), pulled.next_offset), (2, Offset(7)));
        assert_eq!(values(&node.receive(16, HOUR_MS)), ["c2", "b3", "a5", "d6"]);
    }
}

/// A pull takes 16 records. Batches and gaps are both shorter and longer than that.
#[scenario]
fn pull_is_full_from_every_offset() {
    let node = node_with(&EAGER);
    for keys in [0..40, 100..140, 40..41, 41..44, 100..140, 10..15] {
        let keys: Vec<String> = keys.map(|key: u32| key.to_string()).collect();
        let records: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("value"))).collect();
        produce(&node, keyed(BatchBuilder::new(), 1, &records)).unwrap();
    }
    let kept: Vec<i64> = (0..10).chain(15..40).chain(80..129).collect();
    until_offsets(&node, 0, &kept);
    for from in 0..129 {
        let pulled = node.runtime.block_on(node.broker.partitions().pull(pull_request(Offset(from)))).unwrap();
        let expected: Vec<i64> = kept.iter().copied().filter(|offset| *offset >= from).take(16).collect();
        assert_eq!(pulled.records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), expected, "from {from}");
        assert_eq!(pulled.next_offset.0, expected.last().unwrap() + 1, "from {from}");
    }
}

#[scenario]
fn a_live_change_compacts_an_idle_partition_until_its_tombstone_is_gone() {
    let node = node_with(&[("retention.ms", "-1"), ("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0")]);
    produce(&node, batch_at(TimestampMs(1), b"no key")).unwrap();
    produce(&node, keyed(BatchBuilder::new(), 1, &[("a", Some("a1")), ("b", Some("b2"))])).unwrap();
    produce(&node, keyed(BatchBuilder::new(), 1, &[("a", None), ("d", None)])).unwrap();
    set(&node, "cleanup.policy", "compact");
    // The last record stays, so that consumers reach the log end.
    until_offsets(&node, 0, &[2, 4]);
    assert_eq!(produce(&node, keyed(BatchBuilder::new(), 1, &[("c", Some("c5"))])), Ok(5));
}

#[scenario]
fn only_the_delete_policy_allows_retention_and_delete_records() {
    let node = node_with(&[EAGER[0], EAGER[1], ("retention.ms", "1")]);
    assert_eq!(produce(&node, batch_at(TimestampMs(1), b"no key")), Err(BrokerError::MissingKeys { records: vec![0] }));
    for key in ["a", "b", "b", "c"] {
        produce(&node, keyed(BatchBuilder::new(), 1, &[(key, Some("value"))])).unwrap();
    }
    until_offsets(&node, 0, &[0, 2, 3]);
    let delete =
        || node.runtime.block_on(node.broker.partitions().delete_records(topic(), 0, Some(Offset(1)), TIMEOUT));
    assert!(matches!(delete(), Err(BrokerError::PolicyViolation(_))));
    set(&node, "retention.ms", "-1");
    set(&node, "cleanup.policy", "compact,delete");
    assert_eq!(delete(), Ok(Offset(1)));
    until_offsets(&node, 1, &[2, 3]);
    set(&node, "retention.bytes", "1");
    until("size retention keeps the last batch", || offset(&node, OffsetQuery::Earliest) == 3);
}

#[scenario]
fn a_delayed_message_supersedes_and_is_superseded_at_its_offset() {
    let node = node_with(&[EAGER[0], EAGER[1], EAGER[2], ("message.type", "MIXED")]);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    node.send("first", Some("a"), &[]);
    let (batch, due) = (keyed(BatchBuilder::new(), 1, &[("a", Some("delayed"))]), now.as_millis() as i64 + 500);
    let message = SendMessage {
        topic: topic(),
        partition: 0,
        batch,
        delivery: Delivery::At(TimestampMs(due)),
        has_light_queues: false,
    };
    let _ = node.runtime.block_on(node.broker.partitions().send_messages(vec![message], TIMEOUT)).remove(0).unwrap();
    until_offsets(&node, 0, &[1]);
    let delivered = node.receive(1, HOUR_MS);
    assert_eq!(values(&delivered), ["delayed"]);
    node.send("last", Some("a"), &[]);
    until_offsets(&node, 0, &[2]);
    // A delivered message that compaction removed counts as consumed.
    node.runtime
        .block_on(node.broker.pop().change_invisible(crate::pop::node::consumer(), delivered[0].receipt, 0))
        .unwrap();
    assert_eq!(values(&node.receive(16, HOUR_MS)), ["last"]);
}

#[scenario]
fn fetch_that_waits_during_a_compaction_returns_the_new_value() {
    let node = Node::start_with(|settings, options| {
        settings.compaction_check_interval = Duration::from_millis(100);
        options.log.tail_cache_bytes = 1;
    });
    node.create_topic_of("t", 1, &EAGER);
    let write = |value| produce(&node, keyed(BatchBuilder::new(), 900, &[("a", Some(value))])).unwrap();
    write("a0");
    until_offsets(&node, 0, &[write("a1")]);

    let request = fetch_request(0, 0, 1 << 20, 0);
    let whole_pool = request.client.count(PoolKind::Responses, request.client.limit_bytes(PoolKind::Responses));
    let mut fetch = Box::pin(node.broker.partitions().fetch(request));
    assert!(node.runtime.block_on(async { futures_util::poll!(&mut fetch).is_pending() }));
    until_offsets(&node, 0, &[write("a2")]);
    drop(whole_pool);

    let mut fetched = node.runtime.block_on(fetch).remove(0).unwrap();
    assert_eq!(fetched.high_watermark, Offset(3));
    assert_eq!(RecordBatch::parse(fetched.records.pop().unwrap()).unwrap().end_offset(), Offset(3));
}

fn topic_partition(node: &Node, partition: u32) -> TopicPartition {
    TopicPartition { topic: node.broker.metadata().topic_head(&topic()).unwrap().id, partition }
}

#[scenario]
fn pull_that_waits_during_a_compaction_returns_the_new_value() {
    let node = node_with(&EAGER);
    let write = |value| produce(&node, keyed(BatchBuilder::new(), 900, &[("a", Some(value))])).unwrap();
    write("a0");

    let request = pull_request(Offset(0));
    let whole_pool = request.client.count(PoolKind::Responses, request.client.limit_bytes(PoolKind::Responses));
    let mut pull = Box::pin(node.broker.partitions().pull(request));
    assert!(node.runtime.block_on(async { futures_util::poll!(&mut pull).is_pending() }));
    until_offsets(&node, 0, &[write("a1")]);
    drop(whole_pool);

    let pulled = node.runtime.block_on(pull).unwrap();
    assert_eq!(pulled.last_stable_offset, Offset(2));
    assert_eq!(Vec::from_iter(pulled.records.iter().map(|record| record.offset.0)), [1]);
}

#[scenario]
fn light_pull_that_waits_during_a_compaction_returns_the_new_value() {
    let node = node_with(&EAGER);
    let host = node.broker.metadata().host_of(topic_partition(&node, 0)).unwrap();
    let queue = LightQueue { parent: None, name: "%LMQ%a".to_owned() };
    let mut builder = BatchBuilder::new();
    let headers = [RecordHeader::text(LIGHT_QUEUES_HEADER, "%LMQ%a")];
    builder.push_with_headers(TimestampMs(900), Some(b"a"), Some(b"value"), &headers).unwrap();
    let batch = builder.build().unwrap().into_bytes();
    let message = SendMessage { topic: topic(), partition: 0, batch, delivery: Delivery::Now, has_light_queues: true };
    let send = || {
        let sent = node.runtime.block_on(node.broker.partitions().send_messages(vec![message.clone()], TIMEOUT));
        assert!(sent[0].is_ok(), "{sent:?}");
    };
    send();
    until("the message is applied", || {
        node.runtime.block_on(node.broker.pop().light_offsets(host, &queue)) == Ok(Offset(0)..Offset(1))
    });

    let request = light_pull_request(host, queue);
    let whole_pool = request.client.count(PoolKind::Responses, request.client.limit_bytes(PoolKind::Responses));
    let mut pull = Box::pin(node.broker.pop().pull_light(request));
    assert!(node.runtime.block_on(async { futures_util::poll!(&mut pull).is_pending() }));
    send();
    until_offsets(&node, 0, &[1]);
    drop(whole_pool);

    let pulled = node.runtime.block_on(pull).unwrap();
    assert_eq!(pulled.offsets.end, Offset(2));
    assert_eq!(Vec::from_iter(pulled.messages.iter().map(|message| message.queue_offset.0)), [1]);
}

#[scenario]
fn search_during_a_compaction_finds_the_new_value() {
    let node = Node::start_with(|settings, _| settings.compaction_check_interval = Duration::from_millis(100));
    node.create_topic("t", &EAGER);
    let send = |partition| node.send_to(partition, TimestampMs(900), "value", Some("a"), &[]);
    send(0);
    send(1);

    let request = Search {
        // The search yields after its read of the first one.
        partitions: vec![topic_partition(&node, 1), topic_partition(&node, 0)],
        criterion: Criterion::Key("a".to_owned()),
        times: None,
        count_max: 32,
        bytes_max: 1 << 20,
        time_max: TIMEOUT,
    };
    let mut search = Box::pin(node.broker.partitions().search(&request));
    assert!(node.runtime.block_on(async { futures_util::poll!(&mut search).is_pending() }));
    send(0);
    until_offsets(&node, 0, &[1]);

    let records = node.runtime.block_on(search).unwrap().records;
    let mut matches = Vec::from_iter(records.iter().map(|(at, record)| (at.partition, record.offset.0)));
    matches.sort_unstable();
    assert_eq!(matches, [(0, 1), (1, 0)]);
}
