//! Slow, stalled and greedy clients, and a well-behaved client that must make progress beside them.
//!
//! All use one partition, and follow its leader. An anonymous client's owner is its address. So the neighbours have a host of
//! their own, and do not use the share of the other workloads.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::TopicRef;
use duolog_broker::resources::{Limits, PoolKind};
use duolog_frontend::frame_reader::UNADMITTED_BYTES_MAX;
use duolog_net::{Network, Socket};
use duolog_record::BatchBuilder;
use duolog_rocketmq::testing::Frame;
use duolog_simulator::{Random, host};
use duolog_types::{BrokerGroupId, BrokerPorts, TimestampMs};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::messages::brokers;
use crate::cluster::kafka::{fetch_partition, fetch_request, produce, split_batches, text};
use crate::cluster::{PAUSE, SimCluster, new_topic};
use crate::front_ends::{KAFKA_PORT, REMOTING_PORT};
use crate::node::SimNode;

const TOPIC: &str = "neighbours";
/// The slow uploads are rejected once they are complete, so that the logs stay small.
const MISSING_TOPIC: &str = "missing";
/// The last version of Produce and of Fetch with topic names.
const VERSION: i16 = 12;

/// The backlog fills the largest response.
const BACKLOG_BATCHES: usize = 32;
const BACKLOG_BATCH_BYTES: usize = 2 << 10;
/// A smaller frame reserves nothing until it is complete.
const UPLOAD_BYTES: usize = UNADMITTED_BYTES_MAX + (2 << 10);
const UPLOAD_PARTS: u32 = 4;
/// The time of a neighbour's connection. A node disconnects some of the stalled readers earlier.
const CONNECTION_MS: Range<u64> = 3_000..7_000;
const PIPELINED_READS: usize = 2;

/// The well-behaved client pauses inside its request, so that it needs the pool of slow requests.
const LINK_PAUSE: Duration = Duration::from_millis(150);
/// Less than the wait after which a request may overdraw a pool.
const ROUND_LIMIT: Duration = Duration::from_millis(900);
const PROMPT_ROUNDS: u32 = 3;
/// Leaders may still move, and the neighbours follow with their next connection.
const PROGRESS_LIMIT: Duration = Duration::from_secs(30);

/// Pools that the neighbours would fill without the fair shares.
pub fn limits() -> Limits {
    Limits { request_bytes: 512 << 10, slow_request_bytes: 512 << 10, response_bytes: 512 << 10, ..Limits::default() }
}

#[derive(Clone, Copy)]
enum Behaviour {
    /// Takes seconds for a request, and sometimes disconnects inside it.
    Slow,
    /// Reads no response.
    Stalled,
    /// Reads the whole backlog several times at once.
    Greedy,
}

/// The partition, as the clients of one host reach it.
#[derive(Clone)]
pub struct Target {
    cluster: SimCluster,
    network: Network,
    broker: BrokerGroupId,
}

/// Creates the topic and its backlog.
pub async fn prepare(cluster: &SimCluster) {
    while !cluster.create_topic(new_topic(TOPIC, 1, "sync/sync".to_owned(), None)).await {
        sleep(PAUSE).await;
    }
    let mut node = 0;
    for _ in 0..BACKLOG_BATCHES {
        while cluster.retry_produce(&mut node, TOPIC, 0, batch(BACKLOG_BATCH_BYTES)).await.is_err() {
            sleep(PAUSE).await;
        }
    }
}

impl Target {
    /// Waits for a node that knows the topic.
    pub async fn find(cluster: SimCluster, network: Network) -> Self {
        loop {
            if let Some(groups) = brokers(&cluster, TOPIC) {
                return Self { cluster, network, broker: BrokerGroupId(groups[0].into()) };
            }
            sleep(PAUSE).await;
        }
    }

    /// Starts the neighbours. They end with the calling client.
    pub fn spawn_neighbours(&self, random: &mut Random) {
        let remoting_port = BrokerPorts::of(REMOTING_PORT, self.broker).main;
        let upload = frame(&produce::request(MISSING_TOPIC, 0, batch(UPLOAD_BYTES)));
        let send = Frame::send(MISSING_TOPIC, &"x".repeat(UPLOAD_BYTES)).encode();
        let fetches = frame(&fetch_from(0)).repeat(PIPELINED_READS);
        let pulls = Frame::pull(TOPIC, TOPIC, 0).encode().repeat(PIPELINED_READS);
        for (count, behaviour, port, requests) in [
            (24, Behaviour::Slow, KAFKA_PORT, &upload),
            (4, Behaviour::Slow, remoting_port, &send),
            (8, Behaviour::Stalled, KAFKA_PORT, &fetches),
            (2, Behaviour::Stalled, remoting_port, &pulls),
            (3, Behaviour::Greedy, KAFKA_PORT, &fetches),
            (1, Behaviour::Greedy, remoting_port, &pulls),
        ] {
            for _ in 0..count {
                spawn_local(self.clone().run_neighbour(behaviour, port, requests.clone(), random.fork()));
            }
        }
    }

    /// Checks that several rounds in a row are prompt, while a pool of the leader is at least half full.
    pub async fn check_progress(&self) -> Result<(), String> {
        let (end, mut prompt_rounds) = (Instant::now() + PROGRESS_LIMIT, 0);
        while prompt_rounds < PROMPT_ROUNDS {
            match timeout(ROUND_LIMIT, self.round()).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(()) => prompt_rounds += 1,
                Err(error) if Instant::now() >= end => {
                    return Err(format!(
                        "a well-behaved client makes no steady progress beside the neighbours: {error}"
                    ));
                }
                Err(_) => prompt_rounds = 0,
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Connects, produces a batch, and fetches it.
    async fn round(&self) -> io::Result<()> {
        let pools = self.leader()?.inspect(|broker| PoolKind::ALL.map(|pool| broker.resources().usage(pool)));
        if !pools.into_iter().flatten().any(|pool| pool.reserved_bytes >= pool.limit_bytes / 2) {
            return Err(io::Error::other(
                "the neighbours fill no pool of the leader, so the check would prove nothing",
            ));
        }
        let mut socket = self.connect(KAFKA_PORT).await?;
        let produced = call(&mut socket, &produce::request(TOPIC, 0, batch(UPLOAD_BYTES)), LINK_PAUSE).await?;
        let offset = produce::base_offset(&produced).map_err(|_| io::Error::other("its produce has failed"))?;
        let fetched = call(&mut socket, &fetch_from(offset.0), Duration::ZERO).await?;
        let mut partitions = fetched.responses.into_iter().flat_map(|topic| topic.partitions);
        if partitions.all(|data| split_batches(data.records).is_empty()) {
            return Err(io::Error::other("its fetch has returned no batch"));
        }
        Ok(())
    }

    async fn run_neighbour(self, behaviour: Behaviour, port: u16, requests: Vec<u8>, mut random: Random) {
        loop {
            sleep(random.ms(100..600)).await;
            let (time, upload_time) = (random.ms(CONNECTION_MS), random.ms(CONNECTION_MS));
            let connection = async {
                let mut socket = self.connect(port).await?;
                let parts = if matches!(behaviour, Behaviour::Slow) { UPLOAD_PARTS } else { 1 };
                write_in_parts(&mut socket, &requests, parts, upload_time / parts).await?;
                match behaviour {
                    Behaviour::Slow => socket.read_u32().await.map(drop),
                    Behaviour::Stalled => std::future::pending().await,
                    Behaviour::Greedy => tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop),
                }
            };
            // A node may reject or disconnect a neighbour at any time.
            let _ = timeout(time, connection).await;
        }
    }

    async fn connect(&self, port: u16) -> io::Result<Socket> {
        self.network.connect(&host(self.leader()?.id), port).await
    }

    fn leader(&self) -> io::Result<&SimNode> {
        let name = TopicRef::Name(TOPIC.to_owned());
        let leader = self.cluster.nodes.iter().find(|node| {
            let view = node.inspect(|broker| broker.metadata().topic(&name).ok()).flatten();
            view.is_some_and(|view| node.leads(view.partitions[0].broker_group))
        });
        leader.map(|node| &**node).ok_or_else(|| io::Error::other("the partition has no leader"))
    }
}

/// Sends a request with one pause inside it.
async fn call<R: Request>(socket: &mut Socket, request: &R, pause: Duration) -> io::Result<R::Response> {
    write_in_parts(socket, &frame(request), 2, pause).await?;
    receive(socket).await
}

/// Reads the response to a [`frame`].
pub(super) async fn receive<M: Decodable + HeaderVersion>(socket: &mut Socket) -> io::Result<M> {
    let mut response = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut response).await?;
    Ok(duolog_kafka_wire::response(VERSION, response).1)
}

/// Writes the head of a large frame at once, so that the node reserves its memory.
async fn write_in_parts(socket: &mut Socket, bytes: &[u8], parts: u32, pause: Duration) -> io::Result<()> {
    let (head, rest) = bytes.split_at(if bytes.len() > UNADMITTED_BYTES_MAX { UNADMITTED_BYTES_MAX } else { 0 });
    socket.write_all(head).await?;
    for (index, part) in rest.chunks(rest.len().div_ceil(parts as usize)).enumerate() {
        if index > 0 {
            sleep(pause).await;
        }
        socket.write_all(part).await?;
    }
    Ok(())
}

pub(super) fn frame<R: Request>(request: &R) -> Vec<u8> {
    duolog_kafka_wire::frame(VERSION, 0, request).into()
}

fn fetch_from(offset: i64) -> FetchRequest {
    fetch_request(vec![FetchTopic::default().with_topic(text(TOPIC)).with_partitions(vec![fetch_partition(0, offset)])])
}

fn batch(value_bytes: usize) -> Bytes {
    let (mut builder, value) = (BatchBuilder::new(), vec![b'x'; value_bytes]);
    builder.push(TimestampMs(-1), None, Some(value.as_slice())).expect("a small record");
    builder.build().expect("a small batch").into_bytes()
}
