//! A node's `node.toml`, files and ports.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::load::Load;

/// The first port to try. It is below the ephemeral range (from 32768), so a client cannot take the port of a node that
/// is down. It also avoids `cargo xtask up` (7070 to 10079) and the Kafka reference broker (19092).
const PORT_BASE: u16 = 21_000;
const PORTS_PER_NODE: u16 = 9 + BROKER_GROUPS as u16;

/// Small, so that a short run fills several.
const SEGMENT_SIZE_BYTES: u64 = 4 << 20;

/// So that segments are archived and packed during the faults. Some stay sealed long enough for a bit flip to be found.
const CLEANER_INTERVAL: Duration = Duration::from_millis(500);
const PACK_AFTER_MS: u64 = 5_000;

/// So that a flipped bit is found within seconds.
const SCRUB_INTERVAL: Duration = Duration::from_secs(1);
pub const SCRUB_BYTES_PER_SECOND: u64 = 32 << 20;

const BROKER_GROUPS: u32 = 4;
/// Fewer groups send fewer heartbeats, and their partitions share more log entries.
const BROKER_GROUPS_LIGHT: u32 = 3;

/// The free space below which a node is read-only, in runs that simulate full disks.
pub const DISK_FREE_BYTES_MIN: u64 = 1 << 30;

#[derive(Debug, Clone, Copy)]
pub struct Ports {
    pub kafka: u16,
    pub rocketmq: u16,
    /// The first plaintext port for classic RocketMQ clients. There is one per broker group.
    pub remoting: u16,
    pub http: u16,
    pub grpc: u16,
    /// The ports advertised to other nodes instead of `grpc` and `rocketmq`, if relays are used.
    pub grpc_relay: u16,
    pub rocketmq_relay: u16,
    /// With TLS, the ports of `[listen]`: Kafka, RocketMQ and HTTP. The runner's clients then use named plaintext listeners.
    pub tls: [u16; 3],
}

impl Ports {
    /// The ports of `[listen]`: Kafka, RocketMQ and HTTP. Nodes forward RocketMQ requests to the second.
    pub fn defaults(&self, plan: Plan) -> [u16; 3] {
        if plan.tls { self.tls } else { [self.kafka, self.rocketmq, self.http] }
    }
}

/// The fault injection mechanisms that a run needs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Plan {
    /// Scales the intervals of the cleaner and the scrubber, whose passes cost more as the log grows.
    pub load: Load,
    /// Nodes connect to each other through relays.
    pub relays: bool,
    /// The runner simulates free disk space.
    pub disk_space: bool,
    /// Nodes run with the preloaded library.
    pub preload: bool,
    /// Nodes use mutual TLS, with the certificates of [`certificates_dir`].
    pub tls: bool,
}

/// Files of one node.
pub struct Files {
    pub config: PathBuf,
    pub log: PathBuf,
    pub data: PathBuf,
    /// The simulated boot id.
    pub boot_id: PathBuf,
    /// The simulated free disk space, in bytes.
    pub free_bytes: PathBuf,
    /// The control file of the preloaded library.
    pub control: PathBuf,
    /// The preloaded library's copy of the durable data.
    pub shadow: PathBuf,
}

impl Files {
    pub fn new(dir: &Path, id: u32) -> Files {
        let of_node = |name: &str| dir.join(format!("node-{id}{name}"));
        Files {
            config: of_node(".toml"),
            log: of_node(".log"),
            data: of_node(""),
            boot_id: of_node(".boot-id"),
            free_bytes: of_node(".free-bytes"),
            control: of_node(".control"),
            shadow: of_node(".shadow"),
        }
    }
}

pub fn certificates_dir(dir: &Path) -> PathBuf {
    dir.join("certs")
}

/// The text of `node.toml`. `nodes` lists the nodes that it knows, including itself.
pub fn node_toml(node_id: u32, nodes: &[(u32, Ports)], files: &Files, plan: Plan) -> Result<String> {
    let (_, own) = *nodes.iter().find(|(id, _)| *id == node_id).expect("a node knows itself");
    let at = |port: u16| format!("127.0.0.1:{port}");
    let peer = |(id, ports): &(u32, Ports)| {
        let [kafka, rocketmq, http] = ports.defaults(plan);
        json!({
            "id": id,
            "host": "127.0.0.1",
            "kafka_port": kafka,
            "rocketmq_port": if plan.relays { ports.rocketmq_relay } else { rocketmq },
            "remoting_port": if plan.tls { 0 } else { ports.remoting },
            "http_port": http,
            "grpc_port": if plan.relays { ports.grpc_relay } else { ports.grpc },
        })
    };
    let [kafka, rocketmq, http] = own.defaults(plan).map(at);
    let mut config = json!({
        "cluster_name": "chaos",
        "node_id": node_id,
        "data_dir": files.data.to_str().context("the data directory's name is not UTF-8")?,
        "broker_groups": if plan.load == Load::Light { BROKER_GROUPS_LIGHT } else { BROKER_GROUPS },
        "boot_id_path": files.boot_id,
        "listen": { "kafka": kafka, "rocketmq": rocketmq, "http": http, "grpc": at(own.grpc) },
        "log": {
            "segment_size_bytes": SEGMENT_SIZE_BYTES,
            "cleaner_interval_ms": plan.load.interval(CLEANER_INTERVAL).as_millis(),
            "pack_after_ms": PACK_AFTER_MS,
            "scrub_interval_ms": plan.load.interval(SCRUB_INTERVAL).as_millis(),
            "scrub_bytes_per_second": SCRUB_BYTES_PER_SECOND,
        },
        "nodes": nodes.iter().map(peer).collect::<Vec<_>>(),
    });
    if plan.tls {
        let file = |name| certificates_dir(files.config.parent().expect("it is in the run's directory")).join(name);
        config["tls"] =
            json!({ "certificate_path": file("node.crt"), "key_path": file("node.key"), "ca_path": file("ca.crt") });
        let listener =
            |(protocol, port)| json!({ "name": "plain", "protocol": protocol, "address": at(port), "tls": false });
        config["listeners"] = json!(
            [("kafka", own.kafka), ("rocketmq", own.rocketmq), ("remoting", own.remoting), ("http", own.http)]
                .map(listener)
        );
    } else {
        config["listen"]["remoting"] = json!(at(own.remoting));
    }
    if plan.disk_space {
        config["log"]["disk_free_bytes_min"] = json!(DISK_FREE_BYTES_MIN);
        config["testing"] = json!({ "disk_free_bytes_path": files.free_bytes });
    }
    Ok(toml::to_string(&config)?)
}

/// Finds a block of free ports. Concurrent runs find different blocks.
pub fn free_ports(node_count: u32) -> Result<Vec<Ports>> {
    for block in 0..100 {
        let base = PORT_BASE + 100 * block;
        let of_node = |first: u16| Ports {
            kafka: first,
            http: first + 1,
            grpc: first + 2,
            rocketmq: first + 3,
            grpc_relay: first + 4,
            rocketmq_relay: first + 5,
            tls: [first + 6, first + 7, first + 8],
            remoting: first + 9,
        };
        let ports: Vec<Ports> = (0..node_count as u16).map(|i| of_node(base + PORTS_PER_NODE * i)).collect();
        let last = base + PORTS_PER_NODE * node_count as u16;
        // Hold all ports until the block is checked, so that none is counted twice.
        let held: Vec<TcpListener> =
            (base..last).filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()).collect();
        if held.len() == usize::from(last - base) {
            return Ok(ports);
        }
    }
    bail!("no block of free ports at or above {PORT_BASE}");
}
