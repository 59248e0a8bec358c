//! Reads of single messages: by offset, and by id, key or value.
//!
//! The consume queue can only be scanned forwards, but recent messages matter most. A search therefore reads windows
//! that double in size, from the end of each partition backwards.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, NameFilter, NameSearch, Record};
use duolog_state::reader::find_batch;
use duolog_types::{Offset, TimestampMs, TopicPartition};
use memchr::memmem;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::error::ItemResult;
use crate::message::filter::CompiledFilter;
use crate::message::properties::text;
use crate::partition::PartitionService;
use crate::partition::read::list_offsets::OffsetQuery;
use crate::partition::read::reader::PartitionReader;
use crate::partition::read::records::{self, RecordScan};
use crate::replica::disk_read;
use crate::tiering::cache::{Part, until_loaded};

/// The offsets in the first window.
const FIRST_WINDOW: i64 = 1_024;
/// Records per read where the consume queue's filters exclude nothing.
const UNFILTERED_RECORDS: usize = 256;
/// How long a report of lag waits for the bucket, per queue.
const ARRIVAL_WAIT: Duration = Duration::from_millis(100);

/// The search criterion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Criterion {
    /// A message id.
    Id(String),
    /// One of the message's keys, its message group, or a Kafka record's key.
    Key(String),
    /// A text whose UTF-8 bytes occur in the value. The value may be binary.
    Value(String),
    /// As `Value`, or a value that starts with a zero byte. A schema may show the text in it.
    ValueOrEncoded(String),
    /// A header's name, and its value unless any will do.
    Header(String, Option<String>),
}

impl Criterion {
    /// The filter for batches that may contain a match; `None` if every batch must be read.
    #[must_use]
    pub fn filter(&self) -> Option<NameFilter> {
        match self {
            Self::Id(name) | Self::Key(name) => Some(NameFilter::of_name(name.as_bytes())),
            Self::Value(_) | Self::ValueOrEncoded(_) | Self::Header(..) => None,
        }
    }

    /// Whether a record matches.
    #[must_use]
    pub fn matches(&self, record: &Record) -> bool {
        match self {
            Self::Id(id) => text(record, MESSAGE_ID_HEADER) == Some(id.as_str()),
            Self::Key(key) => {
                record.key.as_deref() == Some(key.as_bytes())
                    || text(record, KEYS_HEADER).is_some_and(|keys| keys.split(' ').any(|one| one == key))
            }
            Self::Header(name, value) => record.headers.iter().any(|header| {
                header.key == name.as_bytes()
                    && value.as_ref().is_none_or(|value| header.value.as_deref() == Some(value.as_bytes()))
            }),
            Self::ValueOrEncoded(_) if record.value.as_ref().is_some_and(|value| value.starts_with(&[0])) => true,
            Self::Value(part) | Self::ValueOrEncoded(part) => {
                record.value.as_deref().is_some_and(|value| memmem::find(value, part.as_bytes()).is_some())
            }
        }
    }
}

/// A search in partitions that one node leads.
#[derive(Debug, Clone)]
pub struct Search {
    /// The partitions.
    pub partitions: Vec<TopicPartition>,
    /// The criterion. A search for an id ends soon after its first match.
    pub criterion: Criterion,
    /// The arrival times that match; `None` means all.
    pub times: Option<RangeInclusive<TimestampMs>>,
    /// Maximum number of matches.
    pub count_max: usize,
    /// Maximum size of the matches in memory. A single match may exceed it.
    pub bytes_max: usize,
    /// The search starts no read after this time.
    pub time_max: Duration,
}

/// The response to [`Search`].
#[derive(Debug, Clone)]
pub struct Searched {
    /// The matches, newest first.
    pub records: Vec<(TopicPartition, Record)>,
    /// Whether the time ran out, so that older matches may be missing.
    pub is_late: bool,
}

impl PartitionService {
    /// The message at an offset; `None` if there is none.
    ///
    /// # Errors
    /// As [`Self::search`].
    pub async fn message_at(&self, partition: TopicPartition, offset: Offset) -> ItemResult<Option<Record>> {
        let reader = self.reader_by_id(partition)?;
        let stable_end = reader.check_leader().await?.last_stable_offset;
        if !(reader.log_start()?..stable_end).contains(&offset) {
            return Ok(None);
        }
        reader.load_record(offset, stable_end).await
    }

    /// When the batch at an offset arrived; `None` if there is none. Reports of lag must work without the bucket. If that is
    /// slow or fails, the result is the time at which the message's run begins.
    ///
    /// # Errors
    /// As [`Self::search`].
    pub async fn arrival_at(&self, partition: TopicPartition, offset: Offset) -> ItemResult<Option<TimestampMs>> {
        let reader = self.reader_by_id(partition)?;
        let Some(tiered) = reader.tiered_from(offset)?.filter(|tiered| tiered.start == offset) else {
            if let Some(record) = self.message_at(partition, offset).await? {
                return Ok(Some(record.arrival));
            }
            let log_start = reader.log_start()?;
            let batch = find_batch(&*reader.replica.tables(), partition, offset)?;
            return Ok(batch.filter(|_| offset >= log_start).map(|batch| batch.row.arrival));
        };
        let Some(run) = reader.runs_in(tiered, 1)?.pop() else { return Ok(None) };
        if offset.plus(1) == run.end_offset {
            return Ok(Some(run.last_arrival));
        }
        Ok(match timeout(ARRIVAL_WAIT, reader.load_run(run, Part::Index)).await {
            Ok(Ok(index)) => index.batches_from(offset).first().map(|each| each.batch.row.arrival),
            Ok(Err(_)) | Err(_) => Some(run.first_arrival),
        })
    }

    /// Finds messages by id, key or value. It works backwards from the ends of all partitions in turn, until it has enough.
    ///
    /// # Errors
    /// `NotLeader`, `LeaderNotAvailable`, `UnknownTopicId`, `UnknownPartition`, `Storage`.
    pub async fn search(&self, search: &Search) -> ItemResult<Searched> {
        let deadline = Instant::now() + search.time_max;
        let mut unread = Vec::new();
        let mut compacted_ends = Vec::new();
        for partition in &search.partitions {
            if Instant::now() >= deadline {
                return Ok(Searched { records: Vec::new(), is_late: true });
            }
            let reader = self.reader_by_id(*partition)?;
            let range = range_of(&reader, search).await?;
            if reader.topic.row.config.compacts() {
                compacted_ends.push((*partition, range.end));
            }
            unread.push((*partition, range));
        }
        let mut matches = Matches::default();
        let mut size = FIRST_WINDOW;
        while !unread.is_empty() && !matches.is_enough(search) {
            for (partition, range) in &mut unread {
                let window = Offset(range.end.0.saturating_sub(size)).max(range.start)..range.end;
                range.end = window.start;
                if !scan(&self.reader_by_id(*partition)?, search, window, deadline, &mut matches).await? {
                    return Ok(matches.into_searched(true));
                }
            }
            unread.retain(|(_, range)| !range.is_empty());
            size = size.saturating_mul(2);
        }
        // Meanwhile, compaction may have removed matches that only later offsets replace.
        for (partition, end) in compacted_ends {
            let reader = self.reader_by_id(partition)?;
            let appended = end..range_of(&reader, search).await?.end;
            if !scan(&reader, search, appended, deadline, &mut matches).await? {
                return Ok(matches.into_searched(true));
            }
        }
        Ok(matches.into_searched(false))
    }
}

/// The offsets to search.
async fn range_of(reader: &PartitionReader, search: &Search) -> ItemResult<Range<Offset>> {
    let (first, end) = match &search.times {
        None => (OffsetQuery::Earliest, OffsetQuery::LastStable),
        Some(times) => {
            let too_new = TimestampMs(times.end().0.saturating_add(1));
            (OffsetQuery::ArrivedSince(*times.start()), OffsetQuery::ArrivedSince(too_new))
        }
    };
    let end = reader.stable_offset(end).await?;
    Ok(reader.stable_offset(first).await?.min(end)..end)
}

/// Adds the matches in a window. Returns false if the time ran out.
async fn scan(
    reader: &PartitionReader,
    search: &Search,
    window: Range<Offset>,
    deadline: Instant,
    matches: &mut Matches,
) -> ItemResult<bool> {
    let stable_end = reader.check_leader().await?.last_stable_offset;
    let mut from = window.start;
    let name = search.criterion.filter();
    while from < window.end {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        let candidate = match name {
            Some(name) => reader.stable_offset(OffsetQuery::MayHold(NameSearch { from, name })).await?,
            None => from,
        };
        if candidate >= window.end {
            break;
        }
        let capacity = if candidate > from { 1 } else { UNFILTERED_RECORDS };
        let read = || RecordScan::new(reader, &CompiledFilter::All, stable_end).read_whole_batches(candidate, capacity);
        let (reached, records) = until_loaded(|| disk_read::cold(read)).await?;
        from = records.last().map_or(reached, |last| Offset(last.offset.0 + 1));
        if from <= candidate {
            // The remaining range is deleted or has no records.
            break;
        }
        for record in records {
            if record.offset < window.end && search.criterion.matches(&record) {
                matches.insert(search, reader.partition, record);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(true)
}

/// The newest matches that fit the limits of a search.
#[derive(Default)]
struct Matches {
    records: BTreeMap<(TimestampMs, TopicPartition, Offset), Record>,
    size_bytes: usize,
    has_dropped: bool,
}

impl Matches {
    fn insert(&mut self, search: &Search, partition: TopicPartition, record: Record) {
        self.size_bytes += records::size_bytes(&record);
        self.records.insert((record.arrival, partition, record.offset), record);
        while (self.records.len() > search.count_max || (self.size_bytes > search.bytes_max && self.records.len() > 1))
            && let Some((_, oldest)) = self.records.pop_first()
        {
            self.size_bytes -= records::size_bytes(&oldest);
            self.has_dropped = true;
        }
    }

    fn is_enough(&self, search: &Search) -> bool {
        let count = if matches!(search.criterion, Criterion::Id(_)) { 1 } else { search.count_max };
        self.has_dropped || self.records.len() >= count
    }

    fn into_searched(self, is_late: bool) -> Searched {
        let records = self.records.into_iter().rev().map(|((_, partition, _), record)| (partition, record));
        Searched { records: records.collect(), is_late }
    }
}

#[cfg(test)]
mod tests {
    use duolog_record::RecordHeader;
    use duolog_types::Offset;

    use super::*;

    #[test]
    fn messages_are_found_by_id_by_any_key_and_by_a_part_of_the_value() {
        let headers = vec![RecordHeader::text("UNIQ_KEY", "01A"), RecordHeader::text("KEYS", "k1 k2")];
        let record = Record {
            offset: Offset(7),
            timestamp: TimestampMs(1),
            arrival: Record::NO_ARRIVAL,
            key: Some("plain".into()),
            value: Some(b"\0\xffin K\xc3\xb6ln\x80".as_slice().into()),
            headers,
        };
        for (criterion, expected) in [
            (Criterion::Id("01A".to_owned()), true),
            (Criterion::Id("01".to_owned()), false),
            (Criterion::Key("k2".to_owned()), true),
            (Criterion::Key("plain".to_owned()), true),
            (Criterion::Key("k".to_owned()), false),
            (Criterion::Value("K\u{f6}ln".to_owned()), true),
            (Criterion::Value("k\u{f6}ln".to_owned()), false),
            (Criterion::Value("plain".to_owned()), false),
        ] {
            assert_eq!(criterion.matches(&record), expected, "{criterion:?}");
        }
    }
}
