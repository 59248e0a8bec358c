//! Many messages in flight: `DUOLOG_IN_FLIGHT=10000000 cargo xtask test -p broker in_flight --nocapture` tries ten million.

use std::fs;
use std::time::Instant;

use duolog_broker::api::messages::DeliveredMessage;
use duolog_broker::api::{Acks, ProducePartition, TopicRef};
use duolog_record::BatchBuilder;
use duolog_simulator::scenario;
use duolog_types::TimestampMs;
use futures_util::future::join_all;

use crate::common::{Node, TIMEOUT, copy_dir};
use crate::pop::node::{consumer, request, topic};

const PARTITIONS: i32 = 8;
const BATCH_RECORDS: usize = 1_000;
/// The batch size that RocketMQ's clients request.
const RECEIVED_AT_ONCE: u32 = 32;
const CONSUMERS: usize = 64;
/// Leader memory limit per in-flight message, including all overhead. Checked only when fixed costs are negligible.
const BYTES_EACH_MAX: u64 = 160;
const MEASURED_FROM: usize = 1_000_000;

fn message_count() -> usize {
    let requested = std::env::var("DUOLOG_IN_FLIGHT").map(|count| count.parse().expect("a number of messages"));
    requested.unwrap_or(16_000_usize).next_multiple_of(BATCH_RECORDS * PARTITIONS as usize)
}

/// In-flight messages survive a restart, use little memory, and can be acknowledged.
#[scenario]
fn in_flight_messages_are_compact_and_survive_restart() {
    let count = message_count();
    let node = Node::start();
    node.create_topic_of("t", PARTITIONS, &[]);
    produce(&node, count);
    let before = resident_bytes();
    let started_at = Instant::now();
    let last = receive_all(&node, count);
    let grown = resident_bytes().saturating_sub(before);
    println!(
        "{count} received in {:?}; memory grew by {grown} bytes, {} each",
        started_at.elapsed(),
        grown / count as u64
    );
    assert!(count < MEASURED_FROM || grown / (count as u64) < BYTES_EACH_MAX, "{grown} bytes for {count} messages");
    assert!(node.receive(1, 1_000).is_empty(), "everything is in flight");
    let dir = node.stop();

    let mut started_at = Instant::now();
    let node = Node::start_with(|_, options| {
        copy_dir(dir.path(), &options.data_dir);
        // The copy is not part of the start.
        started_at = Instant::now();
    });
    assert!(node.receive(1, 1_000).is_empty(), "everything is still in flight");
    println!("polled again {:?} after the start", started_at.elapsed());
    node.acknowledge(last.receipt).unwrap();
}

fn produce(node: &Node, count: usize) {
    let mut builder = BatchBuilder::new();
    for _ in 0..BATCH_RECORDS {
        builder.push(TimestampMs(1), None, Some(b"0123456789")).unwrap();
    }
    let records = builder.build().unwrap().into_bytes();
    for _ in 0..count / BATCH_RECORDS / PARTITIONS as usize {
        let partitions = (0..PARTITIONS).map(|partition| ProducePartition {
            topic: TopicRef::Name("t".to_owned()),
            partition,
            records: records.clone(),
            is_pipelined: false,
        });
        let produced = node.runtime.block_on(node.broker.partitions().produce(
            partitions.collect(),
            Acks::All { timeout: TIMEOUT },
            Default::default(),
        ));
        assert!(produced.iter().all(Result::is_ok), "{produced:?}");
    }
}

/// Receives all messages without acknowledging them, and returns one.
fn receive_all(node: &Node, count: usize) -> DeliveredMessage {
    let consume = |partition: i32| async move {
        let mut request = request();
        (request.partition, request.count_max, request.topic) = (Some(partition), RECEIVED_AT_ONCE, topic());
        request.consumer = consumer();
        let (mut received, mut last) = (0, None);
        loop {
            let mut messages = node.broker.pop().receive(request.clone()).await.unwrap();
            received += messages.len();
            match messages.pop() {
                Some(message) => last = Some(message),
                None => return (received, last),
            }
        }
    };
    let consumers = (0..CONSUMERS).map(|at| consume(at as i32 % PARTITIONS));
    let ended = node.runtime.block_on(join_all(consumers));
    assert_eq!(ended.iter().map(|(received, _)| received).sum::<usize>(), count, "each once");
    ended.into_iter().find_map(|(_, last)| last).expect("some were received")
}

fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line of /proc/self/status");
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kib << 10
}
