//! `node.toml` for a cluster on loopback. The server rejects unknown keys, so the keys must match its own.

use std::fs;
use std::os::unix::fs::DirBuilderExt;

use anyhow::{Context, Result};
use serde_json::json;

use crate::process::NodeFiles;
use crate::secure::SecureFiles;

/// System group and three data groups.
const BROKER_GROUPS: u32 = 4;

/// The port distance between consecutive nodes.
const PORT_STEP: u16 = 100;

pub fn kafka_port(node: u16) -> u16 {
    9_092 + PORT_STEP * node
}

pub fn rocketmq_port(node: u16) -> u16 {
    8_081 + PORT_STEP * node
}

/// The name server's port. The ports of the data broker groups follow it.
pub fn remoting_port(node: u16) -> u16 {
    9_876 + PORT_STEP * node
}

pub fn http_port(node: u16) -> u16 {
    8_090 + PORT_STEP * node
}

pub fn grpc_port(node: u16) -> u16 {
    7_070 + PORT_STEP * node
}

/// All ports that a node listens on.
pub fn ports(node: u16) -> impl Iterator<Item = u16> {
    let remoting = (remoting_port(node)..).take(BROKER_GROUPS as usize);
    [kafka_port(node), rocketmq_port(node), http_port(node), grpc_port(node)].into_iter().chain(remoting)
}

pub fn bootstrap(nodes: u16) -> String {
    let hosts: Vec<String> = (0..nodes).map(|node| format!("127.0.0.1:{}", kafka_port(node))).collect();
    hosts.join(",")
}

/// The `namesrvAddr` of RocketMQ's classic clients.
pub fn name_servers(nodes: u16) -> String {
    let hosts: Vec<String> = (0..nodes).map(|node| format!("127.0.0.1:{}", remoting_port(node))).collect();
    hosts.join(";")
}

/// Writes the configuration of node `id` of `node_count`.
pub fn write(files: &NodeFiles, id: u16, node_count: u16, secure: Option<&SecureFiles>) -> Result<()> {
    let at = |port: u16| format!("127.0.0.1:{port}");
    let peer = |id: u16| {
        json!({
            "id": id,
            "host": "127.0.0.1",
            "kafka_port": kafka_port(id),
            "rocketmq_port": rocketmq_port(id),
            "remoting_port": remoting_port(id),
            "http_port": http_port(id),
            "grpc_port": grpc_port(id),
        })
    };
    let mut config = json!({
        "cluster_name": "local",
        "node_id": id,
        "data_dir": files.data().to_str().context("the data directory's name is not UTF-8")?,
        "backup_dir": files.dir.join("backups"),
        "broker_groups": BROKER_GROUPS,
        "listen": {
            "kafka": at(kafka_port(id)),
            "rocketmq": at(rocketmq_port(id)),
            "remoting": at(remoting_port(id)),
            "http": at(http_port(id)),
            "grpc": at(grpc_port(id)),
        },
        "nodes": (0..node_count).map(peer).collect::<Vec<_>>(),
    });
    if let Some(secure) = secure {
        secure.configure(&mut config)?;
    }
    // The config may hold secrets.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&files.dir)?;
    fs::write(files.config(), toml::to_string(&config)?)
        .with_context(|| format!("cannot write {}", files.config().display()))
}
