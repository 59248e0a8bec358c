//! The Kafka benchmark cases.

use super::super::duolog::Durability;
use super::payload::Payload;
use super::side::{KafkaFlush, Topic};
use super::transactions::{self, TransactionLoad};

/// Records per second of the latency cases.
pub const LATENCY_RECORDS_PER_SECOND: u32 = 3_000;
pub const LATENCY_SECONDS: u32 = 20;
/// Records of an end-to-end case, one at a time.
pub const END_TO_END_RECORDS: u32 = 4_000;

/// The load that a case puts on a running cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Produces at the maximum rate. The records are kept for `Consume`.
    Produce,
    /// Consumes a topic that `Produce` has filled.
    Consume,
    /// Produces at a fixed rate.
    Latency,
    /// One record at a time, from produce to consume.
    EndToEnd,
    /// kill -9 of the leader of a topic with one partition.
    LeaderKill,
    /// Transactions, from a load program of their own.
    Transactions(TransactionLoad),
}

#[derive(Clone)]
pub struct Case {
    pub name: String,
    pub load: Load,
    pub payload: Payload,
    pub topic: Topic,
}

/// Cases that run in sequence on one cluster. Each round starts a new cluster.
pub struct Suite {
    pub nodes: u16,
    /// Whether clients use TLS and SCRAM, and nodes mutual TLS.
    pub is_secure: bool,
    pub cases: Vec<Case>,
}

pub fn suites() -> Vec<Suite> {
    vec![
        three_nodes(),
        secure(),
        Suite { nodes: 3, is_secure: false, cases: leader_kills() },
        transactions(),
        one_node(),
        codecs(),
    ]
}

fn three_nodes() -> Suite {
    use Durability::{SyncAsync, SyncSync};
    use KafkaFlush::{EveryMessage, Os};
    use Load::{Consume, EndToEnd, Latency, Produce};
    let mut cases = Vec::new();
    let mut add = |name: &str, load, bytes, partitions, durability: Durability, kafka_flush| {
        let topic = Topic { partitions, durability, kafka_flush };
        cases.push(Case {
            name: format!("{name}-{}", durability.name()),
            load,
            payload: Payload::Random { bytes },
            topic,
        });
    };
    for durability in [SyncSync, SyncAsync] {
        add("produce-1k", Produce, 1_024, 8, durability, Os);
        if durability == SyncSync {
            add("consume-1k", Consume, 1_024, 8, durability, Os);
        }
        add("produce-100b", Produce, 100, 8, durability, Os);
        if durability == SyncSync {
            add("consume-100b", Consume, 100, 8, durability, Os);
        }
        add("produce-1k-1-partition", Produce, 1_024, 1, durability, Os);
        add("latency-1k", Latency, 1_024, 8, durability, Os);
        add("end-to-end-1k", EndToEnd, 1_024, 1, durability, Os);
    }
    // A flush for every batch is Kafka's closest match for sync/sync.
    add("produce-1k-kafka-flushes", Produce, 1_024, 8, SyncSync, EveryMessage);
    add("latency-1k-kafka-flushes", Latency, 1_024, 8, SyncSync, EveryMessage);
    add("end-to-end-1k-kafka-flushes", EndToEnd, 1_024, 1, SyncSync, EveryMessage);
    // These run last: deleting so many partitions continues in the background.
    for durability in [SyncSync, SyncAsync] {
        add("produce-1k-1000-partitions", Produce, 1_024, 1_000, durability, Os);
    }
    Suite { nodes: 3, is_secure: false, cases }
}

fn secure() -> Suite {
    let topic = Topic { partitions: 8, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
    let case = Case {
        name: "tls-scram-1k-sync-sync".to_owned(),
        load: Load::Produce,
        payload: Payload::Random { bytes: 1_024 },
        topic,
    };
    Suite { nodes: 3, is_secure: true, cases: vec![case] }
}

fn leader_kills() -> Vec<Case> {
    let topic = Topic { partitions: 1, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
    vec![Case {
        name: "leader-kill-sync-sync".to_owned(),
        load: Load::LeaderKill,
        payload: Payload::Random { bytes: 1_024 },
        topic,
    }]
}

fn transactions() -> Suite {
    let topic =
        Topic { partitions: transactions::PARTITIONS, durability: Durability::SyncSync, kafka_flush: KafkaFlush::Os };
    let case = |(name, load): (&str, _)| Case {
        name: format!("txn-{name}"),
        load: Load::Transactions(load),
        payload: Payload::Random { bytes: 1_024 },
        topic,
    };
    // The kill is last, because the restarted node is cold and leads nothing.
    let loads = [
        ("throughput", TransactionLoad::Throughput),
        ("commit-to-consumer", TransactionLoad::Latency),
        ("coordinator-kill", TransactionLoad::CoordinatorKill),
    ];
    Suite { nodes: 3, is_secure: false, cases: loads.map(case).into() }
}

fn one_node() -> Suite {
    let mut cases = Vec::new();
    for durability in [Durability::SyncSync, Durability::SyncAsync] {
        for (size, bytes) in [("1k", 1_024), ("100b", 100)] {
            let name = format!("one-node-produce-{size}-{}", durability.name());
            let topic = Topic { partitions: 8, durability, kafka_flush: KafkaFlush::Os };
            cases.push(Case { name, load: Load::Produce, payload: Payload::Random { bytes }, topic });
        }
    }
    Suite { nodes: 1, is_secure: false, cases }
}

/// Measures the cost of batch validation. One node with async flush minimizes other costs.
fn codecs() -> Suite {
    let topic = Topic { partitions: 8, durability: Durability::SyncAsync, kafka_flush: KafkaFlush::Os };
    let case = |codec| Case {
        name: format!("codec-{codec}"),
        load: Load::Produce,
        payload: Payload::Compressible { codec },
        topic,
    };
    Suite { nodes: 1, is_secure: false, cases: ["none", "lz4", "zstd"].map(case).into() }
}
