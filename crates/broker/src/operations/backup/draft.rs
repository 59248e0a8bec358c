//! The draft in the catalog, by which a backup continues an interrupted one on any node.
//!
//! A draft names objects as a backup does: it is committed only in the epoch of its backup, and the collector keeps what it lists.
//! A complete backup or an adoption removes it. So does a collection that finds it too old or unreadable.

use std::convert::Infallible;
use std::time::Duration;

use duolog_cluster::backup::Draft;
use duolog_types::bucket::{BucketState, DraftRef};
use tokio::time::{sleep, timeout};

use super::epoch::check_epoch;
use super::service::BucketService;
use crate::bucket::BackupError;

const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// A large draft is saved less often, so that its versions stay below this rate.
const SAVED_BYTES_PER_SECOND: u64 = 64 << 10;
/// It limits the space of backups that never succeed.
const LIFETIME_MS: i64 = 7 * 86_400_000;

impl BucketService {
    /// The draft that `state` names, unless the bucket has lost it.
    pub(super) async fn read_draft(&self, state: &BucketState) -> Result<Option<Draft>, BackupError> {
        let Some(DraftRef { object, .. }) = state.draft else { return Ok(None) };
        let objects = self.replicas.objects()?;
        match Draft::download(&objects, object).await {
            Err(error) if error.is_lost() => Ok(None),
            draft => Ok(Some(draft?)),
        }
    }

    /// The draft that a collection keeps.
    pub(super) async fn retained_draft(&self, state: &BucketState) -> Result<Option<Draft>, BackupError> {
        let now = self.replicas.clock().now();
        if state.draft.is_some_and(|draft| now.0 - draft.started_at.0 > LIFETIME_MS) {
            return Ok(None);
        }
        self.read_draft(state).await
    }
}

/// Saves the draft of a running backup. A failure costs only repeated uploads.
pub(super) struct DraftSaver<'a> {
    service: &'a BucketService,
    draft: Draft,
    epoch: u64,
    saved_version: u64,
    saved_bytes: u64,
}

impl<'a> DraftSaver<'a> {
    pub(super) fn new(service: &'a BucketService, draft: Draft, epoch: u64) -> Self {
        Self { service, saved_version: draft.version(), draft, epoch, saved_bytes: 0 }
    }

    /// Saves at intervals until it is dropped.
    pub(super) async fn run(&mut self) -> Infallible {
        loop {
            sleep(SAVE_INTERVAL.max(Duration::from_secs(self.saved_bytes / SAVED_BYTES_PER_SECOND))).await;
            if let Err(error) = self.save().await {
                tracing::debug!(%error, "failed to save the draft of a backup");
            }
        }
    }

    /// Saves once more after the backup has failed. The backup's error has the cause if this fails too.
    pub(super) async fn finish(mut self) {
        let _ = timeout(SAVE_INTERVAL, self.save()).await;
    }

    async fn save(&mut self) -> Result<(), BackupError> {
        let replicas = &self.service.replicas;
        let epoch = self.epoch;
        let version = self.draft.version();
        if version == self.saved_version {
            return Ok(());
        }
        let objects = replicas.objects()?;
        let object = self.draft.upload(&objects, epoch).await?;
        let now = replicas.clock().now();
        let set = |state: &mut BucketState| -> Result<(), BackupError> {
            check_epoch(state, epoch)?;
            state.draft = Some(DraftRef { object, started_at: state.draft.map_or(now, |draft| draft.started_at) });
            Ok(())
        };
        replicas.update_bucket_state(&set).await?;
        (self.saved_version, self.saved_bytes) = (version, object.size_bytes);
        Ok(())
    }
}
