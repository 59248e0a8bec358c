//! Dead letters: messages that exceed their delivery attempts move to their group's dead-letter topic.
//!
//! The dead letter is stored before the message is settled, so it may be duplicated but is never lost.

use bytes::Bytes;
use duolog_record::group::GroupId;
use duolog_record::{BatchBuilder, BuildError, MESSAGE_ID_HEADER, Record, RecordHeader};
use duolog_types::{BrokerGroupId, TimestampMs, limits};

use super::ack::{LedQueue, acknowledge_partition, led};
use crate::controller::internal_topics::ensure_queue;
use crate::delivery::pop::trace::TraceKind;
use crate::delivery::{PopService, bad_receipt};
use crate::error::{BrokerError, ItemResult};
use crate::message::properties::{
    ORIGIN_OFFSET_HEADER, ORIGIN_PARTITION_HEADER, ORIGIN_PREFIX, ORIGIN_TOPIC_HEADER, derived_id, text,
};
use crate::message::{BORN_TIME_HEADER, ReceiptHandle, dead_letter_topic};
use crate::metadata::consumers::{self, Consumer};
use crate::metadata::image::{MetadataImage, TopicRef};
use crate::partition::read::reader::PartitionReader;
use crate::send::{Delivery, SendMessage, send_copy};

/// Maximum dead-letter topics, and maximum retry topics. Every node keeps them in memory, and any reader of a topic can
/// invent new groups.
const TOPICS_MAX: usize = 10_000;

impl PopService {
    /// Puts a delivered message into the group's dead-letter topic; it counts as consumed.
    ///
    /// # Errors
    /// `InvalidReceipt`.
    pub async fn dead_letter(&self, consumer: Consumer, receipt: ReceiptHandle) -> ItemResult<()> {
        let group = &self.metadata.group_of(&consumer);
        let LedQueue { reader, handle, .. } = led(self, group, receipt.partition).await?;
        if !handle.lock().await.pop.is_out(receipt.delivery, receipt.offset) {
            return Err(bad_receipt());
        }
        let high_watermark = reader.check_leader().await?.high_watermark;
        match reader.load_record(receipt.offset, high_watermark).await? {
            Some(record) => move_to_dead_letters(self, group, receipt, record).await,
            // Retention or compaction has deleted the record.
            None => acknowledge_partition(self, group, receipt.partition, &[receipt]).await.map(drop),
        }
    }
}

/// Dead-letters a message in the background. On failure the message becomes due again.
pub(crate) fn spawn_dead_letter(service: &PopService, group: GroupId, receipt: ReceiptHandle, record: Record) {
    let service = service.clone();
    tokio::spawn(async move {
        if let Err(error) = move_to_dead_letters(&service, &group, receipt, record).await {
            tracing::warn!(consumer_group = %group, partition = %receipt.partition, offset = %receipt.offset, %error,
                "failed to store a dead letter; will retry");
        }
    });
}

async fn move_to_dead_letters(
    service: &PopService,
    group: &GroupId,
    receipt: ReceiptHandle,
    mut record: Record,
) -> ItemResult<()> {
    let origin = service.partitions.reader_by_id(receipt.partition)?;
    let (name, _) = consumers::configured(&service.metadata.catalog(), group);
    let (topic, partition) =
        ensure_partition(service, &name, origin.topic.broker_of(receipt.partition.partition)).await?;
    add_origin(&mut record, &origin);
    keep_id(&mut record, &origin);
    let message = SendMessage {
        topic,
        partition,
        batch: copy(record, service.replicas.clock().now())?,
        delivery: Delivery::Now,
        has_light_queues: false,
    };
    send_copy(&service.partitions, message).await?;
    acknowledge_partition(service, group, receipt.partition, &[receipt]).await?;
    service.trace(&name, receipt, || TraceKind::DeadLetter);
    Ok(())
}

/// A consumer group's dead-letter topic and its partition on a broker. Creates them if needed.
pub(crate) async fn ensure_partition(
    service: &PopService,
    group: &GroupId,
    broker: BrokerGroupId,
) -> ItemResult<(TopicRef, i32)> {
    let topic = dead_letter_topic(group);
    check_capacity(&service.metadata.catalog(), &topic, limits::DEAD_LETTER_TOPIC_PREFIX)?;
    // Compaction as a cluster default would reject dead letters without a key, and remove others.
    let configs = [("cleanup.policy", "delete")];
    let partition = ensure_queue(&service.controller, &topic, &configs, broker).await?;
    Ok((TopicRef::Name(topic), partition))
}

/// Limits the number of topics with a prefix. Concurrent requests may exceed the limit slightly.
pub(crate) fn check_capacity(catalog: &MetadataImage, topic: &str, prefix: &str) -> ItemResult<()> {
    if catalog.by_name(topic).is_ok() || catalog.count_with_prefix(prefix) < TOPICS_MAX {
        return Ok(());
    }
    let message = format!(
        "cannot create {topic}: the limit of {TOPICS_MAX} {prefix} topics is reached; delete one of another group \
         (duolog topic delete)"
    );
    Err(BrokerError::InvalidRequest(message))
}

/// Adds headers with the topic, partition and offset that a record was read from. They replace any that it has.
pub(crate) fn add_origin(record: &mut Record, origin: &PartitionReader) {
    record.headers.retain(|header| !header.key.starts_with(ORIGIN_PREFIX.as_bytes()));
    record.headers.push(RecordHeader::text(ORIGIN_TOPIC_HEADER, origin.topic.row.name.as_str()));
    record.headers.push(RecordHeader::text(ORIGIN_PARTITION_HEADER, origin.partition.partition.to_string()));
    record.headers.push(RecordHeader::text(ORIGIN_OFFSET_HEADER, record.offset.to_string()));
}

/// Stores the id that consumers have seen, if it was derived from the record's position.
pub(crate) fn keep_id(record: &mut Record, origin: &PartitionReader) {
    if text(record, MESSAGE_ID_HEADER).is_none() {
        record.headers.push(RecordHeader::text(MESSAGE_ID_HEADER, derived_id(origin.partition, record.offset)));
    }
}

/// Builds a batch with a copy of a record. Its timestamp is now, which restarts retention; a header keeps the born time.
pub(crate) fn copy(record: Record, now: TimestampMs) -> ItemResult<Bytes> {
    let mut headers = record.headers;
    if !headers.iter().any(|header| header.key == BORN_TIME_HEADER.as_bytes()) {
        headers.push(RecordHeader::text(BORN_TIME_HEADER, record.timestamp.0.to_string()));
    }
    let invalid = |error: BuildError| BrokerError::InvalidRecord(error.to_string());
    let mut builder = BatchBuilder::new();
    let key = record.key.as_deref();
    let value = record.value.as_deref();
    builder.push_with_headers(now, key, value, &headers).map_err(invalid)?;
    Ok(builder.build().map_err(invalid)?.into_bytes())
}

#[cfg(test)]
mod tests {
    use duolog_state::rows::CatalogTopic;
    use duolog_state::{MemoryTables, TableId, TableWriter, WriteSet, codec, keys};
    use duolog_types::{FeatureLevel, TopicConfig, TopicId};

    use super::*;

    fn catalog(names: impl Iterator<Item = String>) -> MetadataImage {
        let mut tables = MemoryTables::new();
        let mut rows = WriteSet::default();
        for (name, number) in names.zip(0_u128..) {
            let partitions = vec![BrokerGroupId(1)];
            let numbers = vec![number as u32];
            let config = TopicConfig::default();
            let row = CatalogTopic {
                name,
                partitions,
                numbers,
                config,
                was_compacted: false,
                created: TimestampMs(1),
                version: 1,
            };
            rows.put(
                TableId::Catalog,
                keys::catalog_topic(TopicId(number.to_be_bytes())),
                codec::encode(&row, FeatureLevel::LATEST),
            );
        }
        tables.write(&rows).unwrap();
        MetadataImage::read(&tables, &MetadataImage::default()).unwrap()
    }

    #[test]
    fn full_catalog_rejects_only_new_dead_letter_topics() {
        let letters = |number: usize| dead_letter_topic(&GroupId(number.to_string()));
        let prefix = limits::DEAD_LETTER_TOPIC_PREFIX;
        let full = catalog((0..TOPICS_MAX).map(letters));
        assert_eq!(check_capacity(&full, &letters(0), prefix), Ok(()));
        assert!(matches!(check_capacity(&full, &letters(TOPICS_MAX), prefix), Err(BrokerError::InvalidRequest(_))));
        assert_eq!(check_capacity(&full, "%RETRY%0", limits::RETRY_TOPIC_PREFIX), Ok(()));
        let nearly = catalog((1..TOPICS_MAX).map(letters).chain(["t".to_owned()]));
        assert_eq!(check_capacity(&nearly, &letters(0), prefix), Ok(()));
    }
}
