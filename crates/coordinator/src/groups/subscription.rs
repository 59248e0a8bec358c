//! The subscribed topics of a consumer group, which determine the offsets that are still needed.
//!
//! The metadata of protocol type `consumer` is Kafka's ConsumerProtocolSubscription. Every version starts with:
//!
//! ```text
//! version i16 │ topics: count i32, then each: length i16, UTF-8 │ … not read
//! ```

use std::collections::BTreeSet;

use super::group::Group;

/// The protocol type of Kafka's consumers.
const CONSUMER: &str = "consumer";

/// Topics of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subscription {
    /// Topic names.
    Topics(BTreeSet<String>),
    /// A subscription cannot be parsed, so it may include any topic.
    Unknown,
}

impl Subscription {
    pub fn includes(&self, topic: &str) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }
}

impl Group {
    pub fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// The union of the members' subscriptions; empty for a group of another protocol type.
    pub fn subscription(&self) -> Subscription {
        if !self.is_of_consumers() || self.members.is_empty() {
            return Subscription::Topics(BTreeSet::new());
        }
        let Some(protocol) = &self.protocol_name else { return Subscription::Unknown };
        let of_members = self.members.values().map(|member| topics(&member.metadata(protocol)));
        let all: Option<Vec<_>> = of_members.collect();
        all.map_or(Subscription::Unknown, |all| Subscription::Topics(all.into_iter().flatten().collect()))
    }
}

/// The topics of a member's subscription; `None` if the bytes are malformed.
fn topics(metadata: &[u8]) -> Option<BTreeSet<String>> {
    let (_version, rest) = metadata.split_at_checked(2)?;
    let (count, mut rest) = rest.split_at_checked(4)?;
    let count = i32::from_be_bytes(count.try_into().ok()?);
    let mut topics = BTreeSet::new();
    for _ in 0..count {
        let (length, after) = rest.split_at_checked(2)?;
        let length = usize::try_from(i16::from_be_bytes(length.try_into().ok()?)).ok()?;
        let (name, after) = after.split_at_checked(length)?;
        topics.insert(String::from_utf8(name.to_vec()).ok()?);
        rest = after;
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
