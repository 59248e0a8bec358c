//! The requests for the task that owns the queue locks of a term.

use duolog_record::group::GroupId;
use duolog_types::TopicPartition;
use tokio::sync::oneshot;

/// Maximum queued requests of a broker group, and maximum requests of a round.
pub(crate) const REQUESTS_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation {
    Lock,
    Unlock,
}

/// A consumer's request to one broker group.
pub(crate) struct LockRequest {
    pub(crate) operation: Operation,
    pub(crate) group: GroupId,
    pub(crate) owner: String,
    pub(crate) partitions: Vec<TopicPartition>,
    /// Gets the partitions that were granted. It is dropped if this node cannot decide.
    pub(crate) reply: oneshot::Sender<Vec<TopicPartition>>,
}
