//! The hash of message groups. A topic that was created at feature level 1 has SipHash as its default, because another hash would
//! reorder its messages. That default is stored among the inherited configs, where no cluster default has this key.

use super::TopicConfig;
use crate::GroupHash;

impl TopicConfig {
    /// The hash of message groups.
    #[must_use]
    pub fn group_hash(&self) -> GroupHash {
        if self.set_value(GroupHash::CONFIG) == Some(GroupHash::SipHash.name()) {
            GroupHash::SipHash
        } else {
            GroupHash::Murmur2
        }
    }

    /// Whether the topic has the default of level 1.
    #[must_use]
    pub fn has_siphash_default(&self) -> bool {
        self.inherited.contains_key(GroupHash::CONFIG)
    }

    /// The same configs, with or without the default of level 1.
    #[must_use]
    pub fn with_siphash_default(mut self, has_default: bool) -> Self {
        self.inherited.remove(GroupHash::CONFIG);
        self.inherited
            .extend(has_default.then(|| (GroupHash::CONFIG.to_owned(), GroupHash::SipHash.name().to_owned())));
        self
    }
}
