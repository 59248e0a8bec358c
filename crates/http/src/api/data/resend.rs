//! The resend of a message to a topic. Only an origin that the broker has stated or confirmed selects the target.

use duolog_admin_api::{Resend, Resent};
use duolog_broker::admin::scan::Goal;
use duolog_broker::api::TopicView;
use duolog_broker::api::messages::{BORN_TIME_HEADER, MESSAGE_ID_HEADER};
use duolog_broker::api::properties::{
    ORIGIN_PARTITION_HEADER, ORIGIN_PREFIX, ORIGIN_TOPIC_HEADER, RETRIES_HEADER, derived_id, holds_copies,
};
use duolog_broker::api::search::Criterion;
use duolog_broker::api::share::{
    DEAD_LETTER_HEADER_PREFIX, DEAD_LETTER_OFFSET_HEADER, DEAD_LETTER_PARTITION_HEADER, DEAD_LETTER_TOPIC_HEADER,
};
use duolog_record::{Compression, Record, RecordHeader};
use duolog_types::limits::DEAD_LETTER_TOPIC_PREFIX;
use duolog_types::{AclOperation, Offset, TimestampMs, TopicPartition};

use super::fields::{header, shown};
use super::messages::{decoded_at, reader_from};
use super::read::LIMIT_MAX;
use super::{Context, now, produce, topic};
use crate::error::{ApiError, ApiResult};

/// The message of which a dead letter is a copy. Any other record is its own original.
struct Original {
    topic: String,
    /// `None` if the topic is only the claim of a consumer.
    partition: Option<u32>,
    record: Record,
}

pub(super) async fn resend(
    context: &Context,
    name: &str,
    partition: u32,
    offset: i64,
    request: Resend,
) -> ApiResult<Resent> {
    let view = topic(context, AclOperation::Read, name)?;
    let stored = decoded_at(context, &view, partition, offset).await?;
    let Original { topic: origin, partition, record } = original(context, &view, partition, stored).await?;
    if partition.is_none() && request.to.is_none() {
        return Err(ApiError::invalid(format!(
            "a consumer wrote this dead letter, and its original was not found in the topic that it names, {origin:?}: \
             check the message, and name the target topic (--to)"
        )));
    }
    let to = request.to.unwrap_or_else(|| origin.clone());
    let target = topic(context, AclOperation::Write, &to).map_err(|failure| {
        ApiError::new(failure.code, format!("cannot resend to topic {to:?}: {}", failure.message))
    })?;
    let is_open =
        |partition: u32| target.partitions.get(partition as usize).is_some_and(|of| of.access.kafka.may_write);
    let partition = match partition {
        Some(partition) if to == origin && is_open(partition) => partition,
        _ => produce::placer(context, &target)?(&record),
    };
    let records = vec![(partition, copy(record, now(context)))];
    // The original may have met the size limit only because it was compressed.
    let stored = produce::store(context, &target, records, Compression::Zstd).await?;
    context.caller.changed(format_args!("resent a message to partition {partition} of topic {to:?}"));
    Ok(Resent { topic: to, partition, offset: stored.first().and_then(|position| position.offset) })
}

async fn original(context: &Context, view: &TopicView, partition: u32, record: Record) -> ApiResult<Original> {
    if let Some(name) = header(&record, ORIGIN_TOPIC_HEADER).filter(|_| view.name.starts_with(DEAD_LETTER_TOPIC_PREFIX))
    {
        let topic = name.to_owned();
        let stated = header(&record, ORIGIN_PARTITION_HEADER).and_then(|text| text.parse().ok());
        if stated.is_none()
            && let Some((partition, record)) = find_original(context, &topic, &record).await
        {
            return Ok(Original { topic, partition: Some(partition), record });
        }
        return Ok(Original { topic, partition: stated, record });
    }
    let is_of_share_groups = view.config.accepts_dead_letters() && !holds_copies(&view.name);
    let Some((name, partition, offset)) = share_origin(&record).filter(|_| is_of_share_groups) else {
        return Ok(Original { topic: view.name.clone(), partition: Some(partition), record });
    };
    if record.key.is_some() || record.value.is_some() || !record.headers.iter().all(describes_dead_letter) {
        return Ok(Original { topic: name, partition: Some(partition), record });
    }
    let read = async { decoded_at(context, &topic(context, AclOperation::Read, &name)?, partition, offset).await };
    let record = read.await.map_err(|failure: ApiError| {
        let reason = "the dead letter has no copy of its record (errors.deadletterqueue.copy.record.enable)";
        ApiError::new(failure.code, format!("{reason}, and the original cannot be read: {}", failure.message))
    })?;
    Ok(Original { topic: name, partition: Some(partition), record })
}

/// Finds the message with the id of a dead letter that a classic consumer has written itself, and its partition.
/// A derived id is in no header, so such a record is found by its key.
async fn find_original(context: &Context, name: &str, letter: &Record) -> Option<(u32, Record)> {
    let view = topic(context, AclOperation::Read, name).ok()?;
    let id = header(letter, MESSAGE_ID_HEADER)?;
    let key = letter.key.as_deref().and_then(|key| String::from_utf8(key.to_vec()).ok());
    for criterion in [Some(Criterion::Id(id.to_owned())), key.map(Criterion::Key)] {
        let goal = Goal::Search { criterion: criterion?, until_ms: None, limit: LIMIT_MAX as usize };
        for (_, found) in reader_from(context, &view, None).scan(&goal).await.ok()?.records {
            let found = shown(found);
            let partition = found.partition;
            let offset = found.offset;
            let derived = || derived_id(TopicPartition { topic: view.id, partition }, Offset(offset));
            if found.message.message_id.unwrap_or_else(derived) == id {
                let mut record = decoded_at(context, &view, partition, offset).await.ok()?;
                if header(&record, MESSAGE_ID_HEADER).is_none() {
                    record.headers.push(RecordHeader::text(MESSAGE_ID_HEADER, id));
                }
                return Some((partition, record));
            }
        }
    }
    None
}

/// The topic, partition and offset that a share group's dead letter names.
fn share_origin(record: &Record) -> Option<(String, u32, i64)> {
    let partition = header(record, DEAD_LETTER_PARTITION_HEADER)?.parse().ok()?;
    let offset = header(record, DEAD_LETTER_OFFSET_HEADER)?.parse().ok()?;
    Some((header(record, DEAD_LETTER_TOPIC_HEADER)?.to_owned(), partition, offset))
}

fn describes_dead_letter(header: &RecordHeader) -> bool {
    [ORIGIN_PREFIX, DEAD_LETTER_HEADER_PREFIX].iter().any(|prefix| header.key.starts_with(prefix.as_bytes()))
}

/// Copies a message without the dead-letter origin headers. Retries and retention start again, and a header keeps the
/// creation time.
fn copy(mut record: Record, now: TimestampMs) -> Record {
    record.headers.retain(|header| !describes_dead_letter(header) && header.key != RETRIES_HEADER);
    if header(&record, BORN_TIME_HEADER).is_none() {
        record.headers.push(RecordHeader::text(BORN_TIME_HEADER, record.timestamp.to_string()));
    }
    Record { timestamp: now, ..record }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resent_message_has_new_timestamp_and_keeps_born_time() {
        let origin = RecordHeader::text(ORIGIN_TOPIC_HEADER, "t");
        let born = RecordHeader::text(BORN_TIME_HEADER, "5");
        for (headers, born) in [(vec![origin], "1"), (vec![born], "5")] {
            let dead = Record {
                offset: Offset(3),
                timestamp: TimestampMs(1),
                arrival: Record::NO_ARRIVAL,
                key: None,
                value: None,
                headers,
            };
            let sent = copy(dead, TimestampMs(7));
            assert_eq!(
                (sent.timestamp, sent.headers),
                (TimestampMs(7), vec![RecordHeader::text(BORN_TIME_HEADER, born)])
            );
        }
    }
}
