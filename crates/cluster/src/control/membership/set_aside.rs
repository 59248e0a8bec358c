//! The contents of a data directory that went back in time. They are kept in `set-aside/INCARNATION` until the node is refilled,
//! because they may be the last copy of some records.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use duolog_node::identity::{Identity, IdentityError, NodeFile};
use duolog_node::{blocking, files};

use crate::control::Shared;
use crate::options::ClusterOptions;

const DIR: &str = "set-aside";
/// What belongs to one incarnation. The data directory may also hold a bucket and the file system's own entries.
const ENTRIES: [&str; 6] =
    ["groups", duolog_raft::storage::discarded::DIR, "replicas.json", "guard.json", "guard.io-error", "drain.json"];
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn exists(data_dir: &Path) -> bool {
    data_dir.join(DIR).exists()
}

/// Opens the node's identity. A directory that went back in time first becomes an empty one with a new incarnation.
pub(crate) fn open_identity(options: &ClusterOptions) -> Result<Identity, IdentityError> {
    let open = || Identity::open(&options.data_dir, &options.cluster_name, options.node_id);
    match open() {
        Err(IdentityError::RolledBack { .. }) => {
            move_contents(&options.data_dir)?;
            open()
        }
        opened => opened,
    }
}

/// `node.json` changes last, so the next start completes an interrupted move.
fn move_contents(data_dir: &Path) -> io::Result<()> {
    let old: NodeFile = files::read_json(&data_dir.join("node.json"))?.ok_or(io::ErrorKind::NotFound)?;
    let dir = data_dir.join(DIR).join(&old.incarnation.0);
    files::create_dir_all(&dir)?;
    for name in ENTRIES {
        if data_dir.join(name).try_exists()? {
            fs::rename(data_dir.join(name), dir.join(name))?;
        }
    }
    files::write_json(&dir.join("node.json"), &old)?;
    files::sync_dir(data_dir)?;
    files::write_json(&data_dir.join("node.json"), &old.successor())?;
    tracing::warn!(dir = %dir.display(), "set the outdated data aside; it is deleted when this node is refilled");
    Ok(())
}

/// Deletes what was set aside, once no broker group misses a replica of this node. A rebuilt group may lack its records.
pub(crate) async fn delete_after_refill(shared: Arc<Shared>) {
    if !exists(&shared.options.data_dir) {
        return;
    }
    let incarnation = shared.identity.get().incarnation.0;
    while !shared.topology().is_member(shared.node_id(), &incarnation)
        || !shared.refilling().is_empty()
        || shared.recovery() != Ok(None)
    {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let dir = shared.options.data_dir.join(DIR);
    match blocking(move || fs::remove_dir_all(dir)).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "failed to delete {DIR} in the data directory; it is no longer needed");
        }
        Ok(()) | Err(_) => tracing::info!("this node is refilled; deleted the data that was set aside"),
    }
}
