//! The detection of another writer under the cluster's prefix: a copy of the cluster, or its own future.
//!
//! The owner of a bucket epoch writes one *stamp*, after the catalog has committed that epoch. So a catalog that is read after a
//! listing explains all of it, however late a request has taken effect. A node that finds anything else writes a *stop stamp* for the
//! first epoch of the next *era*. That stamp is ahead of every writer, so all stop deleting. An adoption moves the catalog to its epoch.
//!
//! Only deletions stop. Backups and uploads go on, because their names are unique. A stamp that cannot be written does
//! not fail its epoch, because a full bucket needs the collector.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_cluster::backup;
use duolog_types::bucket::{BackupSummary, BucketState, ObjectId};

use super::service::BucketService;
use crate::bucket::{BackupError, OTHER_WRITER};

/// One epoch per second takes 136 years to reach the next era.
const ERA_EPOCHS: u64 = 1 << 32;
const STAMP: &[u8] = b"Duolog lists these objects to detect another writer. Do not delete them.\n";

/// What the writers of the cluster's prefix have left in the bucket.
pub(super) struct Traces {
    /// Ascending.
    stamps: Vec<ObjectId>,
    /// Published backups that this node's catalog did not have.
    pub(super) backups: Vec<BackupSummary>,
    /// The epoch of the stop stamp, if there is another writer.
    pub(super) stop_epoch: Option<u64>,
}

impl Traces {
    /// Fails if there is another writer.
    pub(super) fn check_deletion(&self) -> Result<(), BackupError> {
        self.stop_epoch.map_or(Ok(()), |_| Err(BackupError::Failed(OTHER_WRITER.to_owned())))
    }

    /// The stop stamp, unless `state` explains all traces.
    fn stop_stamp(&self, state: &BucketState) -> Option<ObjectId> {
        let ahead = self.stamps.last().map(|stamp| stamp.epoch).filter(|epoch| *epoch > state.epoch);
        let shared = self.stamps.windows(2).filter(|pair| pair[0].epoch == pair[1].epoch).map(|pair| pair[0].epoch);
        let shared = shared.filter(|epoch| epoch / ERA_EPOCHS == state.epoch / ERA_EPOCHS);
        // A backup leaves the catalog only after its epoch.
        let unknown = self.backups.iter().filter(|backup| state.backups.iter().all(|known| known.id != backup.id));
        let unknown = unknown.map(|backup| backup.manifest.id.epoch).filter(|epoch| *epoch >= state.epoch);
        let highest = shared.chain(unknown).chain(ahead).max()?;
        Some(ObjectId { epoch: highest.checked_next_multiple_of(ERA_EPOCHS).unwrap_or(u64::MAX), random: 0 })
    }
}

impl BucketService {
    /// Looks for another writer. It must precede each raise of the epoch, which would explain that writer's traces.
    pub(super) async fn check_writers(&self) -> Result<Traces, BackupError> {
        let mut backups = backup::list_except(self.bucket()?, &self.state()?.backups).await?;
        let prefix = self.prefix();
        backups.retain(|backup| prefix.as_ref() == Some(&backup.prefix));
        self.compare_traces(backups).await
    }

    /// As [`Self::check_writers`], with one request. It misses a writer that has only ended a backup.
    pub(super) async fn check_stamps(&self) -> Result<Traces, BackupError> {
        self.compare_traces(Vec::new()).await
    }

    async fn compare_traces(&self, backups: Vec<BackupSummary>) -> Result<Traces, BackupError> {
        let stamps = self.stamps()?.list().await?.into_iter().map(|(id, _)| id).collect();
        let mut traces = Traces { stamps, backups, stop_epoch: None };
        let mut stop = traces.stop_stamp(&self.state()?);
        if stop.is_some() {
            stop = traces.stop_stamp(&self.replicas.current_bucket_state().await?);
        }
        let is_new = |stop: &ObjectId| !traces.stamps.contains(stop);
        if stop.as_ref().is_some_and(is_new) {
            // That read depends on clocks, and an alarm that only an operator can end must not.
            stop = traces.stop_stamp(&self.replicas.update_bucket_state(&|_| Ok(())).await?);
        }
        let stop_epoch = stop.map_or(0, |stop| stop.epoch);
        if self.replicas.stop_epoch.swap(stop_epoch, Ordering::Relaxed) < stop_epoch {
            tracing::error!("found another writer: {OTHER_WRITER}");
        }
        if let Some(stop) = stop.filter(is_new) {
            self.put_stamp(stop).await?;
        }
        traces.stop_epoch = stop.map(|stop| stop.epoch);
        Ok(traces)
    }

    /// Writes the stamp of an epoch that the caller has begun after `traces`, and deletes the earlier ones.
    pub(super) async fn stamp_epoch(&self, epoch: u64, traces: &Traces) -> Result<(), BackupError> {
        self.put_stamp(ObjectId { epoch, random: uuid::Uuid::new_v4().as_u128() }).await?;
        if traces.stop_epoch.is_none() {
            for stamp in &traces.stamps {
                self.stamps()?.delete(*stamp).await?;
            }
        }
        Ok(())
    }

    async fn put_stamp(&self, id: ObjectId) -> Result<(), BackupError> {
        Ok(self.bucket()?.put(&self.stamps()?.key(id), vec![Bytes::from_static(STAMP)]).await?)
    }

    fn stamps(&self) -> Result<Objects, BackupError> {
        let prefix =
            self.prefix().ok_or_else(|| BackupError::Failed("the cluster is still forming: retry".to_owned()))?;
        Ok(self.bucket()?.stamps(&prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_or_a_shared_epoch_stops_deletions() {
        const ERA: u64 = ERA_EPOCHS;
        for (epoch, stamps, expected) in [
            (7, &[][..], None),
            (7, &[2, 6, 7], None),
            (7, &[8], Some(ERA)),
            (7, &[6, 6, 7], Some(ERA)),
            (9, &[8, ERA], Some(ERA)),
            (ERA, &[6, 6, 8, ERA], None),
            (9, &[ERA + 1], Some(2 * ERA)),
        ] {
            let ids = stamps.iter().zip(0..).map(|(&epoch, random)| ObjectId { epoch, random });
            let traces = Traces { stamps: ids.collect(), backups: Vec::new(), stop_epoch: None };
            let stop = traces.stop_stamp(&BucketState { epoch, ..BucketState::default() });
            assert_eq!(stop.map(|stop| stop.epoch), expected, "{stamps:?} in epoch {epoch}");
        }
    }
}
