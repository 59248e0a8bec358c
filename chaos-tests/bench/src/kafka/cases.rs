//! The Kafka benchmark cases.

use super::hot_path::{CALLS_1, CALLS_64, Case as HotPath, IDLE, KEYED_1000, PACED, STREAM_1K, STREAM_100B};
use super::neighbours::{self, Case as Neighbours};
use super::payload::Payload;
use super::side::{KafkaFlush, Topic};
use super::transactions::{self, TransactionLoad};
use crate::duolog::Durability;
use crate::round::Against;
use crate::table::{ENVIRONMENTS, Environment, MODES};

/// Records per second of the latency cases.
pub const LATENCY_RECORDS_PER_SECOND: u32 = 3_000;
pub const LATENCY_SECONDS: u32 = 20;
/// Records of an end-to-end case, one at a time.
pub const END_TO_END_RECORDS: u32 = 4_000;

/// The load that a case puts on a running cluster.
#[derive(Clone, Copy)]
pub enum Case {
    /// From `load.go`, which creates its own topic.
    HotPath(HotPath),
    /// From `load_neighbours.go`.
    Neighbours(Neighbours),
    /// From one of Kafka's Java tools.
    Tool(ToolLoad, Payload, Topic),
    /// From `transaction_load.go`.
    Transactions(TransactionLoad),
    /// From `topic_load.go`, which leaves its topics in the cluster.
    CreateTopics { per_request: u32 },
}

#[derive(Clone, Copy)]
pub enum ToolLoad {
    /// Produces at the maximum rate.
    Produce,
    /// Fills a topic, then measures its consumer.
    Consume,
    /// Produces at a fixed rate.
    Latency,
    /// One record at a time, from produce to consume.
    EndToEnd,
}

/// Cases that run in sequence on one cluster.
pub struct Suite {
    pub against: Against,
    pub nodes: u16,
    /// Whether clients use TLS and SCRAM, and nodes mutual TLS.
    pub is_secure: bool,
    /// The name of a library that Duolog's nodes preload.
    pub preload: Option<&'static str>,
    /// Duolog's data groups, if not the default.
    pub data_groups: Option<u32>,
    /// The round trip between Duolog's nodes, if not that of `--round-trip-ms`.
    pub round_trip_ms: Option<u32>,
    /// The memory limit of Duolog's nodes, if not the default.
    pub memory_limit_bytes: Option<u64>,
    /// Whether the data of all sides is on XFS.
    pub is_on_xfs: bool,
    pub cases: Vec<(String, Case)>,
}

pub const TRANSACTION_TOPIC: Topic = Topic { partitions: transactions::PARTITIONS, ..TOPIC };
const TOPIC: Topic = Topic { partitions: 8, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
const SMALL_MEMORY: Option<u64> = Some(512 << 20);
const KIB: Payload = Payload::Random { bytes: 1_024 };
const SIZES: [(&str, Payload); 2] = [("1k", KIB), ("100b", Payload::Random { bytes: 100 })];

pub fn suites() -> Vec<Suite> {
    use Against::{Baseline, FreshPeer, Itself, WarmPeer};
    let hot_path = |against, cases: &[(&str, HotPath)]| {
        suite(against, cases.iter().map(|&(name, case)| (name, Case::HotPath(case))))
    };
    // The large loads are last, because the brokers delete their data in the background.
    let table = [
        ("idle", HotPath::Load(IDLE)),
        ("calls-1", HotPath::Load(CALLS_1)),
        ("calls-64", HotPath::Load(CALLS_64)),
        ("paced", HotPath::Load(PACED)),
        ("stream-1k", HotPath::StreamAndDisk),
        ("keyed-1000", HotPath::Stream(KEYED_1000)),
        ("read-warm", HotPath::ReadWarm),
        ("stream-100b", HotPath::Stream(STREAM_100B)),
    ];
    let writes = [
        ("calls-1", CALLS_1),
        ("calls-64", CALLS_64),
        ("stream-1k", STREAM_1K),
        ("keyed-1000", KEYED_1000),
        ("stream-100b", STREAM_100B),
    ];
    let flushed = writes.map(|(name, load)| (format!("flushed-{name}"), Case::HotPath(HotPath::Flushed(load))));
    let on_xfs = [
        ("xfs-calls-1", HotPath::Load(CALLS_1)),
        ("xfs-calls-64", HotPath::Load(CALLS_64)),
        ("xfs-stream-1k", HotPath::Stream(STREAM_1K)),
    ];
    let transactions = [
        ("txn-throughput", Case::Transactions(TransactionLoad::Throughput)),
        ("txn-commit-to-consumer", Case::Transactions(TransactionLoad::Latency)),
    ];
    let secure = [
        ("tls-scram-1k-sync-sync", Case::Tool(ToolLoad::Produce, KIB, TOPIC)),
        ("tls-read-warm", Case::HotPath(HotPath::ReadWarm)),
        ("tls-stream-1k", Case::HotPath(HotPath::Stream(STREAM_1K))),
    ];
    let async_streams = ["sync-async", "async-async"]
        .map(|mode| (format!("stream-1k-{mode}"), Case::HotPath(HotPath::Mode(STREAM_1K, mode))));
    let beside = [
        ("wait-consumers", neighbours::CONSUMERS),
        ("wait-slow-uplinks", neighbours::SLOW_UPLINKS),
        ("wait-recompression", neighbours::RECOMPRESSION),
    ]
    .map(|(name, load)| (name, Case::Neighbours(Neighbours::Beside(load))));
    let mut suites = vec![
        hot_path(WarmPeer, &table),
        suite(WarmPeer, flushed),
        Suite { is_on_xfs: true, ..hot_path(WarmPeer, &on_xfs) },
        suite(Baseline, async_streams),
        Suite { round_trip_ms: Some(10), ..hot_path(Baseline, &[("distance", HotPath::PacedToLone)]) },
        hot_path(Baseline, &[("read-behind", HotPath::Stream("behind"))]),
        hot_path(Itself, &[("packing", HotPath::Packing)]),
        hot_path(
            Baseline,
            &[
                ("counts-calls-1", HotPath::Counts(CALLS_1)),
                ("counts-calls-64", HotPath::Counts(CALLS_64)),
                ("mixed", HotPath::Load("-producers 64 mixed")),
            ],
        ),
        hot_path(Baseline, &[("partitions-calls-64", HotPath::Partitions("-producers 64 spread"))]),
        hot_path(Baseline, &[("partitions-stream", HotPath::Partitions("-producers 16 -batch 256 spread"))]),
        data_groups(3),
        data_groups(6),
        data_groups(12),
        data_groups(24),
        hot_path(Baseline, &[("connections", HotPath::Connections)]),
        hot_path(Baseline, &[("memory", HotPath::Memory)]),
        Suite {
            nodes: 1,
            memory_limit_bytes: SMALL_MEMORY,
            ..suite(Baseline, [("limit-30-consumers", Case::Neighbours(Neighbours::AfterRestart))])
        },
        Suite {
            memory_limit_bytes: SMALL_MEMORY,
            ..suite(Itself, [("limit-300-consumers", Case::Neighbours(Neighbours::WithStream))])
        },
        Suite { nodes: 1, ..suite(WarmPeer, beside) },
        suite(FreshPeer, [("wait-frozen-follower", Case::Neighbours(Neighbours::FrozenFollower))]),
        hot_path(FreshPeer, &[("leader-kill-versus-kafka", HotPath::LeaderKill)]),
        suite(WarmPeer, java_tools()),
        Suite { is_secure: true, ..suite(WarmPeer, secure) },
        Suite {
            is_secure: true,
            preload: Some("eight_cores"),
            ..hot_path(Baseline, &[("busiest-thread", HotPath::BusiestThread)])
        },
        hot_path(Baseline, &[("wide-fetch", HotPath::WideFetch)]),
        hot_path(
            Baseline,
            &[
                ("forwarded-1", HotPath::Forwarded { in_flight: 1 }),
                ("forwarded-64", HotPath::Forwarded { in_flight: 64 }),
            ],
        ),
        hot_path(WarmPeer, &[("share-accept", HotPath::Share("")), ("share-release", HotPath::Share("-release 10"))]),
        suite(WarmPeer, transactions),
        suite(FreshPeer, [("txn-coordinator-kill", Case::Transactions(TransactionLoad::CoordinatorKill))]),
        suite(FreshPeer, [("create-topics-at-once", Case::CreateTopics { per_request: 2_000 })]),
        suite(FreshPeer, [("create-topics-one-by-one", Case::CreateTopics { per_request: 1 })]),
        Suite { nodes: 1, ..suite(WarmPeer, one_node()) },
    ];
    suites.extend(ENVIRONMENTS.map(modes));
    suites
}

/// Three nodes without TLS.
fn suite(against: Against, cases: impl IntoIterator<Item = (impl Into<String>, Case)>) -> Suite {
    let cases = cases.into_iter().map(|(name, case)| (name.into(), case)).collect();
    Suite {
        against,
        nodes: 3,
        is_secure: false,
        preload: None,
        data_groups: None,
        round_trip_ms: None,
        memory_limit_bytes: None,
        is_on_xfs: false,
        cases,
    }
}

/// The cost of more broker groups. The 8 partitions of `calls-64` do not reach all groups, and those of `all-groups` do.
fn data_groups(count: u32) -> Suite {
    let loads = [("idle", IDLE), ("calls-64", CALLS_64), ("all-groups", "-partitions 24 -producers 64 calls")];
    let cases =
        loads.map(|(name, load)| (format!("data-groups-{count:02}-{name}"), Case::HotPath(HotPath::Load(load))));
    Suite { data_groups: Some(count), ..suite(Against::Baseline, cases) }
}

fn modes(environment: Environment) -> Suite {
    let cases = [("calls-1", CALLS_1), ("calls-64", CALLS_64)].into_iter().flat_map(|(name, load)| {
        MODES.map(|mode| (environment.case(name, mode), Case::HotPath(HotPath::Mode(load, mode))))
    });
    let Environment { has_slow_flushes, round_trip_ms } = environment;
    Suite {
        preload: has_slow_flushes.then_some("slow_flush"),
        round_trip_ms: Some(round_trip_ms),
        ..suite(Against::Baseline, cases)
    }
}

fn java_tools() -> Vec<(String, Case)> {
    use ToolLoad::{Consume, EndToEnd, Latency, Produce};
    let mut cases = Vec::new();
    let mut add = |name: &str, load, payload, topic: Topic| {
        cases.push((format!("{name}-{}", topic.durability.name()), Case::Tool(load, payload, topic)));
    };
    let sync_async = Topic { durability: Durability::SyncAsync, ..TOPIC };
    for (size, payload) in SIZES {
        add(&format!("consume-{size}"), Consume, payload, TOPIC);
        add(&format!("produce-{size}"), Produce, payload, sync_async);
    }
    for topic in [TOPIC, sync_async] {
        add("produce-1k-1-partition", Produce, KIB, Topic { partitions: 1, ..topic });
        add("latency-1k", Latency, KIB, topic);
        add("end-to-end-1k", EndToEnd, KIB, Topic { partitions: 1, ..topic });
    }
    // A flush for every batch is Kafka's closest match for sync/sync.
    let flushed = Topic { kafka_flush: KafkaFlush::EveryMessage, ..TOPIC };
    add("produce-1k-kafka-flushes", Produce, KIB, flushed);
    add("latency-1k-kafka-flushes", Latency, KIB, flushed);
    add("end-to-end-1k-kafka-flushes", EndToEnd, KIB, Topic { partitions: 1, ..flushed });
    cases
}

fn one_node() -> Vec<(String, Case)> {
    let produce = |payload, durability| Case::Tool(ToolLoad::Produce, payload, Topic { durability, ..TOPIC });
    let mut cases = Vec::new();
    for durability in [Durability::SyncSync, Durability::SyncAsync] {
        for (size, payload) in SIZES {
            cases.push((format!("one-node-produce-{size}-{}", durability.name()), produce(payload, durability)));
        }
    }
    // These measure the cost of batch validation. One node with async flush minimizes other costs.
    for codec in ["none", "lz4", "zstd"] {
        cases.push((format!("codec-{codec}"), produce(Payload::Compressible { codec }, Durability::SyncAsync)));
    }
    cases
}
