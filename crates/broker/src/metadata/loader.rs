//! The task that keeps the metadata cache in step with the system group.

use std::sync::Arc;

use crate::metadata::cache::MetadataCache;
use crate::metadata::image::MetadataImage;

/// Keeps the in-memory catalog up to date with this node's replica of the system group.
pub(crate) async fn load_metadata(metadata: Arc<MetadataCache>) {
    let system = metadata.replicas.system();
    let mut changed = system.subscribe_catalog();
    loop {
        changed.mark_unchanged();
        let previous = metadata.catalog();
        let changes = system.catalog_journal().lock().since(previous.version);
        let read = match changes {
            Some((version, delta)) => previous.updated(&*system.tables(), version, &delta),
            None => MetadataImage::read(&*system.tables(), &previous),
        };
        match read {
            Ok(catalog) => metadata.publish_catalog(catalog),
            Err(error) => tracing::error!(%error, "failed to read the catalog"),
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}
