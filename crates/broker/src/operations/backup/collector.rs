//! The garbage collector. It deletes the objects under the cluster's prefix that nothing names or can name later.
//!
//! An object gets a name in two ways. A broker group commits its upload, which it refuses once the object is fenced. Or a backup
//! takes it from a group, a draft or an earlier backup, which starts a new epoch. So an object that is fenced and has no name throughout
//! one epoch is garbage for good, however late its deletion arrives. This holds only for one writer, which [`super::writers`] checks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;

use duolog_bucket::Objects;
use duolog_cluster::backup;
use duolog_node::blocking;
use duolog_state::command::{Command, TierCommand};
use duolog_state::reader;
use duolog_types::bucket::{BackupSummary, BucketState, ObjectId};
use duolog_types::{BrokerGroupId, FlushPolicy};
use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::epoch::{check_epoch, fenced, overlaps_split};
use super::service::{BucketService, Chore};
use crate::bucket::{BackupError, STATE_TIMEOUT};
use crate::error::{BrokerError, ItemResult};
use crate::operations::backup::service::Collection;
use crate::partition::leader_query::{self, Leader, LeaderQuery};

const CONCURRENT_DELETES: usize = 16;

/// Collects at intervals while this node leads the system group, once the cluster has used its bucket.
pub(super) async fn run(service: BucketService) {
    let mut failures = 0_u64;
    loop {
        // Only one retry comes early, because quick epochs fence the uploads in progress.
        sleep(if failures == 1 { service.check_interval() } else { service.settings.bucket_collect_interval }).await;
        let is_due = service.leads() && !service.replicas.has_recovery_hold();
        if is_due && service.state().is_ok_and(|state| state.is_in_use()) {
            let result = service.collect_garbage().await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            service.record(Chore::Collection, result.err().as_ref());
        } else {
            failures = 0;
            service.record(Chore::Collection, None);
            *service.local.collection.lock() = None;
        }
    }
}

impl BucketService {
    /// Runs a collection on this node. An object that was written since the last backup or collection began needs two.
    ///
    /// # Errors
    /// The bucket or a broker group failed, or other work has taken over.
    pub fn collect_garbage(&self) -> BoxFuture<'_, Result<Collection, BackupError>> {
        Box::pin(async move {
            let turn = self.take_turn().await;
            let (objects, traces) = self.prepare_epoch(&turn).await?;
            traces.check_deletion()?;
            let state = self.raise_epoch(&traces).await?;
            let mut named = self.retained_objects(&state).await?;
            let draft = self.retained_draft(&state).await?;
            // A lost one among these is no problem, because the next backup uploads it again.
            let mut drafted: BTreeSet<_> =
                draft.iter().flat_map(backup::Draft::objects).map(|object| object.id).collect();
            drafted.extend(state.draft.filter(|_| draft.is_some()).map(|saved| saved.object.id));
            let tiered = self.tiered_objects(state.epoch).await?;
            named.extend(tiered.values().flatten());
            let stored = objects.list().await?;
            let published = self.list_backups().await?;
            // Another writer may have begun the same epoch.
            self.check_stamps().await?.check_deletion()?;
            let epoch = state.epoch;
            let bugs = self.replicas.cluster.system().injected_bugs();
            let commit = |state: &mut BucketState| {
                state.draft = state.draft.filter(|_| draft.is_some());
                if bugs.deposed_collector() { Ok(()) } else { check_epoch(state, epoch) }
            };
            let state = self.replicas.update_bucket_state(&commit).await?;
            self.check_no_split(&tiered, &state).await?;
            // A recovery begins in the catalog, which is now newer than the listing of any rebuilt group.
            if self.replicas.has_recovery_hold() {
                let reason = "garbage collection is paused since a recovery: see `duolog cluster expiry status`";
                return Err(BackupError::Failed(reason.to_owned()));
            }
            self.correct_published(&published, &state).await?;
            drop(turn);

            let is_fenced = |id: ObjectId| match bugs.kept_garbage() {
                true => id.epoch + 2 == epoch,
                false => id.is_fenced(epoch) || bugs.early_collection(),
            };
            let (kept, garbage): (Vec<_>, Vec<_>) =
                stored.into_iter().partition(|(id, _)| named.remove(id) || drafted.contains(id) || !is_fenced(*id));
            delete_all(&objects, &garbage).await?;
            let missing = objects.find_missing(Vec::from_iter(named)).await?;
            let mut lost = self.corrupt_objects()?;
            let deleted = garbage.iter().map(|(id, _)| *id).chain(missing.0.keys().copied());
            self.mark_objects(deleted.filter(|id| lost.contains(id)).collect(), false).await?;
            lost.extend(missing.0.keys());
            self.request_repairs(tiered, &lost).await;
            if let Some(first) = missing.0.keys().next() {
                tracing::error!(
                    count = missing.0.len(),
                    first = objects.key(*first),
                    "objects are missing from the bucket"
                );
                self.record_damage(&missing).await?;
            }
            let [stored_bytes, deleted_bytes] = [kept, garbage].map(|all| all.iter().map(|(_, size)| size).sum());
            let collection = Collection { stored_bytes, deleted_bytes, missing_objects: missing.0.len() as u64 };
            self.local.collected_bytes.fetch_add(deleted_bytes, Ordering::Relaxed);
            *self.local.collection.lock() = Some(collection);
            Ok(collection)
        })
    }

    /// The keys and sizes of the objects that no broker group and no backup names. Uploads in progress are among them.
    pub(crate) async fn unnamed_objects(&self) -> Result<Vec<(String, u64)>, BackupError> {
        if self.replicas.cluster.bucket().is_none() {
            return Ok(Vec::new());
        }
        let objects = self.replicas.objects()?;
        let mut stored = objects.list().await?;
        let mut named = self.retained_objects(&self.replicas.current_bucket_state().await?).await?;
        for group in self.metadata.data_groups()? {
            let deadline = Instant::now() + STATE_TIMEOUT;
            named.extend(leader_query::ask(&self.replicas, group, ListTieredObjects { epoch: 0 }, deadline).await?);
        }
        stored.retain(|(id, _)| !named.contains(id));
        Ok(stored.into_iter().map(|(id, size_bytes)| (objects.key(id), size_bytes)).collect())
    }

    /// The marker, and the objects of all retained backups.
    async fn retained_objects(&self, state: &BucketState) -> Result<BTreeSet<ObjectId>, BackupError> {
        let mut named: BTreeSet<_> = state.marker.iter().map(|marker| marker.id).collect();
        for summary in &state.backups {
            let manifest = backup::read_manifest(self.bucket()?, summary).await.map_err(|error| {
                BackupError::Failed(format!(
                    "backup {} cannot be read; delete it if it is damaged: {error}",
                    summary.id
                ))
            })?;
            named.insert(summary.manifest.id);
            named.extend(manifest.objects().into_iter().map(|object| object.id));
        }
        Ok(named)
    }

    /// Raises the epoch of each data group, and lists the objects that it names.
    async fn tiered_objects(&self, epoch: u64) -> Result<BTreeMap<BrokerGroupId, Vec<ObjectId>>, BackupError> {
        // A group that is added after this read uploads only in this epoch or a later one.
        self.replicas.current_bucket_state().await?;
        let topology = reader::topology(&*self.replicas.system().tables()).map_err(BrokerError::from)?;
        let groups: Vec<_> = topology.data_groups().collect();
        let mut named = BTreeMap::new();
        for group in groups {
            let tiered = self.fence_and_list(group, epoch).await;
            named.insert(group, tiered.map_err(|error| BackupError::Failed(format!("broker group {group}: {error}")))?);
        }
        Ok(named)
    }

    /// A split takes names from a parent before its child can be listed. A later child has only names that its parent had.
    async fn check_no_split(
        &self,
        listed: &BTreeMap<BrokerGroupId, Vec<ObjectId>>,
        committed: &BucketState,
    ) -> Result<(), BackupError> {
        // The commit has followed the listings. Unlike a lease, it proves that the local catalog is new enough.
        if self.replicas.current_bucket_state().await?.version < committed.version {
            return Err(fenced());
        }
        let splits = reader::topology(&*self.replicas.system().tables()).map_err(BrokerError::from)?.splits;
        let is_complete = splits.intent.is_none() && splits.children.keys().all(|child| listed.contains_key(child));
        if is_complete { Ok(()) } else { Err(overlaps_split()) }
    }

    async fn fence_and_list(&self, group: BrokerGroupId, epoch: u64) -> ItemResult<Vec<ObjectId>> {
        let epoch = if self.replicas.cluster.system().injected_bugs().unfenced_uploads() { 0 } else { epoch };
        let command = Command::Tier(TierCommand::RaiseEpoch { epoch });
        self.replicas.propose(group, &command, FlushPolicy::Now, Instant::now() + STATE_TIMEOUT).await?;
        leader_query::ask(&self.replicas, group, ListTieredObjects { epoch }, Instant::now() + STATE_TIMEOUT).await
    }

    async fn request_repairs(&self, tiered: BTreeMap<BrokerGroupId, Vec<ObjectId>>, missing: &BTreeSet<ObjectId>) {
        for (group, mut lost) in tiered {
            lost.retain(|id| missing.contains(id));
            if !lost.is_empty() {
                // The next collection repeats the report, and local retention checks each object itself.
                let _ =
                    leader_query::ask(&self.replicas, group, ReportLost(lost), Instant::now() + STATE_TIMEOUT).await;
            }
        }
    }

    /// Publishes exactly the backups of `state`. `published` must be the older of the two, or a deleted backup could return.
    async fn correct_published(&self, published: &[BackupSummary], state: &BucketState) -> Result<(), BackupError> {
        for summary in &state.backups {
            if !published.contains(summary) {
                self.publish(summary).await?;
            }
        }
        let prefix = self.prefix();
        for summary in published {
            if prefix.as_ref() == Some(&summary.prefix) && state.backups.iter().all(|kept| kept.id != summary.id) {
                backup::unpublish(self.bucket()?, &summary.id).await?;
            }
        }
        Ok(())
    }
}

async fn delete_all(objects: &Objects, listed: &[(ObjectId, u64)]) -> Result<(), BackupError> {
    for chunk in listed.chunks(CONCURRENT_DELETES) {
        let deletes: Vec<_> = chunk.iter().map(|(id, _)| objects.delete(*id)).collect();
        try_join_all(deletes).await?;
    }
    Ok(())
}

/// Lists the objects that the runs of a broker group name, once it has applied `epoch`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListTieredObjects {
    epoch: u64,
}

impl LeaderQuery for ListTieredObjects {
    const NAME: &'static str = "bucket.list_tiered_objects";
    type Response = Vec<ObjectId>;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Vec<ObjectId>> {
        let tables = leader.replica.tables();
        // A lease depends on clocks, and a deletion must not.
        if reader::bucket_epoch(&*tables)? < self.epoch {
            return Err(leader.replica.not_leader());
        }
        let objects = blocking(move || reader::tiered_objects(&*tables).map_err(io::Error::other)).await;
        Ok(objects.map_err(BrokerError::storage_failed)?.into_iter().map(|object| object.id).collect())
    }
}

/// Tells the leader of a broker group which of its objects the collector has not found.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReportLost(pub(crate) Vec<ObjectId>);

impl LeaderQuery for ReportLost {
    const NAME: &'static str = "tiering.report_lost";
    type Response = ();

    async fn read(self, leader: &Leader<'_>) -> ItemResult<()> {
        leader.term.local_retention.report_lost(self.0);
        Ok(())
    }
}
