//! Highly compressed batches. Only a single record above 64 MiB is skipped, and it blocks no consumer.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::messages::DeliveredMessage;
use duolog_broker::api::{Acks, ProducePartition};
use duolog_record::{BatchBuilder, Compression};
use duolog_simulator::{pass, scenario};
use duolog_types::{Offset, TimestampMs};

use crate::common::{Node, pull_request};
use crate::pop::node::{HOUR_MS, topic, values};

/// One record of 65 MiB.
fn unreadable() -> Bytes {
    static BATCH: LazyLock<Bytes> = LazyLock::new(|| {
        let mut builder = BatchBuilder::new().compression(Compression::Zstd);
        builder.push(TimestampMs(1), None, Some(&vec![0; 65 << 20])).unwrap();
        builder.build().unwrap().into_bytes()
    });
    BATCH.clone()
}

const LARGE_RECORDS: (&str, &str) = ("max.decompressed.message.bytes", "100000000");

#[scenario]
fn default_topic_rejects_a_record_that_some_consumer_cannot_get() {
    let node = Node::with_topic(&[]);
    let produce = ProducePartition { topic: topic(), partition: 0, records: unreadable(), is_pipelined: false };
    let results =
        node.runtime.block_on(node.broker.partitions().produce(vec![produce], Acks::Leader, Default::default()));
    let error = results[0].clone().unwrap_err().to_string();
    assert!(error.contains("max.decompressed.message.bytes"), "{error}");
}

#[scenario]
fn pop_skips_undecompressable_batch() {
    for message_type in ["NORMAL", "FIFO"] {
        let node = Node::with_topic(&[("message.type", message_type), LARGE_RECORDS]);
        node.produce_to_first_partition(unreadable());
        assert!(node.receive(16, HOUR_MS).is_empty(), "{message_type}");
        node.send("a", Some("key"), &[]);
        node.produce_to_first_partition(unreadable());
        node.send("b", Some("other"), &[]);
        assert_eq!(values(&node.receive(16, HOUR_MS)), ["a", "b"], "{message_type}");
        // More than are read at a time.
        for _ in 0..20 {
            node.produce_to_first_partition(unreadable());
        }
        node.send("c", Some("another"), &[]);
        assert_eq!(values(&node.receive(1, HOUR_MS)), ["c"], "{message_type}");
        let metrics = node.broker.operations().render_metrics();
        let is_counted =
            |line: &str| line.starts_with("duolog_broker_group_oversized_records_total{") && !line.ends_with(" 0");
        assert!(metrics.lines().any(is_counted), "{metrics}");
    }
}

#[scenario]
fn pull_skips_undecompressable_batch() {
    let node = Node::with_topic(&[LARGE_RECORDS]);
    node.produce_to_first_partition(unreadable());
    node.send("a", None, &[]);
    node.produce_to_first_partition(unreadable());
    let pull = |offset| node.runtime.block_on(node.broker.partitions().pull(pull_request(offset))).unwrap();
    let first = pull(Offset(0));
    assert_eq!(first.records.iter().map(|record| record.offset).collect::<Vec<_>>(), [Offset(1)]);
    let rest = pull(Offset(2));
    assert_eq!((rest.records.len(), rest.next_offset), (0, Offset(3)));
}

#[scenario]
fn every_record_of_a_batch_of_any_size_is_delivered() {
    let node = Node::with_topic(&[]);
    let mut builder = BatchBuilder::new().compression(Compression::Zstd);
    for _ in 0..20 {
        builder.push(TimestampMs(1), None, Some(&vec![0; 4 << 20])).unwrap();
    }
    let produce = ProducePartition {
        topic: topic(),
        partition: 0,
        records: builder.build().unwrap().into_bytes(),
        is_pipelined: false,
    };
    let _ = node
        .runtime
        .block_on(node.broker.partitions().produce(vec![produce], Acks::Leader, Default::default()))
        .swap_remove(0)
        .unwrap();
    node.send("after", None, &[]);
    let mut received = Vec::new();
    while received.last() != Some(&20) {
        received.extend(node.receive(16, HOUR_MS).iter().map(|message| message.record.offset.0));
    }
    assert_eq!(received, (0..=20).collect::<Vec<_>>());
}

/// A few kilobytes may decompress to gigabytes.
#[scenario]
fn highly_compressed_records_are_delivered_in_small_batches() {
    const BATCHES: usize = 8;
    let node = Node::with_topic(&[LARGE_RECORDS]);
    for _ in 0..BATCHES {
        let mut builder = BatchBuilder::new().compression(Compression::Zstd);
        builder.push(TimestampMs(1), None, Some(&vec![0; 16 << 20])).unwrap();
        node.produce_to_first_partition(builder.build().unwrap().into_bytes());
    }
    let offsets =
        |received: &[DeliveredMessage]| received.iter().map(|message| message.record.offset.0).collect::<Vec<_>>();
    let first = node.receive(16, 1);
    assert_eq!(offsets(&first), [0, 1], "32 MiB and a little");
    pass(Duration::from_millis(10));
    assert_eq!(offsets(&node.receive(16, 1)), [0, 1], "due again, before what follows");
    pass(Duration::from_millis(10));
    let mut received = Vec::new();
    while received.len() < BATCHES {
        let some = node.receive(16, HOUR_MS);
        assert_eq!(some.len(), 2);
        received.extend(offsets(&some));
    }
    assert_eq!(received, (0..BATCHES as i64).collect::<Vec<_>>());
}
