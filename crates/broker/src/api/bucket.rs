//! Backups, their jobs, and the status of the bucket.

use duolog_replication::CallError;
use duolog_types::bucket::{BackupPolicy, BackupSummary};
use duolog_types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::error::BrokerError;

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

/// The cluster's use of the bucket. Reading it sends no request to the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketStatus {
    /// This node's bucket; `None` if it has none.
    pub url: Option<String>,
    /// The schedule and the retention of backups.
    pub policy: BackupPolicy,
    /// The backups that this cluster retains, oldest first.
    pub backups: Vec<BackupSummary>,
    /// When the next backup is due; `None` without a schedule.
    pub next_backup_at: Option<TimestampMs>,
    /// The jobs of all nodes that responded, oldest first.
    pub jobs: Vec<Job>,
    /// What an operator must put right, one sentence each.
    pub problems: Vec<String>,
    /// The further problems that keep a node from serving stored records. They degrade the health of the cluster.
    pub outages: Vec<String>,
}

/// The ids of the backups that the adoption of a bucket has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    /// The bucket lacks them.
    pub forgotten: Vec<String>,
    /// Another writer has left them. The cluster retains them until they are deleted.
    pub adopted: Vec<String>,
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
