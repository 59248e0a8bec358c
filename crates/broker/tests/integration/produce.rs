//! Produce on a real node. The expected results are those of Kafka 4.4.0.

use std::time::Duration;

use duolog_broker::api::{
    Acks, EpochCheck, ItemResult, OffsetQuery, ProducePartition, Produced, TopicRef, Unconfirmed,
};
use duolog_broker::{Broker, BrokerError};
use duolog_record::patch::set_timestamp;
use duolog_record::{BatchBuilder, Compression, RecordBatch, TimestampKind};
use duolog_simulator::{TICK, scenario};
use duolog_types::{ProducerEpoch, ProducerId, TimestampMs};
use futures_util::future::{join, try_join_all};
use tokio::time::{Instant, advance, sleep};

use crate::common::{Node, TIMEOUT, topic, until};

const ALL: Acks = Acks::All { timeout: TIMEOUT };

fn batch(mut builder: BatchBuilder, timestamps: &[i64], value_bytes: usize) -> RecordBatch {
    for timestamp in timestamps {
        builder.push(TimestampMs(*timestamp), None, Some(&vec![0; value_bytes])).unwrap();
    }
    builder.build().unwrap()
}

fn produce(node: &Node, topic: &str, batch: RecordBatch, acks: Acks) -> ItemResult<Produced> {
    node.broker.partitions().confirm(submit(node, topic, batch, acks)?)
}

fn submit(node: &Node, topic: &str, batch: RecordBatch, acks: Acks) -> ItemResult<Unconfirmed<Produced>> {
    let request = ProducePartition {
        topic: TopicRef::Name(topic.to_owned()),
        partition: 0,
        records: batch.into_bytes(),
        is_pipelined: false,
    };
    node.runtime.block_on(node.broker.partitions().produce(vec![request], acks, Default::default())).swap_remove(0)
}

fn list_offset(node: &Node, topic: &str, query: OffsetQuery) -> i64 {
    let found = node.broker.partitions().list_offset(TopicRef::Name(topic.to_owned()), 0, query, EpochCheck::default());
    node.runtime.block_on(found).unwrap().offset.0
}

#[scenario]
fn samples_show_traffic_and_latency_in_the_mode_of_the_topic() {
    let node = Node::with_topic(&[("duolog.flush", "async")]);
    let produced =
        || node.broker.operations().activity_history(None).into_iter().find(|sample| sample.rates.records_in > 0.0);
    // The first sample is the baseline of an idle node.
    until("there is a sample", || !node.broker.operations().activity_history(None).is_empty());
    assert_eq!(node.broker.operations().activity_history(None)[0].produce_latency, None);
    produce(&node, "t", batch(BatchBuilder::new(), &[1, 2, 3], 1_000), ALL).unwrap();
    until("a sample has the batch", || produced().is_some());

    let sample = produced().unwrap();
    assert!((1_000.0..1_100.0).contains(&(sample.rates.bytes_in / sample.rates.records_in)), "{sample:?}");
    let measured = sample.produce_latency_by_mode.iter().filter(|(_, latency)| latency.is_some());
    assert_eq!(measured.map(|(mode, _)| mode.to_string()).collect::<Vec<_>>(), ["sync/async"]);
    assert!(node.broker.operations().activity_history(Some(sample.time)).iter().all(|later| later.time > sample.time));
    let topics = node.broker.operations().topic_activity().unwrap();
    let topic = topics[&node.broker.metadata().topic(&TopicRef::Name("t".to_owned())).unwrap().id];
    assert!(topic.rates.records_in > 0.0 && topic.produce_latency.is_some_and(|latency| latency.count == 1));
}

#[scenario]
fn producers_of_a_partition_show_every_acknowledged_batch() {
    let node = Node::with_topic(&[("duolog.flush", "async")]);
    for sequence in 0..3 {
        let builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
        produce(&node, "t", batch(builder, &[1], 1), ALL).unwrap();
        let producers = node.runtime.block_on(node.broker.partitions().producers(topic(), 0)).unwrap();
        assert_eq!(Vec::from_iter(producers.iter().map(|producer| producer.last_sequence)), [sequence]);
    }
}

#[scenario]
fn sequencer_lingers_after_many_senders_only_if_it_wakes_up_late() {
    const LINGER: Duration = Duration::from_millis(10);
    async fn send(broker: Broker) -> Duration {
        let (records, sent_at) = (batch(BatchBuilder::new(), &[1], 1).into_bytes(), Instant::now());
        let request =
            ProducePartition { topic: TopicRef::Name("t".to_owned()), partition: 0, records, is_pipelined: false };
        let _ = broker.partitions().produce(vec![request], ALL, Default::default()).await.swap_remove(0).unwrap();
        sent_at.elapsed()
    }
    let node = Node::start_with(|settings, _| settings.produce_linger_max = LINGER);
    node.create_topic("t", &[]);
    for (wake_up_delay, expected) in [(Duration::ZERO, Duration::ZERO), (TICK / 4, LINGER)] {
        let broker = node.broker.clone();
        let senders = async move {
            for _ in 0..8 {
                // The clock moves after the batch is queued, and before the sequencer runs.
                join(send(broker.clone()), advance(wake_up_delay)).await;
                sleep(LINGER).await;
            }
            try_join_all((0..28).map(|_| tokio::spawn(send(broker.clone())))).await.unwrap();
            // Only one sender returns.
            (send(broker.clone()).await, send(broker).await)
        };
        // Tasks that a task of the node spawns all run before the sequencer, and so share a round.
        let (first, second) = node.runtime.block_on(async { tokio::spawn(senders).await }).unwrap();
        assert!((expected..=expected + TICK).contains(&first), "{first:?} instead of {expected:?}");
        assert!(second <= TICK, "a lone sender waited for {second:?}");
    }
}

#[scenario]
fn producer_ids_are_unique() {
    let node = Node::with_topic(&[]);
    for expected in 0..3 {
        let identity = node.runtime.block_on(node.broker.controller().init_producer_id()).unwrap();
        assert_eq!(identity.epoch, ProducerEpoch(0));
        let first = batch(BatchBuilder::new().producer(identity.id, identity.epoch, 0), &[1], 1);
        assert_eq!(produce(&node, "t", first, ALL).unwrap().base_offset.0, expected);
    }
}

#[scenario]
fn timeout_is_ignored_without_replication_wait() {
    let node = Node::with_topic(&[]);
    for _ in 0..20 {
        produce(&node, "t", batch(BatchBuilder::new(), &[1], 100_000), Acks::All { timeout: Duration::ZERO }).unwrap();
    }
}

#[scenario]
fn acks_selects_replication_only_with_min_insync_replicas_1() {
    let node = Node::start();
    node.create_topic("default", &[]);
    node.create_topic("one", &[("min.insync.replicas", "1")]);
    node.create_topic("async", &[("duolog.replication", "async")]);
    // An acknowledgement without a quorum relies on the leader's lease.
    let is_early =
        |topic, acks| submit(&node, topic, batch(BatchBuilder::new(), &[1], 1), acks).unwrap().depends_on_lease();
    let found = ["default", "one", "async"].map(|topic| [is_early(topic, Acks::Leader), is_early(topic, ALL)]);
    assert_eq!(found, [[false, false], [true, false], [true, true]]);
}

#[scenario]
fn topic_configs_validate_records_not_batch_header() {
    let node = Node::with_topic(&[("compression.type", "uncompressed"), ("max.message.bytes", "1000")]);
    // kafka-go 0.4.51 writes the last record's timestamp into the header.
    let kafka_go = |timestamps: &[i64], value_bytes| {
        let batch = batch(BatchBuilder::new().compression(Compression::Zstd), timestamps, value_bytes);
        set_timestamp(batch, TimestampKind::CreateTime, TimestampMs(timestamps[timestamps.len() - 1]))
    };
    produce(&node, "t", kafka_go(&[10, 90, 20], 1), ALL).unwrap();
    assert_eq!(list_offset(&node, "t", OffsetQuery::AtOrAfter(TimestampMs(50))), 1);
    let future = produce(&node, "t", kafka_go(&[10, i64::MAX, 20], 1), ALL);
    assert!(matches!(&future, Err(BrokerError::InvalidTimestamp { records, .. }) if records[0].0 == 1), "{future:?}");
    let grown = produce(&node, "t", kafka_go(&[10], 2_000), ALL);
    assert!(matches!(grown, Err(BrokerError::MessageTooLarge { limit: 1_000, .. })), "{grown:?}");
}

#[scenario]
fn retention_keeps_its_size_and_expires_records_without_a_timestamp() {
    let node = Node::start_with(|settings, _| settings.retention_check_interval = Duration::from_millis(20));
    node.create_topic("kept", &[]);
    node.create_topic("time", &[("retention.ms", "1")]);
    node.create_topic("size", &[("retention.bytes", "15000")]);
    for topic in ["kept", "time", "size"] {
        for _ in 0..4 {
            produce(&node, topic, batch(BatchBuilder::new(), &[-1], 8_000), ALL).unwrap();
        }
    }
    let start = |topic| list_offset(&node, topic, OffsetQuery::Earliest);
    until("retention has run", || start("time") == 4 && start("size") >= 2);
    assert_eq!((start("kept"), start("size")), (0, 2));
    assert_eq!(list_offset(&node, "kept", OffsetQuery::AtOrAfter(TimestampMs(0))), -1, "the arrival is no timestamp");
}
