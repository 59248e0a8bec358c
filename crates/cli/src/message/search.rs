//! Topic search, from a start time to the current end of each partition. Only batches that the leaders report as
//! possible matches are read.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use duolog_record::{Record, RecordBatch};

use super::parts::{Message, Wanted};
use crate::client::{Client, FETCH_PARTITION_BYTES_MAX, OffsetSpec};
use crate::consume::{RECORDS_BYTES_MAX, Reader, Sink};

/// The fetch size at a candidate batch after others were skipped.
const CANDIDATE_BYTES: i32 = 16 << 10;

/// The time range of a search.
pub(super) struct Range {
    /// Milliseconds since the epoch; `None` starts at the earliest offset.
    pub(super) since_ms: Option<i64>,
    /// Records with a later timestamp are left out.
    pub(super) until_ms: Option<i64>,
}

/// The search result.
pub(super) struct Found {
    topic: String,
    wanted: Wanted,
    until_ms: Option<i64>,
    limit: usize,
    pub(super) messages: Vec<Message>,
    /// The number of records examined.
    pub(super) searched: u64,
}

impl Sink for Found {
    fn is_done(&self) -> bool {
        self.messages.len() >= self.limit
    }

    fn take(&mut self, partition: i32, batch: &RecordBatch, from: i64) -> anyhow::Result<i64> {
        for record in batch.records(RECORDS_BYTES_MAX)? {
            let record = record?;
            if record.offset.0 >= from && !self.is_done() {
                self.examine(partition, &record);
            }
        }
        Ok(from.max(batch.end_offset().0))
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl Found {
    fn examine(&mut self, partition: i32, record: &Record) {
        self.searched += 1;
        let is_in_time = self.until_ms.is_none_or(|until| record.timestamp.0 <= until);
        if is_in_time && self.wanted.is(record) {
            self.messages.push(Message::of(&self.topic, partition, record));
        }
    }
}

/// At most `limit` messages of a topic.
pub(super) async fn search(
    client: &Client,
    topic: &str,
    wanted: Wanted,
    range: Range,
    limit: usize,
) -> anyhow::Result<Found> {
    let of = |found: BTreeMap<i32, Option<i64>>| -> BTreeMap<i32, i64> {
        found.into_iter().map(|(partition, offset)| (partition, offset.unwrap_or(i64::MAX))).collect()
    };
    let ends = of(client.offsets(topic, OffsetSpec::Latest).await?);
    let mut positions =
        of(client.offsets(topic, range.since_ms.map_or(OffsetSpec::Earliest, OffsetSpec::AtOrAfter)).await?);
    let is_before_end = |partition: &i32, next: i64| ends.get(partition).is_some_and(|end| next < *end);
    let name = wanted.filter();
    let mut found =
        Found { topic: topic.to_owned(), wanted, until_ms: range.until_ms, limit, messages: Vec::new(), searched: 0 };
    // One reader for all rounds, because it tracks how long errors have lasted.
    let mut reader = Reader::new(client, topic, BTreeMap::new());
    while !found.is_done() {
        let before = positions;
        positions = client.may_hold(topic, &before, name).await?;
        // If nothing was skipped, the filters do not help here, so fetch more.
        let bytes_max = if positions == before { FETCH_PARTITION_BYTES_MAX } else { CANDIDATE_BYTES };
        positions.retain(|partition, next| is_before_end(partition, *next));
        if positions.is_empty() {
            break;
        }
        reader.seek(positions, bytes_max);
        reader.poll(&mut found).await?;
        positions = reader.positions().clone();
    }
    Ok(found)
}

/// The record at an offset.
///
/// # Errors
/// No record has that offset. The error names the valid range.
pub(super) async fn record_at(client: &Client, topic: &str, partition: i32, offset: i64) -> anyhow::Result<Record> {
    let (first, end) =
        (client.offsets(topic, OffsetSpec::Earliest).await?, client.offsets(topic, OffsetSpec::Latest).await?);
    check_offset(topic, (partition, offset), &first, &end)?;
    let mut reader = Reader::new(client, topic, BTreeMap::from([(partition, offset)]));
    let mut one = One { offset, record: None };
    while one.record.is_none() && reader.positions().values().all(|next| *next <= offset) {
        reader.poll(&mut one).await?;
    }
    one.record.with_context(|| {
        format!(
            "partition {partition} of topic {topic:?} has a transaction marker or an aborted record at offset {offset}, or \
             compaction removed the record"
        )
    })
}

/// Checks that an offset is within its partition's start and end offsets.
fn check_offset(
    topic: &str,
    (partition, offset): (i32, i64),
    first: &BTreeMap<i32, Option<i64>>,
    end: &BTreeMap<i32, Option<i64>>,
) -> anyhow::Result<()> {
    let of = |found: &BTreeMap<i32, Option<i64>>| found.get(&partition).copied().flatten().unwrap_or(0);
    ensure!(
        end.contains_key(&partition),
        "--partition {partition}: topic {topic:?} has partitions 0 to {}",
        end.len().saturating_sub(1)
    );
    let (first, end) = (of(first), of(end));
    ensure!(first < end, "--offset {offset}: partition {partition} of topic {topic:?} holds no records");
    ensure!(
        (first..end).contains(&offset),
        "--offset {offset}: partition {partition} of topic {topic:?} holds offsets {first} to {}",
        end - 1
    );
    Ok(())
}

struct One {
    offset: i64,
    record: Option<Record>,
}

impl Sink for One {
    fn is_done(&self) -> bool {
        self.record.is_some()
    }

    fn take(&mut self, _: i32, batch: &RecordBatch, from: i64) -> anyhow::Result<i64> {
        for record in batch.records(RECORDS_BYTES_MAX)? {
            let record = record?;
            if record.offset.0 == self.offset {
                self.record = Some(record);
            }
        }
        Ok(from.max(batch.end_offset().0))
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_offset_error_shows_valid_range() {
        let first = BTreeMap::from([(0, Some(5)), (1, Some(0))]);
        let end = BTreeMap::from([(0, Some(9)), (1, Some(0))]);
        let text = |place| check_offset("t", place, &first, &end).map_err(|error| error.to_string());
        assert_eq!((text((0, 5)), text((0, 8))), (Ok(()), Ok(())));
        for (place, expected) in [
            ((2, 5), "--partition 2: topic \"t\" has partitions 0 to 1"),
            ((0, 4), "--offset 4: partition 0 of topic \"t\" holds offsets 5 to 8"),
            ((0, 9), "--offset 9: partition 0 of topic \"t\" holds offsets 5 to 8"),
            ((1, 0), "--offset 0: partition 1 of topic \"t\" holds no records"),
        ] {
            assert_eq!(text(place), Err(expected.to_owned()));
        }
    }
}
