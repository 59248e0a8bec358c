//! What the leaders know about a link. It is only in their memory: a new leader learns it again from the source.

use std::collections::BTreeMap;

use duolog_admin_api::{MirrorPartitionStatus, MirrorState};
use duolog_state::rows::MirrorStop;
use duolog_types::{Offset, TopicPartition, millis};
use tokio::time::Instant;

pub(crate) type GroupProgress = BTreeMap<TopicPartition, Progress>;

/// The progress of a mirror partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// The source's log start and high watermark at the last contact.
    pub(crate) source: Option<(Offset, Offset)>,
    /// The mirror has all that the source had at this time.
    pub(crate) caught_up_at: Option<Instant>,
    /// When the last successful fetch was sent.
    pub(crate) fetched_at: Option<Instant>,
    /// See [`duolog_state::rows::MirrorRow::skipped`].
    pub(crate) skipped: i64,
    pub(crate) problem: Option<Problem>,
}

/// Why the last attempt copied nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    /// It may pass by itself.
    Failing(String),
    /// A stop whose cause shows at every attempt, until an operator removes it.
    Blocked(String),
    /// A stop that is stored.
    Stopped(MirrorStop),
}

impl Problem {
    pub(crate) fn is_stop(&self) -> bool {
        !matches!(self, Self::Failing(_))
    }

    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Failing(reason) | Self::Blocked(reason) => reason,
            Self::Stopped(stop) => stop.reason(),
        }
    }
}

impl Progress {
    pub(crate) fn is_stopped(&self) -> bool {
        self.problem.as_ref().is_some_and(Problem::is_stop)
    }

    /// The status of the partition whose log spans `start..end`. Its lag is that of the last contact.
    pub(crate) fn status(&self, partition: u32, start: Option<Offset>, end: Option<Offset>) -> MirrorPartitionStatus {
        let state = match self.problem {
            Some(Problem::Failing(_)) => MirrorState::Failing,
            Some(Problem::Blocked(_) | Problem::Stopped(_)) => MirrorState::Stopped,
            None if self.source.is_none() => MirrorState::Starting,
            None => MirrorState::Copying,
        };
        let lag =
            self.source.zip(end).map(|((start, source_end), end)| source_end.0.saturating_sub(end.max(start).0).max(0));
        MirrorPartitionStatus {
            partition,
            state,
            start: start.map(|start| start.0),
            end: end.map(|end| end.0),
            source_end: self.source.map(|(_, end)| end.0),
            lag: lag.filter(|_| !self.is_stopped()),
            lag_ms: self.caught_up_at.map(age_ms),
            contact_age_ms: self.fetched_at.map(age_ms),
            skipped: self.skipped,
            problem: self.problem.as_ref().map(|problem| problem.reason().to_owned()),
        }
    }
}

pub(crate) fn age_ms(at: Instant) -> u64 {
    millis(at.elapsed()).unsigned_abs()
}

/// The result of the passes over topics, configs, offsets and ACLs.
#[derive(Debug, Clone, Default)]
pub(crate) struct SyncReport {
    /// The end of the last pass without an error.
    pub(crate) synced_at: Option<Instant>,
    /// Whether the last pass could not list the source.
    pub(crate) is_failing: bool,
    pub(crate) groups: usize,
    /// Those groups have the commits that the source had at this time.
    pub(crate) commits_at: Option<Instant>,
    /// See [`duolog_admin_api::LinkStatus::awaited_topics`].
    pub(crate) awaited_topics: Vec<String>,
    pub(crate) problems: Vec<String>,
    /// A problem of each topic that has no mirror or differs from it, as of the last listing of the source.
    pub(crate) topic_problems: BTreeMap<String, String>,
    /// By promoted topic, the offsets that only the source has. Without contact, only a count above 0 is kept.
    pub(crate) late_offsets: BTreeMap<String, i64>,
    /// By promoted topic and partition, the source's high watermarks at the last contact.
    pub(crate) source_ends: BTreeMap<String, Vec<i64>>,
}
