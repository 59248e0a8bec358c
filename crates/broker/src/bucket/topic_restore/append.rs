//! Appends restored batches at the partitions' leaders.
//!
//! The job is an idempotent producer with one batch in flight per partition, and the topic is `sync/sync` meanwhile. So a retry
//! neither duplicates nor reorders records.

use std::time::Duration;

use bytes::Bytes;
use duolog_record::{RecordBatch, ValidationRules};
use duolog_replication::{Backoff, Call, CallOptions, CallResult, Traffic};
use duolog_types::{Offset, ProducerIdentity, TopicId, TopicPartition};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::RETRY_TIME;
use crate::api::Acks;
use crate::api::bucket::BackupError;
use crate::clock::deadline;
use crate::error::BrokerError;
use crate::partition::produce::{submit_batch, validate_batch, wait};
use crate::partition::split_delayed::Part;
use crate::partition::{PartitionService, light_flags};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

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
            let group =
                self.partitions.metadata.catalog().by_id(self.topic).map(|topic| topic.row.partitions[number as usize]);
            let group = group.ok_or_else(|| BackupError::Failed("the restore was cancelled".to_owned()))?;
            let call = AppendRestored { partition, batch: batch.bytes().clone() };
            match self.partitions.replicas.cluster.calls().call_leader_once(group, call).await {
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

/// Appends a batch and returns its offset. The topic's permission and limits do not apply, and no header delays a record.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendRestored {
    partition: TopicPartition,
    /// Serde would encode a `Vec<u8>` byte by byte.
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    batch: Bytes,
}

fn write_bytes<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn read_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    <&[u8]>::deserialize(deserializer).map(Bytes::copy_from_slice)
}

impl Call for AppendRestored {
    const NAME: &'static str = "partitions.append_restored";
    type Service = PartitionService;
    type Response = Offset;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(ATTEMPT_TIMEOUT).with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        let location = service.metadata.locate_by_id(self.partition)?;
        let replica = service.replicas.get(location.group)?;
        let batch = validate_batch(service, &replica, self.batch, &ValidationRules::default())?;
        // A light message queue belongs to no topic, so its consumers would get the messages twice.
        let light_flags = light_flags::of_message(&location, &batch, false)?;
        let part = Part { batch, deferred: None, split_position: None, light_flags };
        let response = submit_batch(&location, &replica, part, Acks::All { timeout: ATTEMPT_TIMEOUT }, None)?;
        Ok(wait(&replica, response, deadline(ATTEMPT_TIMEOUT)).await?.base_offset)
    }
}
