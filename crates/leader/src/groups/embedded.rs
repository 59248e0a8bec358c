//! The subscriptions and assignments of classic members of type `consumer`, with the topic ids of the catalog.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use duolog_record::consumer_group::Partitions;
use duolog_record::consumer_protocol::{self, Subscription};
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

/// Reads a subscription; `None` if the bytes are malformed. Owned partitions of unknown topics are omitted.
pub(super) fn subscription(metadata: &[u8], catalog: &Catalog) -> Option<MemberSubscription> {
    let mut owned = Partitions::new();
    let Subscription { topics, rack } =
        consumer_protocol::decode_subscription(metadata, insert_known(&mut owned, catalog))?;
    Some(MemberSubscription { topics, owned, rack })
}

/// Reads an assignment. Returns `None` if it is malformed, or has user data, which only its assignor understands.
pub(super) fn assignment(bytes: &[u8], catalog: &Catalog) -> Option<Partitions> {
    let mut partitions = Partitions::new();
    let user_data = consumer_protocol::decode_assignment(bytes, insert_known(&mut partitions, catalog))?;
    user_data.is_empty().then_some(partitions)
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
    consumer_protocol::encode_assignment(&topics)
}

fn insert_known(partitions: &mut Partitions, catalog: &Catalog) -> impl FnMut(&str, u32) {
    |name, partition| {
        partitions.extend(catalog.topics.get(name).map(|topic| TopicPartition { topic: topic.id, partition }))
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
