//! A cluster of one node that is restored from a backup of the cluster under test.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use duolog_local_cluster::{self as local, Config, PortBlock};
use serde_json::{Value, json};

use super::bucket::retry;
use super::{Cluster, DISK_FREE_BYTES_MIN, PAGE_LIMIT};

const START_LIMIT: Duration = Duration::from_secs(120);

/// Dropping it kills the process.
pub struct RestoredNode {
    node: local::Node,
    _ports: PortBlock,
}

impl Cluster {
    /// Restores a backup as an operator does, and waits until the node is ready.
    pub fn restore(&self, backup_id: &str) -> Result<RestoredNode> {
        let (ports, dir) = (PortBlock::reserve()?, self.dir.join(format!("restored-{backup_id}")));
        let mut node = local::Node::create(&self.binary, &dir, 0, ports.ports())?;
        let mut config = Config::new("chaos", &node, &[(0, ports.ports())]);
        config.set_bucket(&format!("file://{}", self.nodes[0].local.bucket_dir().display()));
        config.merge(json!({ "log": { "disk_free_bytes_min": DISK_FREE_BYTES_MIN } }));
        if self.plan.rehearsal_level {
            config.merge(json!({ "testing": { "rehearsal_level": true } }));
        }
        config.write(&node)?;
        let mut command = local::client_command(&self.binary);
        command.args(["backup", "restore", backup_id, "--output", "json", "--config"]).arg(node.config());
        let output = command.output().context("cannot run duolog backup restore")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        let planned: Value = serde_json::from_slice(&output.stdout)?;
        config.merge(json!({ "bucket": { "restore": planned["cluster_id"] } }));
        config.write(&node)?;
        node.start()?;
        local::wait_ready(START_LIMIT, || Ok(vec![node.status()]))?;
        Ok(RestoredNode { node, _ports: ports })
    }
}

impl RestoredNode {
    pub fn bootstrap(&self) -> String {
        local::address_list([self.node.ports.kafka], ",")
    }

    /// A group's committed offsets in the partitions of a topic. Empty if there is no such group.
    pub fn offsets(&self, group: &str, topic: &str) -> Result<Vec<(i32, i64)>> {
        retry(|| {
            let page = self.node.get(&format!("/api/v1/groups/{group}"), PAGE_LIMIT)?;
            ensure!(matches!(page.status, 200 | 404), "cannot describe group {group}: {}", page.body);
            let details: Value = serde_json::from_str(&page.body)?;
            let rows = details["offsets"].as_array().into_iter().flatten().filter(|row| row["topic"] == topic);
            Ok(rows.filter_map(|row| Some((row["partition"].as_i64()? as i32, row["committed"].as_i64()?))).collect())
        })
    }
}
