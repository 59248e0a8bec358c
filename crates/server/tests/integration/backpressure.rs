//! Backpressure: clients that flood or never read are throttled, memory stays bounded, and other clients are served.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::common::{Client, Cluster, Ending, LIMIT, Layout, wait_for};

const SMALL: &str = "small";
const GREEDY: &str = "greedy";

fn start(tables: &'static str) -> Cluster {
    let cluster = Cluster::start(Layout { nodes: 1, broker_groups: 2, tables });
    for topic in [SMALL, GREEDY] {
        cluster.node(0).client().create_topic(topic, &[]);
    }
    cluster
}

/// A consumer that sends many large fetches and never reads gets one response built at a time. Many such consumers
/// share one memory bound.
#[test]
fn stalled_consumers_buffer_few_responses() {
    const RECORDS: usize = 24;
    const CONSUMERS: usize = 8;
    const REQUESTS: usize = 40;
    const GROWTH_BYTES_MAX: u64 = 256 << 20;
    let cluster = start("[memory]\nlog_tail_bytes = 1048576\n");
    let value = "v".repeat(900_000);
    let mut client = cluster.node(0).client();
    for _ in 0..RECORDS {
        assert_eq!(client.produce(GREEDY, &value).expect("a response").error_code, 0);
    }
    let before = cluster.node(0).resident_bytes();
    let mut slow: Vec<Client> = (0..CONSUMERS).map(|_| cluster.node(0).client()).collect();
    for consumer in &mut slow {
        for _ in 0..REQUESTS {
            consumer.send_fetch_all(GREEDY).expect("the requests are small");
        }
    }
    let fetches = || cluster.node(0).metric("duolog_kafka_requests_total{api=\"Fetch\"}");
    wait_for("the node has read the requests", || fetches() >= CONSUMERS as u64);
    for i in 0..50 {
        let value = i.to_string();
        let produced = client.produce(SMALL, &value).expect("a response");
        assert_eq!(client.fetch(SMALL, produced.offset, LIMIT).expect("a response").values, [value]);
    }
    let grown = cluster.node(0).resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "{} MiB", grown >> 20);
    // A consumer that finally reads still gets its responses.
    let response = slow[0].receive_fetch_all().expect("a response");
    assert!(!response.values.is_empty());
}

/// Producers flood one topic while another producer sends single records to a topic in the same broker group.
#[test]
fn a_flood_on_one_topic_does_not_starve_another() {
    const PRODUCERS: usize = 16;
    const RECORDS: usize = 30;
    const GROWTH_BYTES_MAX: u64 = 512 << 20;
    let mut cluster = start("");
    let before = cluster.node(0).resident_bytes();
    let (stop, flooded) = (AtomicBool::new(false), AtomicUsize::new(0));
    let port = cluster.node(0).ports.kafka;
    let value = "v".repeat(500_000);
    std::thread::scope(|scope| {
        for _ in 0..PRODUCERS {
            scope.spawn(|| {
                let client = Client::connect(port).expect("the node accepts connections");
                client.flood(GREEDY, &value, &stop, &flooded);
            });
        }
        let ending = Ending(&stop);
        wait_for("the flood is on", || flooded.load(Ordering::Relaxed) > 2 * PRODUCERS);
        let begin = flooded.load(Ordering::Relaxed);
        let mut small = Client::connect(port).expect("the node accepts connections");
        for i in 0..RECORDS {
            let produced = small.produce(SMALL, &i.to_string()).expect("a response in time");
            assert_eq!((produced.error_code, produced.offset), (0, i as i64));
        }
        let meanwhile = flooded.load(Ordering::Relaxed) - begin;
        // Scheduling is fair: a record waits only behind what each other producer sent before it.
        let fair = RECORDS * PRODUCERS * 40;
        assert!(meanwhile > 0 && meanwhile < fair, "{meanwhile} of the flood went before {RECORDS} records");
        drop(ending);
    });
    let grown = cluster.node(0).resident_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES_MAX, "{} MiB", grown >> 20);
    assert!(cluster.node_mut(0).is_running() && cluster.node(0).is_healthy());
}

/// With more connections than the open file limit allows, the excess is closed and the node keeps its file descriptors.
#[test]
fn connection_flood_does_not_exhaust_file_descriptors() {
    const FILES: u64 = 400;
    let mut cluster =
        Cluster::down(Layout { nodes: 1, broker_groups: 2, tables: "[log]\nsegment_size_bytes = 1048576\n" });
    cluster.node_mut(0).limit_files(FILES);
    cluster.node_mut(0).start();
    cluster.wait_ready();
    let mut client = cluster.node(0).client();
    client.create_topic(SMALL, &[]);
    let ports = cluster.node(0).ports;
    let mut open = Vec::new();
    for port in [ports.kafka, ports.http] {
        open.extend((0..FILES).map_while(|_| TcpStream::connect(("127.0.0.1", port)).ok()));
    }
    assert!(open.len() as u64 > FILES, "{} connections", open.len());
    // Every record needs a segment of its own, every segment a file.
    let value = "v".repeat(900_000);
    for i in 0..20 {
        let produced = client.produce(SMALL, &value).expect("a response");
        assert_eq!((produced.error_code, produced.offset), (0, i));
    }
    drop(open);
    wait_for("others are served again", || cluster.node(0).is_healthy());
    assert_eq!(cluster.node(0).client().produce(SMALL, "after").expect("a response").error_code, 0);
}
