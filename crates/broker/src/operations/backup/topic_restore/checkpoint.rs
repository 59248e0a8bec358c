//! The state of one broker group of a backup, in a scratch directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use duolog_bucket::Objects;
use duolog_cluster::backup::GroupManifest;
use duolog_node::blocking;
use duolog_node::disk_space::DiskState;
use duolog_state::TableReader;
use duolog_state_store::{RocksReader, StoreBudget};

use crate::replica::manager::ReplicaManager;

/// Below the data directory.
const SCRATCH_DIR: &str = "topic-restore";
const CACHE_BYTES: usize = 16 << 20;

/// Its files are deleted with its last clone.
#[derive(Clone)]
pub(super) struct Checkpoint(Arc<(RocksReader, Scratch)>);

impl Checkpoint {
    pub(super) async fn download(
        replicas: &ReplicaManager,
        objects: &Objects,
        group: &GroupManifest,
    ) -> io::Result<Self> {
        let bytes: u64 = group.state.iter().flat_map(|file| &file.parts).map(|part| part.object.size_bytes).sum();
        let disk = replicas.cluster.disk_space();
        if disk.state != DiskState::Writable || bytes > disk.usage.free_bytes / 2 {
            return Err(io::Error::other(format!(
                "node {} has too little disk space for {bytes} bytes of the backup's state: free space, or ask another node",
                replicas.node_id
            )));
        }
        let dir = Scratch(replicas.data_dir.join(SCRATCH_DIR).join(uuid::Uuid::new_v4().to_string()));
        group.download_state(objects, &dir.0).await?;
        blocking(move || {
            let tables = RocksReader::open_read_only(&dir.0, &StoreBudget::new(CACHE_BYTES, CACHE_BYTES))?;
            Ok(Self(Arc::new((tables, dir))))
        })
        .await
    }

    /// Runs `read` on a blocking thread, and drops this clone there.
    pub(super) async fn read<T: Send + 'static>(
        self,
        read: impl FnOnce(&dyn TableReader) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        blocking(move || read(&self.0.0)).await
    }
}

/// Deletes all scratch directories. No job may run.
pub(super) fn remove_leftovers(data_dir: &Path) {
    drop(Scratch(data_dir.join(SCRATCH_DIR)));
}

struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a temporary directory");
        }
    }
}
