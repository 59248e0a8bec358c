//! The life of a backup.
//!
//! ```text
//! upload ─▶ commit in the catalog ─▶ publish ─ … ─▶ remove from the catalog ─▶ unpublish ─▶ collect the objects
//! ```
//!
//! A restore sees only published backups, and the collector keeps those of the catalog. The collector completes a step that a
//! crash has left out.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use duolog_bucket::ErrorKind;
use duolog_cluster::backup::{self, BackupRequest, Progress, WrittenBackup};
use duolog_types::bucket::{BackupSummary, BucketState};
use futures_util::future::BoxFuture;

use super::draft::DraftSaver;
use super::epoch::{Turn, check_epoch, fenced};
use super::service::BucketService;
use crate::bucket::BackupError;

/// The catalog keeps all backups in one row. Partial and adopted ones do not count, so they cannot block a complete one.
pub(super) const BACKUPS_MAX: usize = 1_000;

/// The error of a backup that the system group cannot start.
pub(super) fn without_quorum(cause: impl std::fmt::Display) -> BackupError {
    BackupError::Failed(format!("{cause}; retry, or use --with-uncommitted if the cluster has lost its quorum"))
}

/// The newest backup and, if it is partial, the newest one that has all broker groups.
pub(super) fn newest(state: &BucketState) -> Vec<BackupSummary> {
    let partial = state.own_backups().next_back().filter(|backup| backup.is_partial());
    partial.into_iter().chain(state.own_backups().rfind(|backup| !backup.is_partial())).cloned().collect()
}

impl BucketService {
    /// The published backups of all clusters in the bucket, oldest first.
    ///
    /// # Errors
    /// This node has no bucket, or the bucket failed.
    pub fn list_backups(&self) -> BoxFuture<'_, Result<Vec<BackupSummary>, BackupError>> {
        Box::pin(async move { Ok(backup::list(self.bucket()?).await?) })
    }

    /// Deletes a backup of this cluster. The next two collections free its space. A backup that was written without a quorum
    /// belongs to no cluster, and goes at once.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` if another cluster wrote it; `Failed` while the bucket has another writer.
    pub fn delete_backup<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), BackupError>> {
        Box::pin(async move {
            let bucket = self.bucket()?;
            if self.replicas.current_bucket_state().await?.backups.iter().any(|backup| backup.id == id) {
                self.check_writers().await?.check_deletion()?;
                let remove = |state: &mut BucketState| {
                    // A summary that stays or returns must not look like the work of another writer.
                    if state.backups.iter().any(|backup| backup.id == id && backup.manifest.id.epoch == state.epoch) {
                        state.epoch += 1;
                    }
                    state.backups.retain(|backup| backup.id != id);
                    Ok(())
                };
                self.replicas.update_bucket_state(&remove).await?;
                return Ok(backup::unpublish(bucket, id).await?);
            }
            let summary = self.find_backup(id).await?;
            if summary.with_uncommitted {
                return Ok(backup::remove_standalone(bucket, &summary).await?);
            }
            let BackupSummary { prefix, cluster_name, .. } = summary;
            if self.prefix().as_ref() != Some(&prefix) {
                return Err(BackupError::Invalid(format!(
                    "backup {id} belongs to another cluster, named {cluster_name}: delete it there; if that cluster is gone, \
                     delete backups/{id}.json with the store's tools, and {prefix}/ after its last backup"
                )));
            }
            self.check_writers().await?.check_deletion()?;
            Ok(backup::unpublish(bucket, id).await?)
        })
    }

    pub(super) async fn find_backup(&self, id: &str) -> Result<BackupSummary, BackupError> {
        backup::find(self.bucket()?, id).await.map_err(|error| match error.kind {
            ErrorKind::NotFound => BackupError::NotFound(error.message),
            _ => error.into(),
        })
    }

    /// Writes, commits and publishes a backup.
    pub(super) async fn write_backup(
        &self,
        turn: Turn<'_>,
        progress: Arc<Progress>,
    ) -> Result<BackupSummary, BackupError> {
        let raise = async { self.raise_epoch(&self.prepare_epoch(&turn).await?.1).await };
        let state = raise.await.map_err(|error| {
            let system = self.replicas.cluster.system();
            if system.lease_is_valid(system.current_leadership().term) { error } else { without_quorum(error) }
        })?;
        if state.own_backups().filter(|backup| !backup.is_partial()).count() >= BACKUPS_MAX {
            return Err(BackupError::Invalid(format!(
                "the cluster has {BACKUPS_MAX} backups, which is the limit: set `duolog backup schedule --keep-count`"
            )));
        }
        let epoch = state.epoch;
        let draft = self.read_draft(&state).await?.unwrap_or_default();
        let mut saver = DraftSaver::new(self, draft.clone(), epoch);
        let urgent_after = super::schedule::urgent_after(&state, self.replicas.clock().now());
        let corrupt = self.corrupt_objects()?;
        let request =
            BackupRequest { epoch, bases: newest(&state), draft, corrupt, with_uncommitted: false, urgent_after };
        let checks_epoch = !self.replicas.cluster.system().injected_bugs().deposed_backup();
        let written = tokio::select! {
            biased;
            written = self.replicas.cluster.write_backup(request, progress) => written,
            () = self.wait_fenced(epoch), if checks_epoch => return Err(fenced()),
            never = saver.run() => match never {},
        };
        if written.is_err() {
            saver.finish().await;
        }
        let WrittenBackup { summary, bases_before_rebuild } = written?;
        let add = |state: &mut BucketState| {
            if !state.backups.contains(&summary) {
                if checks_epoch {
                    check_epoch(state, epoch)?;
                }
                // The new backup must not make the last copy of lost records expire.
                for base in state.backups.iter_mut().filter(|base| base.is_partial() || !summary.is_partial()) {
                    base.is_adopted |= bases_before_rebuild.contains(&base.id);
                }
                state.backups.push(summary.clone());
                // The missing groups of a partial backup may have uploads in the draft.
                state.draft = state.draft.filter(|_| summary.is_partial());
            }
            Ok(())
        };
        let state = self.replicas.update_bucket_state(&add).await?;
        self.publish(&summary).await?;
        for base in &state.backups {
            if base.is_adopted && bases_before_rebuild.contains(&base.id) {
                tracing::info!(backup = base.id, "the last backup before a rebuild stays until it is deleted");
                self.publish(base).await?;
            }
        }
        Ok(summary)
    }

    /// Writes and publishes a backup without the catalog.
    pub(super) async fn write_uncommitted(&self, progress: Arc<Progress>) -> Result<BackupSummary, BackupError> {
        let request = BackupRequest { epoch: self.state()?.epoch, with_uncommitted: true, ..BackupRequest::default() };
        let summary = self.replicas.cluster.write_backup(request, progress).await?.summary;
        backup::publish(self.bucket()?, &summary).await?;
        Ok(summary)
    }

    pub(super) async fn publish(&self, summary: &BackupSummary) -> Result<(), BackupError> {
        backup::publish(self.bucket()?, summary).await?;
        self.local.published_epoch.fetch_max(summary.manifest.id.epoch, Ordering::Relaxed);
        Ok(())
    }
}
