//! An overloaded topic. Its producers pipeline small batches that the leader decompresses, and repeat nothing. A leader that
//! keeps its term and its lease must store every record once and in order, and stay within its memory limit.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use duolog_checker::history::{Event, Fault};
use duolog_checker::recorder::wait_until;
use duolog_kafka_wire::frame;
use duolog_local_cluster::address;
use duolog_record::{BatchBuilder, Compression, RecordBatch};
use duolog_types::TimestampMs;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{DeleteTopicsRequest, FetchRequest, MetadataRequest, ProduceRequest, TopicName};
use rdkafka::admin::{NewTopic, TopicReplication};

use super::FaultContext;
use crate::client::wire::Link;
use crate::cluster::Cluster;
use crate::workload::topics;

/// Of Produce and of Fetch.
const VERSION: i16 = 11;
/// The `acks` of each producer.
const ACKS: [i16; 3] = [0, -1, 1];
/// Of each producer. With the full load, all are twice what a broker group queues.
const BATCHES: u32 = 50;
const VALUE_BYTES: usize = 900 << 10;
const PAGE_LIMIT: Duration = Duration::from_secs(2);
const BALANCE_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(60);

/// Who serves the topic's partition.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Leader {
    node: u32,
    broker_group: u64,
    epoch: i64,
    is_preferred: bool,
}

pub fn flood(context: &mut FaultContext) -> Result<()> {
    let shared = context.shared;
    let topic = format!("chaos-overload-{}", shared.recorder.now_ms());
    let new = NewTopic::new(&topic, 1, TopicReplication::Fixed(-1)).set("compression.type", "uncompressed");
    // A change of the members may be going on. The next fault follows if it disturbs the preparation.
    let found = topics::create_all(&shared.bootstrap, &[new]).ok().and_then(|()| {
        // After an earlier fault, the balancer would move the leader during this one.
        wait_until(BALANCE_LIMIT, || leader(context.cluster, &topic).is_some_and(|leader| leader.is_preferred));
        leader(context.cluster, &topic)
    });
    let port_of = |leader: Leader| Some((leader, context.cluster.nodes().get(leader.node as usize)?.local.ports.kafka));
    if let Some((before, port)) = found.and_then(port_of) {
        let count = BATCHES / shared.load.slowdown();
        let lapses = lease_lapses(context.cluster, before);
        context.begin(before.node, Fault::Overload, "pipelined zstd batches for a topic without compression");
        let result = send_all(address(port), &topic, count).and_then(|()| {
            check(&mut Link::open(&shared.bootstrap, &address(port).to_string(), REQUEST_LIMIT)?, &topic, count)
        });
        context.end(before.node);
        if let Err(error) = result {
            // A new leader announces itself within this time.
            context.wait(PAGE_LIMIT)?;
            let error = format!("node {} under overload: {error:#}", before.node);
            if leader(context.cluster, &topic) != Some(before) {
                context.note(&format!("{error}; not judged, because the leader has changed"));
            } else if lease_lapses(context.cluster, before) != lapses {
                context.note(&format!("{error}; not judged, because the leader's lease has lapsed"));
            } else {
                context.note(&error);
                shared.recorder.record(Event::OverloadFailed { error });
            }
        }
    }
    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![TopicName(topic.into())]).with_timeout_ms(10_000);
    let delete = || Link::open_any(&shared.bootstrap, REQUEST_LIMIT)?.call(4, &request);
    ensure!(wait_until(REQUEST_LIMIT, || delete().is_ok()), "cannot delete the overloaded topic");
    Ok(())
}

fn leader(cluster: &Cluster, topic: &str) -> Option<Leader> {
    let page = cluster.nodes()[0].local.get(&format!("/api/v1/topics/{topic}"), PAGE_LIMIT).ok()?;
    let details: serde_json::Value = serde_json::from_str(&page.body).ok()?;
    let partition = &details["partitions"][0];
    // Only a leader that serves has a high watermark.
    partition["high_watermark"].as_i64()?;
    Some(Leader {
        node: partition["leader"].as_u64()?.try_into().ok()?,
        broker_group: partition["broker_group"].as_u64()?,
        epoch: partition["leader_epoch"].as_i64()?,
        is_preferred: partition["leader"] == partition["replicas"][0],
    })
}

/// How often the leader has found itself without a quorum. On a busy machine, its followers may stall for that long.
fn lease_lapses(cluster: &Cluster, leader: Leader) -> Option<u64> {
    let page = cluster.nodes().get(leader.node as usize)?.local.get("/metrics", REQUEST_LIMIT).ok()?;
    let series = |cause| {
        format!(
            r#"duolog_broker_group_not_leader_errors_total{{broker_group="{}",cause="{cause}"}} "#,
            leader.broker_group
        )
    };
    let count = |series: String| page.body.lines().find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok());
    ["no_lease", "suspended"].map(series).map(count).into_iter().sum()
}

fn send_all(address: SocketAddr, topic: &str, count: u32) -> Result<()> {
    std::thread::scope(|scope| {
        let spawn = |(producer, acks)| scope.spawn(move || send(address, topic, producer, acks, count));
        let threads: Vec<_> = (0..).zip(ACKS).map(spawn).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a producer panicked"))?)
    })
}

/// Returns once the node has processed all batches. [`check`] finds those that it has rejected.
fn send(address: SocketAddr, topic: &str, producer: u8, acks: i16, count: u32) -> Result<()> {
    let mut requests = Vec::new();
    for number in 0..count {
        requests.extend(frame(VERSION, 0, &produce(topic, producer, number)?.with_acks(acks)));
    }
    // Its response follows the batches, also if those get none.
    requests.extend(frame(VERSION, 0, &MetadataRequest::default()));
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(REQUEST_LIMIT))?;
    stream.write_all(&requests)?;
    for _ in 0..=if acks == 0 { 0 } else { count } {
        let mut length = [0; 4];
        stream.read_exact(&mut length).with_context(|| format!("the producer with acks={acks} has no response"))?;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
    }
    Ok(())
}

fn produce(topic: &str, producer: u8, number: u32) -> Result<ProduceRequest> {
    let mut builder = BatchBuilder::new().compression(Compression::Zstd);
    let key = [&[producer][..], &number.to_be_bytes()].concat();
    builder.push(TimestampMs(-1), Some(&key), Some(&vec![b'x'; VALUE_BYTES]))?;
    let partition = PartitionProduceData::default().with_records(Some(builder.build()?.into_bytes()));
    let topic = TopicProduceData::default().with_name(TopicName(topic.to_owned().into()));
    Ok(ProduceRequest::default()
        .with_timeout_ms(60_000)
        .with_topic_data(vec![topic.with_partition_data(vec![partition])]))
}

fn check(link: &mut Link, topic: &str, count: u32) -> Result<()> {
    let mut next = [0; ACKS.len()];
    for offset in 0..i64::from(count) * ACKS.len() as i64 {
        let mut batch = None;
        wait_until(PAGE_LIMIT, || {
            batch = fetch(link, topic, offset).ok().and_then(|bytes| RecordBatch::parse(bytes).ok());
            batch.is_some()
        });
        let batch = batch.with_context(|| format!("only {next:?} of each producer's {count} records are stored"))?;
        let record = batch.records(usize::MAX)?.next().context("a batch is empty")??;
        let key = record.key.unwrap_or_default();
        let (producer, number) = key.split_first().context("a record has no key")?;
        let (expected, number) = (&mut next[usize::from(*producer)], u32::from_be_bytes(number.try_into()?));
        ensure!(number == *expected, "producer {producer} has record {number} in the place of {expected}");
        *expected += 1;
    }
    Ok(())
}

/// One batch.
fn fetch(link: &mut Link, topic: &str, offset: i64) -> Result<Bytes> {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(TopicName(topic.to_owned().into())).with_partitions(vec![partition]);
    let response = link.call(VERSION, &FetchRequest::default().with_max_bytes(1).with_topics(vec![topic]))?;
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    data.and_then(|data| data.records).context("the response has no records")
}
