//! The ports and the config keys of a chaos run.

use std::time::Duration;

use duolog_local_cluster::{self as local, Config, PortBlock, Ports, SecurityFiles, address};
use serde_json::json;

use super::machine::{DATA_DIR, GUEST_ADDRESS, Machines};
use super::node::{BOOT_ID_FILE, FREE_BYTES_FILE, MEMORY_LIMIT_BYTES};
use crate::load::Load;
use crate::net::Route;

/// Clients get this name too, so it must resolve without the preloaded library.
pub const HOST_NAME: &str = "localhost";

/// Small, so that a short run fills several.
const SEGMENT_SIZE_BYTES: u64 = 4 << 20;

/// So that segments are archived and packed during the faults. Some stay sealed long enough for a bit flip to be found.
const CLEANER_INTERVAL: Duration = Duration::from_millis(500);
const PACK_AFTER_MS: u64 = 5_000;

/// So that a flipped bit is found within seconds.
const SCRUB_INTERVAL: Duration = Duration::from_secs(2);
pub const SCRUB_BYTES_PER_SECOND: u64 = 32 << 20;

/// The default of the server.
const BROKER_GROUPS: u32 = 4;
/// Fewer groups send fewer heartbeats, and their partitions share more log entries.
const BROKER_GROUPS_LIGHT: u32 = 3;
/// The size to which the scenario `scale` grows.
pub const SCALED_NODES: u32 = 6;

/// The free space below which a node is read-only. It is small, because a simulated power loss copies the reserve file.
pub const DISK_FREE_BYTES_MIN: u64 = 128 << 20;
/// A new consumer waits this long even without a fault, and again after each change of its coordinator. The default is 3 s.
const INITIAL_REBALANCE_DELAY_MS: u64 = 500;
/// Every clock jump lasts long enough for a check of what has expired.
const EXPIRY_INTERVAL_MS: u64 = 1_000;

/// The interval of compaction and of the cleaner in a virtual machine, so that a cut can wait for the next pass.
const MACHINE_INTERVAL_MS: u64 = 3_000;

/// The fault injection mechanisms that a run needs.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Scales the intervals of the cleaner and the scrubber, whose passes cost more as the log grows.
    pub load: Load,
    /// Nodes connect to each other through relays.
    pub relays: bool,
    /// The runner simulates free disk space.
    pub disk_space: bool,
    /// Nodes run with the preloaded library.
    pub preload: bool,
    /// Nodes know each other by a name, and not by an address.
    pub host_names: bool,
    /// Nodes use mutual TLS.
    pub tls: bool,
    /// The newer build has one more feature level.
    pub rehearsal_level: bool,
    /// The cluster grows to [`SCALED_NODES`].
    pub scales: bool,
    /// Leaders outlast the pauses of a busy machine.
    pub slow_elections: bool,
    /// The interval of the garbage collection in the bucket, if it is not the default.
    pub collect_interval: Option<Duration>,
    /// Each node runs in a virtual machine.
    pub machines: Option<Machines>,
}

impl Plan {
    /// The ports of `[listen]`. With TLS they are spare ones, and the runner's clients use named plaintext listeners.
    fn listen_ports(&self, block: &PortBlock) -> Ports {
        let [kafka, rocketmq, http, ..] = block.spare();
        if self.tls { Ports { kafka, rocketmq, http, remoting: 0, ..block.ports() } } else { block.ports() }
    }

    /// The ports of `[[nodes]]`.
    pub(super) fn advertised_ports(&self, block: &PortBlock) -> Ports {
        let ([.., grpc], listen) = (block.spare(), self.listen_ports(block));
        if self.relays { Ports { grpc, ..listen } } else { listen }
    }

    /// The relay of the node in this network slot.
    pub(super) fn route(&self, node: u32, block: &PortBlock) -> Route {
        Route { node, relay_port: self.advertised_ports(block).grpc, target_port: block.ports().grpc }
    }

    /// The config of a node without TLS. It joins the founders unless it is one of them. All ports are the advertised ones.
    pub(super) fn config(&self, node: &local::Node, ports: Ports, founders: &[Ports]) -> Config {
        let mut config = match founders.contains(&ports) {
            true => Config::new("chaos", node, &Vec::from_iter((0..).zip(founders.iter().copied()))),
            false => Config::joining("chaos", node, ports, founders),
        };
        let broker_groups = match self.load {
            Load::Light if !self.scales => BROKER_GROUPS_LIGHT,
            Load::Emulated => BROKER_GROUPS_LIGHT,
            Load::Light | Load::Full => BROKER_GROUPS,
        };
        config.merge(json!({
            "broker_groups": broker_groups,
            "boot_id_path": node.path(BOOT_ID_FILE),
            // An older build may reject the limit, so the newer one gets it from its environment.
            "memory": null,
            "broker": {
                "group_initial_rebalance_delay_ms": INITIAL_REBALANCE_DELAY_MS,
                "retention_check_interval_ms": EXPIRY_INTERVAL_MS,
                "offsets_retention_check_interval_ms": EXPIRY_INTERVAL_MS,
                "producer_id_expiration_check_interval_ms": EXPIRY_INTERVAL_MS,
            },
            "log": {
                "segment_size_bytes": SEGMENT_SIZE_BYTES,
                "cleaner_interval_ms": self.load.interval(CLEANER_INTERVAL).as_millis(),
                "disk_free_bytes_min": DISK_FREE_BYTES_MIN,
                "pack_after_ms": PACK_AFTER_MS,
                "scrub_interval_ms": self.load.interval(SCRUB_INTERVAL).as_millis(),
                "scrub_bytes_per_second": SCRUB_BYTES_PER_SECOND,
            },
        }));
        if let Some(interval) = self.collect_interval {
            config.merge(json!({ "bucket": { "collect_interval_ms": interval.as_millis() } }));
        }
        if self.host_names {
            config.set_host(HOST_NAME);
        }
        if self.slow_elections {
            config.set_slow_elections();
        }
        if self.disk_space {
            config.merge(json!({
                "testing": { "disk_free_bytes_path": node.path(FREE_BYTES_FILE) },
            }));
        }
        config
    }

    pub(super) fn add_tls(&self, config: &mut Config, block: &PortBlock, security: &SecurityFiles) {
        let (plain, tls) = (block.ports(), self.listen_ports(block));
        let listeners =
            [("kafka", plain.kafka), ("rocketmq", plain.rocketmq), ("remoting", plain.remoting), ("http", plain.http)];
        let listener =
            |(protocol, port)| json!({ "name": "plain", "protocol": protocol, "address": address(port), "tls": false });
        config.merge(json!({
            "tls": security.tls(),
            "listen": {
                "kafka": address(tls.kafka),
                "rocketmq": address(tls.rocketmq),
                "remoting": null,
                "http": address(tls.http),
            },
            "listeners": listeners.map(listener),
        }));
    }
}

/// Changes the config for a node in a virtual machine. It has its own boot id and disk, and shares no bucket.
pub(super) fn move_to_machine(config: &mut Config, ports: Ports, machines: &Machines) {
    let listen = |port| format!("{GUEST_ADDRESS}:{port}");
    config.set_host(HOST_NAME);
    config.merge(json!({
        "raft": { "heartbeat_interval_ms": 500, "election_timeout_min_ms": 3_000, "election_timeout_max_ms": 4_000 },
        "data_dir": DATA_DIR,
        "boot_id_path": null,
        "bucket": null,
        "memory": { "limit_bytes": MEMORY_LIMIT_BYTES },
        "broker": { "compaction_check_interval_ms": MACHINE_INTERVAL_MS, "retention_check_interval_ms": null, "offsets_retention_check_interval_ms": null, "producer_id_expiration_check_interval_ms": null },
        // A pass over all files every few seconds would take most of an emulated CPU.
        "log": { "scrub_interval_ms": null, "cleaner_interval_ms": MACHINE_INTERVAL_MS },
        "listen": {
            "kafka": listen(ports.kafka),
            "rocketmq": listen(ports.rocketmq),
            "remoting": listen(ports.remoting),
            "http": listen(ports.http),
            "grpc": listen(ports.grpc),
        },
    }));
    if machines.omits_flush {
        // A node rejects a log that lacks a whole segment, so each log keeps its first one.
        let log = json!({ "segment_size_bytes": 256 << 20, "pack_after_ms": null, "cleaner_interval_ms": 3_600_000 });
        config.merge(json!({ "testing": { "omit_flush": true }, "log": log }));
    }
}
