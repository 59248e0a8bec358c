//! The rows of cluster links.

use duolog_types::{LeaderEpoch, Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// The origin of a mirror partition's batches. It is committed before the batches that it describes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MirrorRow {
    /// The source's log start when the copy began, or when it last skipped deleted records.
    pub start: Offset,
    /// The source's latest leader epochs, ascending, each after its first offset. Those from the log end on have no batch yet.
    pub epochs: Vec<(Offset, LeaderEpoch)>,
    /// The offsets that the source deleted before they were copied.
    pub skipped: i64,
    /// Whether the mirror has ever reached the source's end.
    pub has_caught_up: bool,
    /// When the copy began, or a later time whose records the mirror has. It advances in steps, and only in a compacted topic.
    pub complete_at: TimestampMs,
    /// Why nothing more is copied. It is stored, because the source may later hide the cause.
    pub stop: Option<MirrorStop>,
}

/// The stop of a mirror partition. Each text has the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStop {
    /// The mirror is no prefix of its source. Its row never changes again.
    Diverged(String),
    /// The source has deleted records or tombstones that were not copied. It ends when the link may skip them.
    Overtaken(String),
}

impl MirrorStop {
    /// The cause and the remedy.
    #[must_use]
    pub fn reason(&self) -> &str {
        let (Self::Diverged(reason) | Self::Overtaken(reason)) = self;
        reason
    }
}

impl MirrorRow {
    /// The source's leader epoch of the offset before `end`, after the first offset of that epoch.
    #[must_use]
    pub fn last_epoch(&self, end: Offset) -> Option<(Offset, LeaderEpoch)> {
        self.epochs.iter().rfind(|(first, _)| *first < end).copied()
    }
}
