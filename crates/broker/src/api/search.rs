//! The search for messages by id, key or value.

use std::ops::RangeInclusive;
use std::time::Duration;

use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, NameFilter, Record};
use duolog_types::{TimestampMs, TopicPartition};
use memchr::memmem;
use serde::{Deserialize, Serialize};

use crate::message::properties::text;

/// The search criterion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Criterion {
    /// A message id.
    Id(String),
    /// One of the message's keys, its message group, or a Kafka record's key.
    Key(String),
    /// A text whose UTF-8 bytes occur in the value. The value may be binary.
    Value(String),
}

impl Criterion {
    /// The filter for batches that may contain a match; `None` if every batch must be read.
    #[must_use]
    pub fn filter(&self) -> Option<NameFilter> {
        match self {
            Self::Id(name) | Self::Key(name) => Some(NameFilter::of_name(name.as_bytes())),
            Self::Value(_) => None,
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
            Self::Value(part) => {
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
