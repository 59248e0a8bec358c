//! Appends restored batches at the partitions' leaders.
//!
//! The job is an idempotent producer with one batch in flight per partition, and the topic is `sync/sync` meanwhile. So a retry
//! neither duplicates nor reorders records.

use duolog_cluster::Backoff;
use duolog_record::RecordBatch;
use duolog_state::reader;
use duolog_types::{Offset, ProducerIdentity, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::RETRY_TIME;
use crate::bucket::BackupError;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::partition::PartitionService;
use crate::partition::append::append;
use crate::partition::leader_query::{self, Leader, LeaderQuery};

/// The new topic.
pub(super) struct Target {
    pub(super) partitions: PartitionService,
    pub(super) topic: TopicId,
    pub(super) producer: ProducerIdentity,
    /// The end offsets that an interrupted job has left, by partition number. Empty for a new topic.
    pub(super) ends: Vec<Offset>,
}

impl Target {
    /// Reads how far an interrupted job has written. A batch that arrives later is a duplicate of the same producer.
    pub(super) async fn find_ends(&mut self, partitions: usize) -> ItemResult<()> {
        for number in 0..partitions as u32 {
            let partition = TopicPartition { topic: self.topic, partition: number };
            let replicas = &self.partitions.replicas;
            let metadata = &self.partitions.metadata;
            let query = |_: &[usize]| FindEnd(partition);
            let (_, end) =
                leader_query::ask_hosts(replicas, metadata, &[partition], &query, deadline(RETRY_TIME)).await.remove(0);
            self.ends.push(end?);
        }
        Ok(())
    }

    /// Appends a batch, and checks that it gets the offset `expected`.
    pub(super) async fn append(&self, number: u32, expected: Offset, batch: &RecordBatch) -> Result<(), BackupError> {
        let partition = TopicPartition { topic: self.topic, partition: number };
        let batch_end = expected.plus(i64::from(batch.view().record_count()));
        if self.ends.get(number as usize).is_some_and(|end| batch_end <= *end) {
            return Ok(());
        }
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

/// Returns the end offset of a partition, with every acknowledged batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindEnd(TopicPartition);

impl LeaderQuery for FindEnd {
    const NAME: &'static str = "bucket.find_restored_end";
    type Response = Offset;

    async fn read(self, leader: &Leader<'_>) -> ItemResult<Offset> {
        leader.apply_log().await?;
        let end = reader::log_end(&*leader.replica.tables(), self.0)?;
        Ok(end.unwrap_or(Offset(0)))
    }
}
