//! The comparison of a mirror with its source. No response contains a key, a value or a header.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One step of the comparison of a partition. It takes a few seconds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyPartition {
    /// A mirror, or a topic that the link has promoted.
    pub topic: String,
    pub partition: u32,
    /// From the previous step; absent for the first one.
    pub cursor: Option<VerifyCursor>,
}

/// The progress of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyCursor {
    /// The first offset that both sides retained at the first step.
    pub start: i64,
    /// The first offset that is not compared yet. A compacted topic may need more steps after it has reached `end`.
    pub offset: i64,
    /// The first offset that was not copied at the first step.
    pub end: i64,
}

/// The result of one step. The result of a partition is the sum of its steps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Verified {
    /// Send it with the next step within a minute; null after the last step.
    pub cursor: Option<VerifyCursor>,
    /// The records that are equal on both sides.
    pub records: u64,
    /// The offsets that were not compared, because they are below the log start of one side.
    pub deleted_offsets: u64,
    pub difference_count: u64,
    /// The first 20 differences.
    pub differences: Vec<RecordDifference>,
    /// Why differences may have been missed.
    pub incomplete: Vec<String>,
}

/// An offset at which a mirror differs from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordDifference {
    pub offset: i64,
    pub kind: DifferenceKind,
}

/// How a mirror differs from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Only the source has the record.
    Missing,
    /// Only the mirror has the record.
    Extra,
    /// The record is the mirror's last one of a key that the source has deleted.
    StaleKey,
    /// The source's committed records end here, before the mirror's.
    SourceEnd,
    Key,
    Value,
    Headers,
    Timestamp,
}

impl std::fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Missing => "only the source has the record",
            Self::Extra => "only the mirror has the record",
            Self::StaleKey => "the mirror keeps a key that the source has deleted",
            Self::SourceEnd => "the source ends before the mirror",
            Self::Key => "the keys differ",
            Self::Value => "the values differ",
            Self::Headers => "the headers differ",
            Self::Timestamp => "the timestamps differ",
        })
    }
}
