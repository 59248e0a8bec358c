//! The content of a local node's `node.toml`.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::node::Node;
use crate::ports::Ports;

/// A tree of config keys. The node validates it when it starts.
#[derive(Clone)]
pub struct Config(Value);

impl Config {
    /// The config of `node`. `members` has the advertised ports of the nodes that it knows, including its own.
    pub fn new(cluster_name: &str, node: &Node, members: &[(u64, Ports)]) -> Self {
        let member = |(id, ports): &(u64, Ports)| {
            json!({
                "id": id,
                "host": node.loopback(),
                "kafka_port": ports.kafka,
                "rocketmq_port": ports.rocketmq,
                "remoting_port": ports.remoting,
                "http_port": ports.http,
                "grpc_port": ports.grpc,
            })
        };
        let listen = |port| SocketAddr::new(node.listen, port);
        let mut config = Self(json!({
            "cluster_name": cluster_name,
            "node_id": node.id,
            "data_dir": node.data(),
            "bucket": { "url": format!("file://{}", node.bucket_dir().display()) },
            "listen": {
                "kafka": listen(node.ports.kafka),
                "rocketmq": listen(node.ports.rocketmq),
                "remoting": listen(node.ports.remoting),
                "http": listen(node.ports.http),
                "grpc": node.address(node.ports.grpc),
            },
            "memory": { "limit_bytes": 512 << 20 },
            "broker": { "shutdown_wait_max_ms": 0 },
            "nodes": members.iter().map(member).collect::<Vec<_>>(),
        }));
        if !node.listen.is_loopback() {
            config.merge(json!({ "listen": { "allow_insecure": true } }));
        }
        config
    }

    /// The config of a node that joins a running cluster through the members at `via`.
    pub fn joining(cluster_name: &str, node: &Node, advertised: Ports, via: &[Ports]) -> Self {
        let mut config = Self::new(cluster_name, node, &[(node.id, advertised)]);
        config.merge(json!({ "join": via.iter().map(|ports| node.address(ports.grpc)).collect::<Vec<_>>() }));
        config
    }

    /// Gives all nodes a host name, which must resolve to 127.0.0.1.
    pub fn set_host(&mut self, host: &str) {
        for member in self.0["nodes"].as_array_mut().into_iter().flatten() {
            member["host"] = host.into();
        }
    }

    /// For tests on a busy machine: a pause of up to two seconds fails no request. A fail-over takes about four seconds.
    pub fn set_slow_elections(&mut self) {
        self.merge(json!({
            "raft": { "heartbeat_interval_ms": 200, "election_timeout_min_ms": 1500, "election_timeout_max_ms": 2000 },
        }));
    }

    /// Replaces the default bucket, [`Node::bucket_dir`].
    pub fn set_bucket(&mut self, url: &str) {
        self.merge(json!({ "bucket": { "url": url } }));
    }

    /// Applies a merge patch (RFC 7396): tables are merged, `null` removes a key, and other values replace it.
    pub fn merge(&mut self, patch: Value) {
        merge(&mut self.0, patch);
    }

    /// Merges the keys of a TOML document.
    pub fn merge_toml(&mut self, text: &str) -> Result<()> {
        let patch = toml::from_str(text).map_err(|error: toml::de::Error| {
            // The library's own text quotes the line, which may hold a secret.
            let start = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
            anyhow::anyhow!("line {line}: {}", error.message())
        })?;
        self.merge(patch);
        Ok(())
    }

    /// Writes the node's file. It takes effect at the next start.
    pub fn write(&self, node: &Node) -> Result<()> {
        let path = node.config();
        fs::write(&path, toml::to_string(&self.0)?).with_context(|| format!("cannot write {}", path.display()))
    }
}

fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(table), Value::Object(patch)) => {
            for (key, value) in patch {
                merge(table.entry(key).or_insert(Value::Null), value);
            }
            table.retain(|_, value| !value.is_null());
        }
        (target, patch) => *target = patch,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_adds_replaces_and_removes_keys() {
        let mut config = Config(json!({"a": 1, "table": {"kept": 1, "removed": 2}}));
        config.merge(json!({"table": {"removed": null}}));
        config.merge_toml("a = 2\n[table]\nadded = 3\n[[list]]\nb = 4").unwrap();
        assert_eq!(config.0, json!({"a": 2, "table": {"kept": 1, "added": 3}, "list": [{"b": 4}]}));
    }

    #[test]
    fn a_syntax_error_does_not_quote_the_line() {
        let error = Config(json!({})).merge_toml("[auth]\npassword = hunter2").unwrap_err().to_string();
        assert!(error.starts_with("line 2: ") && !error.contains("hunter2"), "{error}");
    }
}
