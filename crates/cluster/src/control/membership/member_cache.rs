//! Cache of the last known members and their addresses. The config may be outdated, and a replica with a corrupt state
//! or log must contact peers before it can read the membership.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use duolog_node::files;
use duolog_raft::types::type_config::Member;
use duolog_types::NodeId;

use crate::control::Shared;
use crate::options::ClusterOptions;

/// File in the data directory. Only a hint: without it, the configured nodes are used.
const FILE: &str = "members.json";

/// By node id.
pub(crate) type Members = BTreeMap<u64, Member>;

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

/// Whether the node has been a member with this directory, or with contents that it has set aside.
pub(crate) fn exists(data_dir: &Path) -> bool {
    path(data_dir).exists()
}

/// Returns the peers to use until the membership is loaded: the last known members, then the configured nodes.
pub(crate) fn nodes_to_probe(options: &ClusterOptions) -> Vec<(NodeId, Member)> {
    let known: Members = match files::read_json(&path(&options.data_dir)) {
        Ok(known) => known.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "failed to read the last known members; using the configured nodes");
            Members::new()
        }
    };
    let configured = options.nodes.iter().filter(|node| !known.contains_key(&node.id.0));
    let configured: Vec<_> = configured.map(|node| (node.id, node.member(String::new()))).collect();
    known.into_iter().map(|(id, member)| (NodeId(id), member)).chain(configured).collect()
}

pub(crate) fn write(data_dir: &Path, members: &Members) -> io::Result<()> {
    files::write_json(&path(data_dir), members)
}

/// Persists the members if they have changed.
pub(crate) fn keep(shared: &Shared, kept: &mut Members) {
    let now: Members = shared.members().into_iter().map(|(node, member)| (node.0, member)).collect();
    if !shared.system().has_caught_up() || now == *kept {
        return;
    }
    match write(&shared.options.data_dir, &now) {
        Ok(()) => *kept = now,
        Err(error) => tracing::warn!(%error, "failed to write members.json"),
    }
}
