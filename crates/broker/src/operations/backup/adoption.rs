//! The adoption of a bucket that was emptied or replaced, or that another writer has used. The catalog follows the bucket.

use duolog_types::bucket::{BackupSummary, BucketState};
use futures_util::future::BoxFuture;

use super::epoch::check_epoch;
use super::service::{BucketService, Chore};
use super::writers::Traces;
use crate::bucket::BackupError;

/// The ids of the backups that the adoption of a bucket has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    /// The bucket lacks them.
    pub forgotten: Vec<String>,
    /// Another writer has left them. The cluster retains them until they are deleted.
    pub adopted: Vec<String>,
}

impl BucketService {
    /// Writes a new marker, forgets the backups whose manifests are gone, and retains those of another writer. Deletions resume.
    ///
    /// # Errors
    /// The bucket failed, or the nodes do not share it.
    pub fn adopt_bucket(&self) -> BoxFuture<'_, Result<Adoption, BackupError>> {
        Box::pin(async move {
            let objects = self.replicas.objects()?;
            let before = self.replicas.current_bucket_state().await?;
            let marker = self.replicas.write_marker(&objects, before.epoch).await?;
            let Traces { backups: mut found, stop_epoch, .. } = self.check_writers().await?;
            let manifests = before.backups.iter().chain(&found).map(|backup| backup.manifest.id).collect();
            let missing = objects.find_missing(manifests).await?.0;
            let exists = |backup: &BackupSummary| !missing.contains_key(&backup.manifest.id);
            let forgotten: Vec<_> =
                before.backups.iter().filter(|backup| !exists(backup)).map(|backup| backup.id.clone()).collect();
            // Without another writer, an unknown backup is one that this cluster has deleted.
            found.retain(|backup| stop_epoch.is_some() && exists(backup));
            found.iter_mut().for_each(|backup| backup.is_adopted = true);
            let adopt = |state: &mut BucketState| {
                if state.marker != Some(marker) {
                    check_epoch(state, before.epoch)?;
                    // A running backup may count on lost objects.
                    state.epoch = stop_epoch.unwrap_or(state.epoch + 1);
                    state.marker = Some(marker);
                    state.draft = None;
                    state.backups.retain(|backup| !forgotten.contains(&backup.id));
                    found.iter().for_each(|backup| insert_by_time(&mut state.backups, backup));
                }
                Ok(())
            };
            let state = self.replicas.update_bucket_state(&adopt).await?;
            found.retain(|backup| state.backups.contains(backup));
            self.record(Chore::Check, None);
            tracing::info!(forgotten_backups = forgotten.len(), adopted_backups = found.len(), "adopted the bucket");
            for backup in &found {
                // This only marks the summary as adopted. The next collection repeats it.
                let _ = duolog_cluster::backup::publish(self.bucket()?, backup).await;
            }
            Ok(Adoption { forgotten, adopted: found.into_iter().map(|backup| backup.id).collect() })
        })
    }
}

/// Skips a backup that this cluster has committed since the listing began.
fn insert_by_time(backups: &mut Vec<BackupSummary>, new: &BackupSummary) {
    if backups.iter().all(|known| known.id != new.id) {
        backups.insert(backups.partition_point(|known| known.taken_at <= new.taken_at), new.clone());
    }
}
