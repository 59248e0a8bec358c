//! Catalog commands for cluster links.

use duolog_types::link::{Link, Promotion};
use duolog_types::{Acl, Offset, TimestampMs, TopicId};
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
    /// Adds the ACLs that are missing, and records that all of them follow the link's source. From level 6.
    FollowAcls {
        /// The name of the link.
        link: String,
        /// ACLs of its source.
        acls: Vec<Acl>,
    },
    /// Deletes ACLs that follow the link's source, unless they also follow another. From level 6.
    RevokeAcls {
        /// The name of the link.
        link: String,
        /// ACLs that its source lacks.
        acls: Vec<Acl>,
    },
    /// As `FenceAll`, and adds a loss report for the mirrors that it fences. From level 6.
    FenceWithLoss {
        /// As in `FenceAll`.
        topics: Vec<(TopicId, Option<u64>)>,
        /// They have the records that the source had at this time. 0 if that is unknown.
        from: TimestampMs,
        /// The proposer's clock.
        now: TimestampMs,
    },
    /// Puts the final ends of fenced mirrors, by partition, into their loss reports. From level 6.
    MeasureLoss(Vec<(TopicId, Vec<Offset>)>),
}
