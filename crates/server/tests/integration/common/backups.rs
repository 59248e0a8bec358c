//! Backups of a test cluster, and their restore.

use std::fs;
use std::path::{Path, PathBuf};

use duolog_admin_api::Backup;
use serde_json::{Value, json};

use super::{Cluster, Layout, Node, duolog, show, wait_for_some};

impl Node {
    /// Creates a backup through this node. It retries, because an election fails a backup.
    pub fn back_up(&self, options: &[&str]) -> Backup {
        let address = self.http_address();
        wait_for_some("a backup", || {
            let output = duolog(&[&["backup", "create", "-b", &address, "--output", "json"][..], options].concat());
            if !output.status.success() {
                show(&String::from_utf8_lossy(&output.stderr));
            }
            serde_json::from_slice(&output.stdout).ok()
        })
    }

    /// The object with the record of this value.
    pub fn object_with(&self, prefix: &str, value: &str) -> Option<PathBuf> {
        let objects = fs::read_dir(self.bucket_dir().join(prefix).join("data")).expect("the objects");
        let holds = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(value);
        objects.map(|object| object.expect("an object").path()).find(|path| fs::read(path).is_ok_and(holds))
    }
}

impl Cluster {
    /// A cluster that is restored from a backup in the directory `bucket`, with all nodes ready.
    pub fn restore(layout: Layout, bucket: &Path, backup_id: &str) -> Self {
        let nodes = layout.nodes;
        let mut cluster = Self::plan_restore(layout, bucket, &[backup_id]).unwrap();
        (0..nodes).for_each(|id| cluster.node_mut(id).start());
        cluster.wait_ready();
        cluster
    }

    /// Stopped nodes that are configured for a restore, or the error of `duolog backup restore`.
    pub fn plan_restore(layout: Layout, bucket: &Path, arguments: &[&str]) -> Result<Self, String> {
        let (nodes, tables, url) = (layout.nodes, layout.tables, format!("file://{}", bucket.display()));
        let mut cluster = Self::down(layout);
        let config = cluster.node(0).config().display().to_string();
        let command = ["backup", "restore", "--config", &config, "--bucket", &url, "--output", "json"];
        let output = duolog(&[&command[..], arguments].concat());
        let planned: Value =
            serde_json::from_slice(&output.stdout).map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
        for id in 0..nodes {
            cluster.node_mut(id).extend_config(json!({"bucket": {"url": url, "restore": planned["cluster_id"]}}));
            cluster.node(id).configure(tables);
        }
        Ok(cluster)
    }
}
