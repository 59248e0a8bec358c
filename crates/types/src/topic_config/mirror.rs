//! The mark of a mirror topic.
//!
//! It is stored among the explicit configs, so it reaches the hosting broker groups with them. It is no config key, so clients can
//! neither see nor set it.
//!
//! ```text
//! copying|fenced ":" the source's topic id as 32 hex digits, or nothing ":" the link's name
//! ```

use super::TopicConfig;
use crate::TopicId;
use crate::link::Mirror;

impl TopicConfig {
    pub(super) const MIRROR: &str = "duolog.mirror";

    /// `None` if the topic is no mirror.
    #[must_use]
    pub fn mirror(&self) -> Option<Mirror> {
        let (state, rest) = self.explicit.get(Self::MIRROR)?.split_once(':')?;
        let (id, link) = rest.split_once(':')?;
        let source_id = u128::from_str_radix(id, 16).ok().map(|id| TopicId(id.to_be_bytes()));
        Some(Mirror { link: link.to_owned(), source_id, is_fenced: state == "fenced" })
    }

    /// The same configs, for a mirror or for an ordinary topic.
    #[must_use]
    pub fn with_mirror(mut self, mirror: Option<Mirror>) -> Self {
        self.explicit.remove(Self::MIRROR);
        if let Some(Mirror { link, source_id, is_fenced }) = mirror {
            let state = if is_fenced { "fenced" } else { "copying" };
            let id = source_id.map(|id| format!("{:032x}", u128::from_be_bytes(id.0))).unwrap_or_default();
            self.explicit.insert(Self::MIRROR.to_owned(), format!("{state}:{id}:{link}"));
        }
        self
    }
}
