//! The bucket service, and what a node remembers of its work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use duolog_bucket::Bucket;
use duolog_cluster::backup::Progress;
use duolog_cluster::{CallOptions, CallService};
use duolog_types::bucket::{BackupSummary, BucketState};
use duolog_types::{NodeId, TimestampMs};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::bucket::BackupError;
use crate::config::Settings;
use crate::controller::Controller;
use crate::error::ItemResult;
use crate::group::GroupCoordinator;
use crate::metadata::cache::MetadataCache;
use crate::partition::PartitionService;
use crate::replica::manager::ReplicaManager;

/// A long operation on the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobRequest {
    /// Writes a backup.
    Backup {
        /// Includes uncommitted entries. Such a backup needs no quorum, is not incremental and never expires.
        with_uncommitted: bool,
    },
    /// Reads all objects of a backup and checks them.
    Verify {
        /// A backup of any cluster in the bucket.
        backup_id: String,
    },
    /// Copies one topic of a backup into this cluster.
    RestoreTopic(RestoreTopic),
}

/// A running or recently ended job. Its node keeps it in memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Unique in the cluster.
    pub id: String,
    /// The node that runs it.
    pub node: NodeId,
    /// What it does.
    pub request: JobRequest,
    /// When it was requested.
    pub started_at: TimestampMs,
    /// The bytes that it has processed.
    pub done_bytes: u64,
    /// The bytes that it expects to process; 0 while unknown.
    pub total_bytes: u64,
    /// `None` while it runs.
    pub result: Option<Result<JobOutput, String>>,
}

/// The result of a successful job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOutput {
    /// The backup that it wrote or read.
    pub backup: BackupSummary,
    /// What a topic restore has copied and left out, one sentence each.
    pub notes: Vec<String>,
}

impl From<BackupSummary> for JobOutput {
    fn from(backup: BackupSummary) -> Self {
        Self { backup, notes: Vec::new() }
    }
}

/// The topic to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTopic {
    /// A backup of any cluster in the bucket.
    pub backup_id: String,
    /// The topic's name in the backup.
    pub topic: String,
    /// The name of the topic to create.
    pub new_name: String,
    /// Whether to leave out the records that the backup has lost. Otherwise they fail the restore.
    pub accept_loss: bool,
    /// Whether the consumer groups without members get their committed offsets in the new topic.
    pub with_commits: bool,
}

/// The result of a garbage collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Collection {
    /// The size of the objects that remain under the cluster's prefix.
    pub stored_bytes: u64,
    /// The size of the objects that it deleted.
    pub deleted_bytes: u64,
    /// The objects that a backup or a broker group needs, and that the bucket lacks.
    pub missing_objects: u64,
}

/// The service for backups and for the bucket. Any node accepts any request.
#[derive(Clone)]
pub struct BucketService {
    pub(crate) settings: Arc<Settings>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) controller: Controller,
    pub(crate) partitions: PartitionService,
    pub(crate) groups: GroupCoordinator,
    pub(crate) local: Arc<LocalState>,
}

/// The volatile state of the service on one node.
#[derive(Default)]
pub(crate) struct LocalState {
    /// Oldest first.
    pub(super) jobs: Mutex<Vec<(Job, Arc<Progress>)>>,
    /// Orders this node's backups and collections.
    pub(super) queue: tokio::sync::Mutex<()>,
    /// Whether one of them runs.
    pub(super) has_turn: AtomicBool,
    /// When a split last waited for its turn here.
    pub(super) split_waited_at: Mutex<Option<tokio::time::Instant>>,
    pub(super) policy_changed: Notify,
    /// The epoch of the newest backup that this node has published.
    pub(super) published_epoch: AtomicU64,
    /// The error of each chore whose last attempt failed.
    pub(super) failures: Mutex<BTreeMap<Chore, String>>,
    /// Set while this node has tiered records, and its check of the bucket fails.
    pub(super) outage: Mutex<Option<String>>,
    /// The last collection, unless another node has taken over.
    pub(super) collection: Mutex<Option<Collection>>,
    pub(crate) failed_backups: AtomicU64,
    pub(crate) collected_bytes: AtomicU64,
}

/// Background work on the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    Check,
    Schedule,
    Collection,
}

impl Chore {
    pub(super) const ALL: [Self; 3] = [Self::Check, Self::Schedule, Self::Collection];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Schedule => "schedule",
            Self::Collection => "collection",
        }
    }
}

impl BucketService {
    /// The catalog's row about the bucket, as this node has applied it.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn state(&self) -> ItemResult<BucketState> {
        self.replicas.bucket_state()
    }

    pub(super) fn bucket(&self) -> Result<&Bucket, BackupError> {
        self.replicas.cluster.bucket().ok_or_else(|| self.replicas.no_bucket())
    }

    /// The prefix of this cluster's objects; `None` while the cluster forms.
    pub(super) fn prefix(&self) -> Option<String> {
        self.replicas.cluster.identity().get().cluster_id
    }

    /// Whether the schedule and the collector run on this node.
    pub(super) fn leads(&self) -> bool {
        self.replicas.system().serves()
    }

    /// This node and the members that respond to probes.
    pub(super) fn live_nodes(&self) -> Vec<NodeId> {
        self.replicas.cluster.calls().members().into_iter().filter(|node| self.metadata.is_reachable(*node)).collect()
    }

    /// The interval of the bucket's check, and the pause after a failed chore.
    pub(super) fn check_interval(&self) -> Duration {
        self.settings.bucket_collect_interval.min(Duration::from_secs(60))
    }

    /// Records the result of a chore. Only the first of several failures is logged.
    pub(super) fn record(&self, chore: Chore, error: Option<&BackupError>) {
        let mut failures = self.local.failures.lock();
        let Some(error) = error else { return drop(failures.remove(&chore)) };
        if failures.insert(chore, error.to_string()).is_none() {
            tracing::warn!(work = chore.name(), %error, "background work on the bucket failed");
        }
    }
}

impl CallService for BucketService {
    const OPTIONS: CallOptions = ReplicaManager::OPTIONS;
    const RETRY_TIME: Duration = Duration::from_secs(5);
    type Error = BackupError;

    fn is_transient(error: &BackupError) -> bool {
        ReplicaManager::is_transient(error)
    }
}
