//! What the leaders know about a link. It is only in their memory: a new leader learns it again from the source.

use std::collections::BTreeMap;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState};
use duolog_types::{Offset, TopicPartition, millis};
use tokio::time::Instant;

pub(crate) type GroupProgress = BTreeMap<TopicPartition, Progress>;

/// The progress of a mirror partition.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    /// The source's log start and high watermark at the last contact.
    pub(crate) source: Option<(Offset, Offset)>,
    /// The mirror has all that the source had at this time. At first, it is when this leader began to copy.
    pub(crate) caught_up_at: Instant,
    /// See [`duolog_state::rows::MirrorRow::skipped`].
    pub(crate) skipped: i64,
    pub(crate) problem: Option<Problem>,
}

/// Why the last attempt copied nothing. Both kinds are retried, so they end with their cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    /// It may pass by itself.
    Failing(String),
    /// The source no longer continues the mirror.
    Stopped(String),
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { source: None, caught_up_at: Instant::now(), skipped: 0, problem: None }
    }

    /// The status of the partition whose log ends at `end`.
    pub(crate) fn status(&self, partition: u32, end: Option<Offset>) -> MirrorPartitionStatus {
        let (state, problem) = match self.problem.clone() {
            Some(Problem::Failing(problem)) => (MirrorState::Failing, Some(problem)),
            Some(Problem::Stopped(problem)) => (MirrorState::Stopped, Some(problem)),
            None if self.source.is_none() => (MirrorState::Starting, None),
            None => (MirrorState::Copying, None),
        };
        let lag =
            self.source.zip(end).map(|((start, source_end), end)| source_end.0.saturating_sub(end.max(start).0).max(0));
        MirrorPartitionStatus {
            partition,
            state,
            end: end.map(|end| end.0),
            source_end: self.source.map(|(_, end)| end.0),
            lag,
            lag_ms: Some(millis(self.caught_up_at.elapsed()).unsigned_abs()),
            skipped: self.skipped,
            problem,
        }
    }
}

/// The result of the passes over topics, configs, offsets and ACLs.
#[derive(Debug, Clone, Default)]
pub(crate) struct SyncReport {
    /// The end of the last pass without an error.
    pub(crate) synced_at: Option<Instant>,
    /// Whether the last pass could not list the source.
    pub(crate) is_failing: bool,
    pub(crate) groups: usize,
    pub(crate) problems: Vec<String>,
    /// By promoted topic and partition, the offsets that only the source had at the last contact.
    pub(crate) late_offsets: BTreeMap<String, Vec<i64>>,
}

/// The sum of counts that the source has reported.
pub(crate) fn total(offsets: &[i64]) -> i64 {
    offsets.iter().copied().fold(0, i64::saturating_add)
}
