//! Catalog commands for cluster links (ADR 0087).

use duolog_types::TopicId;
use duolog_types::link::{Link, Promotion};
use serde::{Deserialize, Serialize};

/// A change of a link or of one of its mirrors. The response to a successful one is `TopicChanged`, also if it is repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkCommand {
    /// Creates or replaces a link, if the stored one has the same [`Link::version`].
    Put(Box<Link>),
    /// Deletes the link with this name and its promotions, unless it has a mirror.
    Delete(String),
    /// Begins the promotion of all these mirrors, or of none. Each that is not fenced yet must have the version, if one is given.
    FenceAll(Vec<(TopicId, Option<u64>)>),
    /// Makes a fenced mirror an ordinary topic.
    Promote(TopicId, Promotion),
    /// Sets [`Promotion::has_diverged`], if the promotion exists.
    MarkDiverged {
        /// The name of the link.
        link: String,
        /// The name of the promoted topic.
        topic: String,
    },
}
