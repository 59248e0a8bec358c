//! The default configuration of a test node.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use duolog_broker::Settings;
use duolog_broker::api::CoordinatorConfig;
use duolog_cluster::{ClusterOptions, NodeAddress};
use duolog_commit_log::{LogDriver, LogOptions, RealDisk};
use duolog_local_cluster::PortBlock;
use duolog_raft::storage::cleaning::CleanerOptions;
use duolog_raft::storage::scrub::ScrubOptions;
use duolog_raft::types::raft_times::RaftTimes;
use duolog_simulator::{DiskTiming, is_virtual};
use duolog_types::{Endpoint, NodeId, Protocol};

/// Settings without authorization. Topics are created on first use, with four partitions.
#[must_use]
pub fn settings() -> Settings {
    Settings {
        num_partitions: 4,
        auto_create_topics: true,
        delete_topics: true,
        delay_levels: Default::default(),
        retention_check_interval: Duration::from_secs(300),
        compaction_check_interval: Duration::from_secs(15),
        compaction_bytes_per_second: 64 << 20,
        cached_producers_max: 32_768,
        in_flight_bytes_max: duolog_types::limits::IN_FLIGHT_BYTES_MAX,
        produce_linger_max: Duration::from_millis(5),
        key_maps_bytes: 32 << 20,
        offsets_retention: Duration::from_secs(604_800),
        offsets_retention_check_interval: Duration::from_secs(600),
        producer_id_expiration: Duration::from_secs(86_400),
        transaction_max_timeout: Duration::from_secs(900),
        transactional_id_expiration: Duration::from_secs(604_800),
        producer_id_expiration_check_interval: Duration::from_secs(600),
        deliveries_max: usize::MAX,
        consumer_offset_interval: Duration::from_millis(50),
        renew_max: Duration::from_secs(10_800),
        limits: Default::default(),
        write_buffer_bytes: 8 << 20,
        block_cache_bytes: 8 << 20,
        bucket_cache_bytes: 32 << 20,
        bucket_collect_interval: Duration::from_secs(900),
        groups: CoordinatorConfig { initial_rebalance_delay_ms: 0, ..CoordinatorConfig::default() },
        broker_configs: Vec::new(),
        authorization_enabled: false,
        bootstrap_user: None,
        secrets_key: None,
    }
}

/// The options of a single node with one data group.
#[must_use]
pub fn cluster_options(data_dir: &Path) -> ClusterOptions {
    ClusterOptions {
        cluster_name: "test".to_owned(),
        node_id: NodeId(0),
        data_dir: data_dir.to_owned(),
        broker_groups: 2,
        scales_broker_groups: false,
        boot_id_path: "/proc/sys/kernel/random/boot_id".into(),
        replication_factor: 3,
        rack: None,
        join: Vec::new(),
        auto_join: true,
        grpc_listen: ([127, 0, 0, 1], 0).into(),
        tls: None,
        bucket: None,
        nodes: vec![address(0, 1)],
        log: LogOptions {
            segment_size_bytes: 16 << 20,
            allocation_step_bytes: 1 << 20,
            driver: if is_virtual() { DiskTiming::default().driver() } else { LogDriver::Threads },
            ..LogOptions::default()
        },
        disk: Arc::new(RealDisk),
        restore: None,
        mapped_endpoints: Vec::new(),
        disk_free_bytes_min: 1 << 20,
        scrub: ScrubOptions::default(),
        cleaner: CleanerOptions::default(),
        times: raft_times(),
        drop_received_marks: false,
        shards_max: None,
        busy_lane_bytes: None,
    }
}

fn raft_times() -> RaftTimes {
    if is_virtual() {
        return RaftTimes { heartbeat_interval_ms: 50, election_timeout_min_ms: 250, election_timeout_max_ms: 400 };
    }
    // The lease must outlast the pauses of a busy machine.
    RaftTimes { heartbeat_interval_ms: 100, election_timeout_min_ms: 4_000, election_timeout_max_ms: 5_000 }
}

/// The addresses of up to six nodes, and the reservation of real ports.
pub(crate) fn free_addresses(count: usize) -> (Vec<NodeAddress>, Option<Arc<PortBlock>>) {
    if is_virtual() {
        let first_port = 7_000 + 10 * next_host() as u16;
        return ((0..count as u16).map(|id| address(id, first_port + id)).collect(), None);
    }
    let ports = PortBlock::reserve().expect("free ports");
    ((0..).zip(&ports.spare()[..count]).map(|(id, port)| address(id, *port)).collect(), Some(Arc::new(ports)))
}

/// A number that no other node of this test has.
pub(crate) fn next_host() -> u32 {
    thread_local!(static NEXT: Cell<u32> = const { Cell::new(0) });
    NEXT.replace(NEXT.get() + 1)
}

/// Node 2 advertises the Kafka address `node-2:9292`.
fn address(id: u16, grpc_port: u16) -> NodeAddress {
    let endpoints = vec![Endpoint::of_default(Protocol::Kafka, &format!("node-{id}"), 9_092 + 100 * id)];
    NodeAddress { id: NodeId(id.into()), host: "127.0.0.1".to_owned(), grpc_port, endpoints }
}
