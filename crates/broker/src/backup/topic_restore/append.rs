//! Appends restored batches at the partitions' leaders.
//!
//! The job is an idempotent producer with one batch in flight per partition, and the topic is `sync/sync` meanwhile. So a retry
//! neither duplicates nor reorders records.

use duolog_cluster::Backoff;
use duolog_record::RecordBatch;
use duolog_types::{Offset, ProducerIdentity, TopicId, TopicPartition};

use super::RETRY_TIME;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::error::BrokerError;
use crate::partition::PartitionService;
use crate::partition::append::append;

/// The new topic.
pub(super) struct Target {
    pub(super) partitions: PartitionService,
    pub(super) topic: TopicId,
    pub(super) producer: ProducerIdentity,
}

impl Target {
    /// Appends a batch, and checks that it gets the offset `expected`.
    pub(super) async fn append(&self, number: u32, expected: Offset, batch: &RecordBatch) -> Result<(), BackupError> {
        let partition = TopicPartition { topic: self.topic, partition: number };
        let mut backoff = Backoff::until(deadline(RETRY_TIME));
        loop {
            if self.partitions.metadata.catalog().by_id(self.topic).is_none() {
                return Err(BackupError::Failed("the restore was cancelled".to_owned()));
            }
            match append(&self.partitions, partition, batch.bytes().clone()).await {
                Ok(found) if found == expected => return Ok(()),
                Ok(found) => {
                    return Err(BackupError::Failed(format!(
                        "a batch of partition {number} got offset {found}, expected {expected}: do not alter a topic during its restore"
                    )));
                }
                Err(error) => {
                    // Even an unknown topic is transient, because the leader's catalog may lag.
                    if matches!(error, BrokerError::InvalidRecord(_)) || !backoff.wait().await {
                        return Err(BackupError::Failed(format!("partition {number} cannot be written: {error}")));
                    }
                }
            }
        }
    }
}
