//! The catalog's row about the bucket, and the check that all nodes use the same bucket.
//!
//! The *marker* is a small object that the catalog names. A node that does not find it has another bucket. It could not read
//! what the others upload, so nothing is uploaded while such a node responds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use duolog_bucket::Objects;
use duolog_cluster::{Call, CallError, CallOptions, CallResult, CallService};
use duolog_state::command::{CatalogCommand, Command};
use duolog_state::{Response, reader};
use duolog_types::bucket::{BucketState, ObjectRef};
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::error::{BrokerError, ItemResult};
use crate::replica::manager::ReplicaManager;

/// Timeout of a read and of a change of the replicated state. It spans an election.
pub(crate) const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it counts that the other nodes have found the marker.
const CONFIRMATION_TTL: Duration = Duration::from_secs(30);
const MARKER: &[u8] = b"Duolog reads this object to check that all nodes use the same bucket. Do not delete it.\n";
pub(crate) const OTHER_WRITER: &str = "the bucket has work of this cluster that its catalog does not know, so nothing is deleted: \
    the cluster went back in time, or a copy of it uses the bucket; stop any copy, and run `duolog backup adopt-bucket`";

/// Why an operation on backups or on the bucket failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BackupError {
    /// There is no such backup or job.
    #[error("{0}")]
    NotFound(String),
    /// The request is not allowed, or the node has no bucket.
    #[error("{0}")]
    Invalid(String),
    /// The bucket or a disk failed, or other work interfered.
    #[error("{0}")]
    Failed(String),
    /// A request within the cluster failed.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

impl From<CallError> for BackupError {
    fn from(error: CallError) -> Self {
        Self::Broker(error.into())
    }
}

impl From<std::io::Error> for BackupError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<duolog_bucket::BucketError> for BackupError {
    fn from(error: duolog_bucket::BucketError) -> Self {
        Self::Failed(error.message)
    }
}

impl ReplicaManager {
    /// The row as this node has applied it.
    pub(crate) fn bucket_state(&self) -> ItemResult<BucketState> {
        Ok(reader::bucket_state(&*self.system().tables())?)
    }

    /// The row with every change that was committed before the call.
    pub(crate) async fn current_bucket_state(&self) -> ItemResult<BucketState> {
        let caught_up = self.catch_up(&self.system(), Instant::now() + STATE_TIMEOUT).await;
        caught_up.ok_or_else(|| {
            BrokerError::RequestTimedOut(format!(
                "the system group has no leader, or node {} lags behind it: check `duolog cluster health`",
                self.node_id
            ))
        })?;
        self.bucket_state()
    }

    /// Commits a change of the row, and returns the row that this call has written. `change` runs again after a conflict or a
    /// lost response.
    pub(crate) fn update_bucket_state<'a>(
        &'a self,
        change: &'a (dyn Fn(&mut BucketState) -> Result<(), BackupError> + Sync),
    ) -> BoxFuture<'a, Result<BucketState, BackupError>> {
        Box::pin(async move {
            loop {
                let mut state = self.current_bucket_state().await?;
                change(&mut state)?;
                state.version += 1;
                let command = Command::Catalog(CatalogCommand::PutBucketState(Box::new(state.clone())));
                let deadline = Instant::now() + STATE_TIMEOUT;
                match self.propose(BrokerGroupId::SYSTEM, &command, FlushPolicy::Now, deadline).await? {
                    Response::Ok => return Ok(state),
                    Response::VersionConflict { .. } => {}
                    other => return Err(BackupError::Failed(format!("unexpected response from the catalog: {other}"))),
                }
            }
        })
    }

    /// The cluster's objects and the current bucket epoch. The first use of the bucket writes the marker.
    ///
    /// # Errors
    /// This node cannot read the marker or the current catalog, or another node has another bucket.
    pub(crate) fn upload_target(&self) -> BoxFuture<'_, Result<(Objects, u64), String>> {
        let target = async move {
            let objects = self.objects()?;
            let mut state = self.current_bucket_state().await?;
            if state.marker.is_none() {
                let marker = self.write_marker(&objects, state.epoch).await?;
                // No collection runs without a marker, so the new one cannot have been deleted.
                let set = |state: &mut BucketState| {
                    state.marker.get_or_insert(marker);
                    Ok(())
                };
                state = self.update_bucket_state(&set).await?;
            }
            self.confirm_marker(state.marker.expect("it was set above"), Self::marker_missing).await?;
            Ok::<_, BackupError>((objects, state.epoch))
        };
        Box::pin(async move { target.await.map_err(|error| error.to_string()) })
    }

    /// Whether this node's last check has found another writer, and the bucket was not adopted since.
    pub(crate) fn has_other_writer(&self) -> bool {
        let stop_epoch = self.stop_epoch.load(Ordering::Relaxed);
        stop_epoch > 0 && !self.bucket_state().is_ok_and(|state| state.epoch >= stop_epoch)
    }

    /// The objects under the cluster's prefix.
    pub(crate) fn objects(&self) -> Result<Objects, BackupError> {
        self.cluster.bucket().ok_or_else(|| self.no_bucket())?;
        self.cluster.objects().ok_or_else(|| BackupError::Failed("the cluster is still forming: retry".to_owned()))
    }

    pub(crate) fn no_bucket(&self) -> BackupError {
        let node = self.node_id;
        BackupError::Invalid(format!("node {node} has no bucket: set bucket.url in its node.toml and restart it"))
    }

    /// Uploads a marker that the other nodes find. It is not committed, so a wrong setting leaves nothing to undo.
    pub(crate) async fn write_marker(&self, objects: &Objects, epoch: u64) -> Result<ObjectRef, BackupError> {
        let marker = objects.upload(epoch, vec![Bytes::from_static(MARKER)]).await?;
        let unshared = |node: NodeId| {
            format!(
                "node {node} does not find an object that was just written: give all nodes the same bucket.url; \
                 a file:// directory must be shared by their machines"
            )
        };
        let confirmed = self.confirm_marker(marker, unshared).await;
        if confirmed.is_err() {
            // If this fails too, a later collection deletes the object.
            let _ = objects.delete(marker.id).await;
        }
        confirmed.map(|()| marker)
    }

    /// Checks that this node and another one read the marker, and that no node misses it.
    async fn confirm_marker(&self, marker: ObjectRef, missing: fn(NodeId) -> String) -> Result<(), BackupError> {
        if !self.finds_marker(marker).await? {
            return Err(BackupError::Failed(missing(self.node_id)));
        }
        let confirmed = *self.confirmed_marker.lock();
        if confirmed.is_some_and(|(known, at)| known == marker && at.elapsed() < CONFIRMATION_TTL) {
            return Ok(());
        }
        let mut peers = self.cluster.calls().members();
        peers.retain(|node| *node != self.node_id);
        let found = self.cluster.calls().call_each(peers, FindMarker(marker)).await;
        if let Some((node, _)) = found.responses.iter().find(|(_, is_found)| !**is_found) {
            return Err(BackupError::Failed(missing(*node)));
        }
        if found.responses.is_empty() && !found.warnings.is_empty() {
            return Err(BackupError::Failed(format!("no other node reads the bucket: {}", found.warnings.join("; "))));
        }
        *self.confirmed_marker.lock() = Some((marker, Instant::now()));
        Ok(())
    }

    /// Whether this node's bucket has the marker. An error leaves that open.
    pub(crate) async fn finds_marker(&self, marker: ObjectRef) -> Result<bool, BackupError> {
        if self.cluster.bucket().is_none() {
            return Ok(false);
        }
        match self.objects()?.download(marker).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_lost() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn marker_missing(node: NodeId) -> String {
        format!(
            "node {node} does not find the cluster's marker in its bucket: correct its bucket.url, or copy the old bucket's \
             objects there; if they are lost, run `duolog backup adopt-bucket`"
        )
    }
}

impl CallService for ReplicaManager {
    const OPTIONS: CallOptions = CallOptions::idempotent(Duration::from_secs(5));
    type Error = BackupError;

    fn is_transient(error: &BackupError) -> bool {
        matches!(error, BackupError::Broker(error) if error.is_transient())
    }
}

/// Asks whether a node's bucket has a marker.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindMarker(pub(crate) ObjectRef);

impl Call for FindMarker {
    const NAME: &'static str = "bucket.find_marker";
    type Service = ReplicaManager;
    type Response = bool;

    async fn serve(self, replicas: &ReplicaManager) -> CallResult<Self> {
        replicas.finds_marker(self.0).await
    }
}
