//! The subscription of a whole group.

use std::collections::BTreeSet;

/// The subscribed topics of a group, which determine the offsets that are still needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subscription {
    /// Topic names.
    Topics(BTreeSet<String>),
    /// The subscription may include any topic.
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
