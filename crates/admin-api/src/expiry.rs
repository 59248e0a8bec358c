//! The pause of expiry, and what is deleted when it ends.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Pauses or resumes all expiry by time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterExpiry {
    /// `false` deletes what is overdue.
    pub paused: bool,
}

/// The state of expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Expiry {
    /// Whether nothing expires by time. A restored cluster starts like this.
    pub paused: bool,
    /// What has passed its time limit, by kind and name.
    pub overdue: Vec<Overdue>,
    /// Why the list may be incomplete.
    pub warnings: Vec<String>,
}

/// What one topic or consumer group would lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Overdue {
    pub kind: OverdueKind,
    /// The consumer group for `offsets`, the key for `object`, and otherwise the topic.
    pub name: String,
    /// Records are counted by their offsets, and an object by its bytes.
    pub count: u64,
}

/// What can be overdue. Half messages are parked.
/// After a recovery, the objects in the bucket that nothing names are listed too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OverdueKind {
    Records,
    Offsets,
    LiteTopics,
    HalfMessages,
    Object,
}
