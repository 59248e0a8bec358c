//! Writes of the broker itself to a partition that any node may lead.

use std::time::Duration;

use bytes::Bytes;
use duolog_cluster::{Call, CallOptions, CallResult};
use duolog_raft::transport::dialer::Traffic;
use duolog_record::ValidationRules;
use duolog_record::entry::{Deferred, DeferredReason};
use duolog_types::{Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::clock::deadline;
use crate::error::ItemResult;
use crate::metadata::image::{PartitionLocation, Writer};
use crate::partition::batch_parts::Part;
use crate::partition::produce::{Acks, submit_batch, validate_batch, wait};
use crate::partition::{PartitionService, light_flags};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends a batch as `sync/sync`, and returns its offset. The topic's permission and limits do not apply, and no header defers a
/// record.
///
/// # Errors
/// Those of one attempt at the leader. The batch may be stored nevertheless.
pub(crate) async fn append(service: &PartitionService, partition: TopicPartition, batch: Bytes) -> ItemResult<Offset> {
    append_delayed(service, partition, batch, None).await
}

/// As [`append`]. With a delivery time, the batch MUST have one record, and gets no offset yet.
pub(crate) async fn append_delayed(
    service: &PartitionService,
    partition: TopicPartition,
    batch: Bytes,
    deliver_at: Option<TimestampMs>,
) -> ItemResult<Offset> {
    let group = service.metadata.locate_by_id(partition)?.group;
    service.replicas.cluster.calls().call_leader_once(group, AppendBatch { partition, batch, deliver_at }).await
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendBatch {
    partition: TopicPartition,
    /// Serde would encode a `Vec<u8>` byte by byte.
    #[serde(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
    batch: Bytes,
    deliver_at: Option<TimestampMs>,
}

pub(crate) fn write_bytes<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

pub(crate) fn read_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    <&[u8]>::deserialize(deserializer).map(Bytes::copy_from_slice)
}

impl Call for AppendBatch {
    const NAME: &'static str = "partitions.append_batch";
    type Service = PartitionService;
    type Response = Offset;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(ATTEMPT_TIMEOUT).with_traffic(Traffic::Messages)
    }

    async fn serve(self, service: &PartitionService) -> CallResult<Self> {
        store(service, self).await
    }
}

/// As [`append`], but only if this node leads the partition.
pub(crate) async fn append_locally(
    service: &PartitionService,
    partition: TopicPartition,
    batch: Bytes,
) -> ItemResult<Offset> {
    store(service, AppendBatch { partition, batch, deliver_at: None }).await
}

async fn store(
    service: &PartitionService,
    AppendBatch { partition, batch, deliver_at }: AppendBatch,
) -> ItemResult<Offset> {
    // An unsettled location has the strictest durability.
    let location = PartitionLocation { is_settled: false, ..service.metadata.locate_by_id(partition)? };
    let location = location.check_write(Writer::Broker)?;
    let replica = service.replicas.get(location.group)?;
    let batch = validate_batch(service, &replica, batch, &ValidationRules::default())?;
    // A light message queue belongs to no topic, so its consumers would get the messages twice.
    let light_flags = light_flags::of_message(&location, &batch, false)?;
    let deferred = deliver_at.map(|time| Deferred { reason: DeferredReason::Delayed, time });
    let part = Part {
        batch,
        deferred,
        split_position: deferred.map(|_| 0),
        batch_steps: None,
        light_flags,
        is_pipelined: false,
    };
    let response = submit_batch(&location, &replica, part, Acks::All { timeout: ATTEMPT_TIMEOUT })?;
    let sequenced = wait(&replica, response, deadline(ATTEMPT_TIMEOUT)).await?;
    Ok(service.confirm(sequenced.stored())?.base_offset)
}
