//! The subscribed topics of a classic group.

use std::collections::BTreeSet;

use duolog_record::consumer_protocol::decode_topics;

use super::group::ClassicGroup;
use crate::groups::embedded::CONSUMER;
use crate::groups::subscription::Subscription;

impl ClassicGroup {
    pub fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// The union of the members' subscriptions; empty for a group of another protocol type.
    pub fn subscription(&self) -> Subscription {
        if !self.is_of_consumers() || self.members.is_empty() {
            return Subscription::Topics(BTreeSet::new());
        }
        let Some(protocol) = &self.protocol_name else { return Subscription::Unknown };
        let of_members = self.members.values().map(|member| decode_topics(&member.metadata(protocol)));
        let all: Option<Vec<_>> = of_members.collect();
        all.map_or(Subscription::Unknown, |all| Subscription::Topics(all.into_iter().flatten().collect()))
    }
}
