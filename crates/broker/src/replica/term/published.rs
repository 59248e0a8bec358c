//! The committed offsets of pop groups: tells the broker's own commits from external ones.

use duolog_record::group::CommittedOffset;
use duolog_types::{Offset, TimestampMs};

/// The metadata of offsets that the broker commits for pop consumers.
pub(crate) const MARK: &str = "duolog.pop";
/// A commit up to this much older than the group's last activity may still be new. The coordinator has a different
/// clock, and a deposed leader may have continued without seeing the commit.
const GRACE_MS: i64 = 10_000;

/// Whether an offset was committed externally since the group's last activity. A later publication would have replaced
/// it.
pub(crate) fn is_foreign(committed: &CommittedOffset, seen: TimestampMs) -> bool {
    committed.metadata != MARK && committed.commit_timestamp.0 > seen.0.saturating_sub(GRACE_MS)
}

/// A committed offset that is marked as the broker's own: no queue seeks to it.
pub(crate) fn own_commit(offset: Offset, commit_timestamp: TimestampMs) -> CommittedOffset {
    CommittedOffset::new(offset, MARK.to_owned(), commit_timestamp)
}

/// The offset sync state of a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PublishedOffset {
    /// The last published progress, if any.
    pub(crate) offset: Option<Offset>,
    /// The group's last activity before the queue was loaded. The load time would be wrong: the load may have
    /// missed an earlier commit.
    pub(crate) since: TimestampMs,
    /// The last external commit that the queue followed.
    followed: Option<(Offset, TimestampMs)>,
    /// The time of the last refresh.
    pub(crate) alive: TimestampMs,
}

impl PublishedOffset {
    /// The state of a newly loaded queue; `followed` is the commit that it starts at, if any.
    pub(crate) fn nothing(since: TimestampMs, followed: Option<&CommittedOffset>, now: TimestampMs) -> Self {
        Self { offset: None, since, followed: followed.map(offset_and_time), alive: now }
    }

    pub(crate) fn is_new_commit(&self, committed: &CommittedOffset) -> bool {
        is_foreign(committed, self.since) && self.followed != Some(offset_and_time(committed))
    }
}

fn offset_and_time(committed: &CommittedOffset) -> (Offset, TimestampMs) {
    (committed.offset, committed.commit_timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(offset: i64, at: i64, metadata: &str) -> CommittedOffset {
        CommittedOffset {
            is_epoch_stale: false,
            expire_timestamp: None,
            offset: Offset(offset),
            leader_epoch: None,
            metadata: metadata.to_owned(),
            commit_timestamp: TimestampMs(at),
        }
    }

    #[test]
    fn external_commit_is_reported_once() {
        let last_here = 1_000_000;
        let published = PublishedOffset::nothing(TimestampMs(last_here), None, TimestampMs(last_here));
        for (at, metadata, is_new_commit) in [
            // This node sees the commit long after loading the queue.
            (last_here + 1, "", true),
            (last_here + 3_600_000, "a tool's", true),
            // Clock skew, or a commit that the previous leader missed.
            (last_here - GRACE_MS + 1, "", true),
            (last_here - GRACE_MS, "", false),
            (last_here + 1, MARK, false),
        ] {
            assert_eq!(published.is_new_commit(&committed(7, at, metadata)), is_new_commit, "{at} {metadata:?}");
        }
        let sought = committed(7, last_here + 1, "");
        let published = PublishedOffset::nothing(published.since, Some(&sought), published.alive);
        assert!(!published.is_new_commit(&sought), "it was followed");
        assert!(published.is_new_commit(&committed(7, last_here + 2, "")), "the same offset once more");
    }
}
