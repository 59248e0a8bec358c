//! Dead letters of share groups (KIP-1191). The group's config names their topic, which any node may lead.
//!
//! A record is settled only after its dead letter is committed, so a dead letter may be duplicated but is never lost. Unlike in
//! Kafka, that also holds while the topic is missing or does not accept dead letters.

use duolog_leader::pop::{AcquiredRange, DeadLetterCause};
use duolog_record::group::GroupId;
use duolog_record::{BatchBuilder, BuildError, Compression, HEADERS_MAX, Record, RecordHeader};
use duolog_types::TopicPartition;

use crate::delivery::PopService;
use crate::error::{BrokerError, ItemResult};
use crate::partition::append::append;
use crate::partition::read::reader::PartitionReader;
use crate::replica::disk_read;
use crate::tiering::cache::until_loaded;

/// A batch of dead letters ends once it has this size.
const BATCH_BYTES: usize = 512 << 10;
/// A larger batch is compressed. Its last record may have been small in its own topic, and a huge entry stalls a broker group.
const UNCOMPRESSED_BYTES_MAX: usize = 1 << 20;

type Letters = (AcquiredRange, DeadLetterCause);

/// The prefix of the headers that describe a dead letter (KIP-1191).
pub const DEAD_LETTER_HEADER_PREFIX: &str = "__dlq.errors.";

/// Header of a dead letter with the topic of its record.
pub const DEAD_LETTER_TOPIC_HEADER: &str = duolog_record::SHARE_ORIGIN_TOPIC_HEADER;

/// Header of a dead letter with the partition of its record.
pub const DEAD_LETTER_PARTITION_HEADER: &str = "__dlq.errors.partition";

/// Header of a dead letter with the offset of its record.
pub const DEAD_LETTER_OFFSET_HEADER: &str = "__dlq.errors.offset";

/// Stores a dead letter for each record of the ranges, if the group has a dead-letter topic. Markers and deleted records get none.
///
/// # Errors
/// The caller must keep the records and try again. Some of the dead letters may be stored.
pub(crate) async fn store_share(
    service: &PopService,
    reader: &PartitionReader,
    group: &GroupId,
    letters: &[Letters],
) -> ItemResult<()> {
    let config = service.metadata.share_config(group);
    let Some(topic) = &config.dead_letter_topic else { return Ok(()) };
    let target = target(service, topic, reader.partition)?;
    let mut letters = letters.to_vec();
    letters.sort_by_key(|(range, _)| range.offsets.start);
    let Some(end) = letters.last().map(|(range, _)| range.offsets.end) else { return Ok(()) };
    let high_watermark = reader.check_leader().await?.high_watermark;
    if high_watermark < end {
        return Err(BrokerError::LeaderNotAvailable);
    }
    let at_or_after = |offset| letters.get(letters.partition_point(|(range, _)| range.offsets.end <= offset));
    let mut batch = BatchBuilder::new();
    let mut next = letters[0].0.offsets.start;
    while let Some((range, _)) = at_or_after(next) {
        // One read serves several ranges, so that a batch is not decompressed for each of them.
        let start = next.max(range.offsets.start);
        let records;
        (records, next) =
            until_loaded(|| reader.run(start, move || reader.uncommitted_records(start..end, high_watermark))).await?;
        for record in records {
            let Some(of) = at_or_after(record.offset).filter(|(range, _)| range.offsets.start <= record.offset) else {
                continue;
            };
            let Record { key, value, headers, .. } = letter(record, config.copies_dead_letters, reader, group, of);
            batch
                .push_with_headers(service.replicas.clock().now(), key.as_deref(), value.as_deref(), &headers)
                .map_err(invalid)?;
            if batch.size_bytes() >= BATCH_BYTES {
                store(service, target, std::mem::take(&mut batch)).await?;
            }
        }
    }
    store(service, target, batch).await
}

/// The partition for the dead letters of `origin`: its number modulo the partition count, as in Kafka.
fn target(service: &PopService, name: &str, origin: TopicPartition) -> ItemResult<TopicPartition> {
    let catalog = service.metadata.catalog();
    let problem = match catalog.by_name(name) {
        Err(_) => "does not exist: create it with errors.deadletterqueue.group.enable=true",
        Ok(topic) if !topic.row.config.accepts_dead_letters() => {
            "does not accept dead letters: set its config errors.deadletterqueue.group.enable=true"
        }
        Ok(topic) if topic.row.config.compacts() => {
            "is compacted, which removes dead letters: set its cleanup.policy=delete"
        }
        Ok(topic) if topic.id == origin.topic => {
            "is consumed by the same group, which would never end: name another topic"
        }
        Ok(topic) => {
            return Ok(TopicPartition {
                topic: topic.id,
                partition: origin.partition % topic.row.partitions.len() as u32,
            });
        }
    };
    Err(BrokerError::InvalidRequest(format!("the dead-letter topic {name} {problem}")))
}

fn letter(
    mut record: Record,
    copies: bool,
    origin: &PartitionReader,
    group: &GroupId,
    (range, cause): &Letters,
) -> Record {
    // Applications compare these texts, which are Kafka's.
    let message = match cause {
        DeadLetterCause::Rejected => "Offset rejected by client.",
        DeadLetterCause::Exhausted => "Offset delivery count exceeded the threshold.",
    };
    let description = [
        RecordHeader::text(DEAD_LETTER_TOPIC_HEADER, origin.topic.row.name.as_str()),
        RecordHeader::text(DEAD_LETTER_PARTITION_HEADER, origin.partition.partition.to_string()),
        RecordHeader::text(DEAD_LETTER_OFFSET_HEADER, record.offset.to_string()),
        RecordHeader::text("__dlq.errors.group", group.0.as_str()),
        RecordHeader::text("__dlq.errors.delivery.count", range.delivery_count.to_string()),
        RecordHeader::text("__dlq.errors.message", message),
    ];
    if !copies {
        (record.key, record.value, record.headers) = (None, None, Vec::new());
    }
    record.headers.retain(|header| !header.key.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes()));
    record.headers.truncate(HEADERS_MAX as usize - description.len());
    record.headers.extend(description);
    record
}

async fn store(service: &PopService, target: TopicPartition, batch: BatchBuilder) -> ItemResult<()> {
    if batch.record_count() > 0 {
        let built = match batch.size_bytes() > UNCOMPRESSED_BYTES_MAX {
            true => disk_read::cold(move || batch.compression(Compression::Zstd).build()).await,
            false => batch.build(),
        };
        let bytes = built.map_err(invalid)?.into_bytes();
        append(&service.partitions, target, bytes).await?;
    }
    Ok(())
}

fn invalid(error: BuildError) -> BrokerError {
    BrokerError::InvalidRecord(error.to_string())
}
