//! Each node's periodic check of the bucket. It finds a failing or foreign bucket before a read or a backup needs it.

use std::time::Duration;

use duolog_node::fitness::UnfitReason;
use duolog_state::TableId;
use tokio::time::sleep;

use super::service::{BucketService, Chore};
use crate::bucket::{BackupError, FindMarker};
use crate::replica::disk_read;
use crate::replica::manager::ReplicaManager;

/// The pause after a failed check.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const START_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until shutdown, also on a node without a bucket.
pub(super) async fn run(service: BucketService) {
    loop {
        // An older catalog may name a marker that was replaced.
        while !service.replicas.system().group().has_caught_up() {
            sleep(START_INTERVAL).await;
        }
        let error = service.check_bucket().await.err();
        service.update_health(error.as_ref()).await;
        // A node needs no bucket unless it has tiered records.
        service.record(Chore::Check, error.as_ref().filter(|_| service.bucket().is_ok()));
        sleep(service.check_interval().min(if error.is_some() { RETRY_INTERVAL } else { Duration::MAX })).await;
    }
}

impl BucketService {
    async fn check_bucket(&self) -> Result<(), BackupError> {
        self.bucket()?;
        if let Some(marker) = self.state()?.marker
            && !self.replicas.finds_marker(marker).await?
        {
            return Err(BackupError::Failed(ReplicaManager::marker_missing(self.replicas.node_id)));
        }
        self.check_stamps().await.map(drop)
    }

    async fn update_health(&self, error: Option<&BackupError>) {
        // A catalog without a leader says nothing about the bucket.
        let error = error.filter(|error| !matches!(error, BackupError::Broker(_)));
        let needs_bucket = error.is_some() && self.has_tiered_records().await;
        let cause = error
            .filter(|_| needs_bucket)
            .map(|error| format!("cannot use the bucket that holds its tiered records: {error}"));
        // In an outage of the store, all leaders would move to the node that notices it last.
        let is_unfit = needs_bucket && self.only_others_find_marker().await;
        let fitness = self.replicas.cluster.fitness();
        match cause.as_ref().filter(|_| is_unfit) {
            Some(cause) => fitness.set(UnfitReason::Bucket, format!("it {cause}")),
            None => fitness.clear(UnfitReason::Bucket),
        }
        *self.local.outage.lock() = cause.map(|cause| format!("node {} {cause}", self.replicas.node_id));
    }

    async fn has_tiered_records(&self) -> bool {
        let has_runs = || {
            let mut first_runs =
                self.replicas.all().map(|replica| replica.tables().scan(TableId::TieredRuns, b"", None, 1));
            first_runs.any(|rows| rows.is_ok_and(|rows| !rows.is_empty()))
        };
        self.state().is_ok_and(|state| state.is_in_use()) && disk_read::cold(has_runs).await
    }

    async fn only_others_find_marker(&self) -> bool {
        let Some(marker) = self.state().ok().and_then(|state| state.marker) else { return false };
        let found = self.replicas.cluster.calls().call_each(self.live_nodes(), FindMarker(marker)).await.responses;
        found.get(&self.replicas.node_id) != Some(&true) && found.into_values().any(|is_found| is_found)
    }
}
