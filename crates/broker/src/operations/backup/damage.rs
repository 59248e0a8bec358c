//! What the catalog knows about the objects that the bucket has lost: the damaged backups, and the corrupt objects.
//!
//! Invariant: once a loss is recorded, each retained backup that names the object has a warning. A later backup finds a missing
//! object by its listing, and a corrupt one in the catalog. A running backup may have reused a corrupt one, so it is fenced.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use duolog_bucket::{ErrorKind, LostObjects};
use duolog_cluster::backup::{self, Progress};
use duolog_state::command::{CatalogCommand, Command};
use duolog_state::reader;
use duolog_types::bucket::{BackupSummary, BucketState, ObjectId};
use duolog_types::{BrokerGroupId, FeatureLevel, FlushPolicy};

use super::service::BucketService;
use crate::bucket::{BackupError, STATE_TIMEOUT};
use crate::clock::deadline;
use crate::error::ItemResult;

const OBJECTS_PER_COMMAND_MAX: usize = 10_000;

impl BucketService {
    /// Verifies a backup, and records the result if the catalog retains it. An outage of the bucket is no result.
    pub(super) async fn verify(&self, summary: &BackupSummary, progress: &Progress) -> Result<(), BackupError> {
        let lost = backup::verify(self.bucket()?, summary, progress).await?;
        let Some(damage) = lost.describe() else { return self.record_intact(summary).await };
        let is_own = self.prefix().as_ref() == Some(&summary.prefix);
        let recorded = if is_own { self.record_damage(&lost).await } else { Ok(()) };
        Err(BackupError::Failed(match recorded {
            Ok(()) => damage,
            Err(error) => format!("{damage}. The cluster could not record that ({error}): verify the backup again"),
        }))
    }

    /// The objects that a verification has found corrupt, as this node has applied them.
    pub(super) fn corrupt_objects(&self) -> ItemResult<BTreeSet<ObjectId>> {
        Ok(reader::corrupt_objects(&*self.replicas.system().tables())?.into_iter().collect())
    }

    /// Does nothing below level 6.
    pub(super) async fn mark_objects(&self, ids: Vec<ObjectId>, is_corrupt: bool) -> ItemResult<()> {
        if self.replicas.cluster.feature_level(BrokerGroupId::SYSTEM) >= FeatureLevel::SIX {
            for ids in ids.chunks(OBJECTS_PER_COMMAND_MAX) {
                let command = Command::Catalog(CatalogCommand::MarkObjects { ids: ids.to_vec(), is_corrupt });
                self.replicas
                    .propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline(STATE_TIMEOUT))
                    .await?;
            }
        }
        Ok(())
    }

    /// Marks every retained backup that names a lost object.
    pub(super) async fn record_damage(&self, lost: &LostObjects) -> Result<(), BackupError> {
        let corrupt = lost.0.iter().filter(|(_, error)| error.kind == ErrorKind::Corrupt).map(|(id, _)| *id);
        let corrupt = Vec::from_iter(corrupt);
        let must_fence = !corrupt.is_empty();
        self.mark_objects(corrupt, true).await?;
        let mut damages = BTreeMap::new();
        loop {
            for summary in self.replicas.current_bucket_state().await?.backups {
                if let Entry::Vacant(unknown) = damages.entry(summary.id.clone()) {
                    unknown.insert(self.find_damage(&summary, lost).await?);
                }
            }
            if must_fence {
                self.check_writers().await?;
            }
            let mark = |state: &mut BucketState| {
                state.epoch += u64::from(must_fence);
                for summary in &mut state.backups {
                    if let Some(Some(damage)) = damages.get(&summary.id) {
                        summary.set_damage(Some(damage));
                    }
                }
                Ok(())
            };
            let state = self.replicas.update_bucket_state(&mark).await?;
            // Otherwise a backup has ended meanwhile.
            if state.backups.iter().all(|summary| damages.contains_key(&summary.id)) {
                for summary in state.backups.iter().filter(|summary| damages[&summary.id].is_some()) {
                    self.publish(summary).await?;
                }
                return Ok(());
            }
        }
    }

    /// Describes the lost objects that a backup names.
    async fn find_damage(&self, summary: &BackupSummary, lost: &LostObjects) -> Result<Option<String>, BackupError> {
        let manifest = match backup::read_manifest(self.bucket()?, summary).await {
            Err(error) if error.is_lost() => return Ok(Some(error.message)),
            manifest => manifest?,
        };
        let named =
            manifest.objects().into_iter().filter_map(|object| Some((object.id, lost.0.get(&object.id)?.clone())));
        Ok(LostObjects(named.collect()).describe())
    }

    /// Withdraws an earlier result, because the objects were put back.
    async fn record_intact(&self, verified: &BackupSummary) -> Result<(), BackupError> {
        let is_damaged = |summary: &BackupSummary| summary.id == verified.id && summary.damage().is_some();
        if verified.damage().is_none() && !self.state()?.backups.iter().any(is_damaged) {
            return Ok(());
        }
        let clear = |state: &mut BucketState| {
            state.backups.iter_mut().filter(|summary| is_damaged(summary)).for_each(|summary| summary.set_damage(None));
            Ok(())
        };
        let state = self.replicas.update_bucket_state(&clear).await?;
        let Some(summary) = state.backups.iter().find(|summary| summary.id == verified.id) else { return Ok(()) };
        let corrupt = self.corrupt_objects()?;
        let named = backup::read_manifest(self.bucket()?, summary).await?.objects().into_iter().map(|object| object.id);
        self.mark_objects(named.filter(|id| corrupt.contains(id)).collect(), false).await?;
        self.publish(summary).await
    }
}
