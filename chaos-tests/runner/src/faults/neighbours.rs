//! Slow, stalled and greedy clients of one node. No mode may lose data, and the node must stay within its memory limit.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use duolog_checker::history::Fault;
use duolog_checker::recorder::wait_until;
use duolog_kafka_wire::frame;
use duolog_local_cluster::address;
use duolog_record::BatchBuilder;
use duolog_types::TimestampMs;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName};
use rdkafka::admin::{NewTopic, TopicReplication};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::time::sleep;

use super::FaultContext;
use crate::client::wire::Link;
use crate::cluster::{Cluster, Node};
use crate::workload::{Shared, Threads, topics};

const TOPIC: &str = "chaos-neighbours";
/// The slow uploads are rejected once they are complete, so that the logs stay small.
const MISSING_PARTITION: i32 = 1;
/// Of Produce and of Fetch.
const VERSION: i16 = 11;
/// An anonymous client's owner is its address. The workloads have 127.0.0.1, and so keep their own share.
const SOURCE: [u8; 4] = [127, 0, 0, 2];

/// Some faults outlast the time after which a node disconnects a stalled reader.
const FAULT_MS: Range<u64> = 3_000..7_000;
const BATCH_BYTES: usize = 900 << 10;
/// With the full load, the responses to all readers together would exceed the memory limit.
const BACKLOG_BATCHES: u32 = 10;
const FETCH_BYTES_MAX: i32 = 50 << 20;
/// Their responses exceed the buffers of a socket.
const STALLED_FETCHES: usize = 4;
const UPLOAD_PART_BYTES: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(250);
const GREEDY_INTERVAL: Duration = Duration::from_secs(2);
const PAGE_LIMIT: Duration = Duration::from_secs(2);
const PREPARE_LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Behaviour {
    /// Takes seconds for a request.
    Slow,
    /// Keeps its connection, and reads nothing.
    Stalled,
    /// Reads the backlog again and again.
    Greedy,
}

/// Creates the topic and its backlog. It is not tiered, so that its readers do not count as readers of the bucket.
pub fn prepare(shared: &Shared, cluster: &Cluster) -> Result<()> {
    topics::create_all(&shared.bootstrap, &[NewTopic::new(TOPIC, 1, TopicReplication::Fixed(-1))])?;
    let request = produce(0)?;
    let store = || -> Option<bool> {
        let address = address(leader(cluster)?.local.ports.kafka).to_string();
        let mut link = Link::open(&shared.bootstrap, &address, PREPARE_LIMIT).ok()?;
        let response = link.call(VERSION, &request).ok()?;
        Some(response.responses.first()?.partition_responses.first()?.error_code == 0)
    };
    for _ in 0..BACKLOG_BATCHES / shared.load.slowdown() {
        ensure!(wait_until(PREPARE_LIMIT, || store() == Some(true)), "cannot write the backlog of topic {TOPIC}");
    }
    Ok(())
}

pub fn crowd(context: &mut FaultContext) -> Result<()> {
    // The next fault follows if the topic has no leader, or if the guest leads it.
    let Some((node, ports)) = leader(context.cluster).map(|node| (node.id, node.local.ports)) else { return Ok(()) };
    let (fetch, host) = (frame(VERSION, 0, &fetch()), address(ports.http));
    let tail =
        format!("GET /api/v1/topics/{TOPIC}/records?offset=latest&wait_ms=30000 HTTP/1.1\r\nHost: {host}\r\n\r\n");
    let kinds: [(u32, Behaviour, u16, Bytes); 4] = [
        (50, Behaviour::Slow, ports.kafka, frame(VERSION, 0, &produce(MISSING_PARTITION)?)),
        (50, Behaviour::Stalled, ports.kafka, fetch.repeat(STALLED_FETCHES).into()),
        (20, Behaviour::Greedy, ports.kafka, fetch),
        (100, Behaviour::Stalled, ports.http, tail.into()),
    ];
    let (slowdown, mut threads) = (context.shared.load.slowdown(), Threads::default());
    context.begin(node, Fault::Neighbours, "slow uplinks, readers that stop, greedy fetches and HTTP tails");
    threads.spawn("neighbours".into(), move |stop| {
        // Dropping the runtime closes the connections.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for (count, behaviour, port, request) in kinds {
            for _ in 0..count / slowdown {
                let socket = TcpSocket::new_v4()?;
                socket.bind(SocketAddr::from((SOURCE, 0)))?;
                // Its error is ignored, because a node may disconnect a neighbour.
                runtime.spawn(run_neighbour(socket, port, behaviour, request.clone()));
            }
        }
        runtime.block_on(async {
            while !stop.is_requested() {
                sleep(PAUSE).await;
            }
        });
        Ok(())
    });
    let waited = context.wait_random(FAULT_MS);
    threads.join()?;
    context.end(node);
    waited
}

async fn run_neighbour(socket: TcpSocket, port: u16, behaviour: Behaviour, request: Bytes) -> io::Result<()> {
    let mut stream = socket.connect(address(port)).await?;
    loop {
        for part in request.chunks(UPLOAD_PART_BYTES) {
            sleep(PAUSE).await;
            stream.write_all(part).await?;
        }
        let interval = match behaviour {
            Behaviour::Slow => Duration::ZERO,
            Behaviour::Stalled => return std::future::pending().await,
            Behaviour::Greedy => GREEDY_INTERVAL,
        };
        let length = stream.read_u32().await?;
        tokio::io::copy(&mut (&mut stream).take(length.into()), &mut tokio::io::sink()).await?;
        sleep(interval).await;
    }
}

fn leader(cluster: &Cluster) -> Option<&Node> {
    let page = cluster.nodes()[0].local.get(&format!("/api/v1/topics/{TOPIC}"), PAGE_LIMIT).ok()?;
    let details: serde_json::Value = serde_json::from_str(&page.body).ok()?;
    cluster.nodes().get(details["partitions"][0]["leader"].as_u64()? as usize)
}

fn produce(partition: i32) -> Result<ProduceRequest> {
    let (mut builder, value) = (BatchBuilder::new(), vec![b'x'; BATCH_BYTES]);
    builder.push(TimestampMs(-1), None, Some(value.as_slice()))?;
    let partition =
        PartitionProduceData::default().with_index(partition).with_records(Some(builder.build()?.into_bytes()));
    let topic =
        TopicProduceData::default().with_name(TopicName(TOPIC.to_owned().into())).with_partition_data(vec![partition]);
    Ok(ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]))
}

fn fetch() -> FetchRequest {
    let partition = FetchPartition::default().with_partition_max_bytes(FETCH_BYTES_MAX);
    let topic = FetchTopic::default().with_topic(TopicName(TOPIC.to_owned().into())).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES_MAX)
        .with_topics(vec![topic])
}
