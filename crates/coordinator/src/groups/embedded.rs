//! Kafka's embedded consumer protocol: the subscriptions and assignments of classic members of type `consumer`.
//!
//! ```text
//! subscription   version i16 │ topics [string] │ user data bytes │ 1+: owned partitions │ 2+: generation i32 │ 3+: rack string
//! assignment     version i16 │ partitions │ user data bytes
//! partitions     [topic string, [partition i32]]
//! ```
//!
//! Numbers are big endian. Arrays and bytes start with an i32 length, strings with an i16 length; −1 means null. Later
//! versions only append fields.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use duolog_record::consumer_group::Partitions;
use duolog_types::{TopicId, TopicPartition};

use super::catalog::Catalog;

/// The protocol type of Kafka's consumers.
pub(super) const CONSUMER: &str = "consumer";

/// A member's subscription.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MemberSubscription {
    pub topics: BTreeSet<String>,
    /// The partitions that a cooperative member keeps while it rejoins.
    pub owned: Partitions,
    pub rack: Option<String>,
}

/// The topics of a subscription; `None` if the bytes are malformed.
pub(super) fn topics(metadata: &[u8]) -> Option<BTreeSet<String>> {
    Reader(metadata.get(2..)?).topics()
}

/// Reads a subscription; `None` if the bytes are malformed. Owned partitions of unknown topics are omitted.
pub(super) fn subscription(metadata: &[u8], catalog: &Catalog) -> Option<MemberSubscription> {
    let mut reader = Reader(metadata);
    let version = reader.0.try_get_i16().ok()?;
    let topics = reader.topics()?;
    reader.bytes()?;
    let owned = if version >= 1 { reader.partitions(catalog)? } else { Partitions::new() };
    let rack = if version >= 3 { reader.int().and_then(|_generation| reader.string())? } else { "" };
    Some(MemberSubscription { topics, owned, rack: (!rack.is_empty()).then(|| rack.to_owned()) })
}

/// Reads an assignment. Returns `None` if it is malformed, or has user data, which only its assignor understands.
pub(super) fn assignment(bytes: &[u8], catalog: &Catalog) -> Option<Partitions> {
    if bytes.is_empty() {
        return Some(Partitions::new());
    }
    let mut reader = Reader(bytes.get(2..)?);
    let partitions = reader.partitions(catalog)?;
    reader.bytes()?.is_empty().then_some(partitions)
}

/// Writes an assignment of version 0, which has the same fields as all later ones. Deleted topics are omitted.
pub(super) fn encode_assignment<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
    names: &BTreeMap<TopicId, &str>,
) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (name, at) in partitions.filter_map(|at| Some((*names.get(&at.topic)?, at))) {
        topics.entry(name).or_default().push(at.partition);
    }
    let count = |length: usize| i32::try_from(length).expect("the catalog is limited");
    let mut bytes = vec![0, 0];
    bytes.put_i32(count(topics.len()));
    for (name, numbers) in topics {
        bytes.put_i16(i16::try_from(name.len()).expect("topic names are short"));
        bytes.put_slice(name.as_bytes());
        bytes.put_i32(count(numbers.len()));
        bytes.extend(numbers.into_iter().flat_map(u32::to_be_bytes));
    }
    bytes.put_i32(-1);
    bytes.into()
}

/// The unread bytes. Null reads as empty.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn int(&mut self) -> Option<i32> {
        self.0.try_get_i32().ok()
    }

    fn take(&mut self, length: i32) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).unwrap_or(0))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.int()?;
        self.take(length)
    }

    fn string(&mut self) -> Option<&'a str> {
        let length = self.0.try_get_i16().ok()?;
        str::from_utf8(self.take(length.into())?).ok()
    }

    fn topics(&mut self) -> Option<BTreeSet<String>> {
        (0..self.int()?).map(|_| self.string().map(str::to_owned)).collect()
    }

    fn partitions(&mut self, catalog: &Catalog) -> Option<Partitions> {
        let mut partitions = Partitions::new();
        for _ in 0..self.int()? {
            let topic = catalog.topics.get(self.string()?);
            for _ in 0..self.int()? {
                let partition = u32::try_from(self.int()?).ok()?;
                partitions.extend(topic.map(|topic| TopicPartition { topic: topic.id, partition }));
            }
        }
        Some(partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::CatalogTopic;

    const OWNED: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 7 };

    fn catalog() -> Catalog {
        let topic = CatalogTopic { id: OWNED.topic, partitions: Vec::new() };
        Catalog { topics: [("a".to_owned(), topic)].into(), ..Catalog::default() }
    }

    #[test]
    fn parses_topics_and_returns_none_if_malformed() {
        let bytes = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc and more";
        assert_eq!(topics(bytes), Some(["a", "bc"].map(str::to_owned).into()));
        assert_eq!(topics(b"\0\0\0\0\0\0"), Some(BTreeSet::new()));
        for end in 0..13 {
            assert_eq!(topics(&bytes[..end]), None, "{end} bytes");
        }
        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff\0\x01a"), None);
    }

    #[test]
    fn parses_owned_partitions_and_rack() {
        let bytes = b"\0\x03\0\0\0\x01\0\x01a\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x07\0\0\0\x09\0\x04east";
        let expected =
            MemberSubscription { topics: ["a".to_owned()].into(), owned: [OWNED].into(), rack: Some("east".into()) };
        assert_eq!(subscription(bytes, &catalog()), Some(expected));
        for end in 0..bytes.len() {
            assert_eq!(subscription(&bytes[..end], &catalog()), None, "{end} bytes");
        }
    }

    #[test]
    fn assignment_round_trips_unless_it_has_user_data() {
        let catalog = catalog();
        let bytes = encode_assignment([OWNED].iter(), &catalog.topic_names());
        assert_eq!(&bytes[..], b"\0\0\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x07\xff\xff\xff\xff");
        assert_eq!(assignment(&bytes, &catalog), Some([OWNED].into()));
        assert_eq!(assignment(b"\0\0\0\0\0\0\0\0\0\x01x", &catalog), None);
    }
}
