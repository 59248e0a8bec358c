//! The command for queue locks.

use duolog_record::group::GroupId;
use duolog_types::TopicPartition;
use serde::{Deserialize, Serialize};

/// A new owner of a consumer group's lock of a partition. Apply does not validate it: the leader is the only proposer
/// in its term and starts from the applied state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockChange {
    /// The partition, or a [`duolog_record::light::lock_key`].
    pub partition: TopicPartition,
    /// The consumer group.
    pub group: GroupId,
    /// The new owner; `None` releases the lock.
    pub owner: Option<String>,
}
