//! The four watermarks of a broker group on its leader.
//!
//! ```text
//!   appended, flushed           written to the leader's page cache, and on its disk
//!   received ≥ committed        written to the page caches of a quorum, and on their disks
//! ```
//!
//! A quorum need not include the leader, so `received` and `committed` may be ahead of `appended`.
//!
//! Invariants:
//! - Watermarks are monotonic within a term.
//! - `received` counts only marks of the leader's term (Raft §5.4.2).
//! - Quorums use the effective membership, including joint configurations and excluding learners.

use std::collections::{BTreeMap, BTreeSet};

/// The leader's log progress. Each watermark is the *next* log index: all entries below it have reached that stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Watermarks {
    /// The leader's term; 0 when this node does not lead.
    pub term: u64,
    /// Written to the leader's log.
    pub appended_next: u64,
    /// Flushed by the leader.
    pub flushed_next: u64,
    /// Written to the log of a quorum.
    pub received_next: u64,
    /// Flushed by a quorum: Raft's commit index.
    pub committed_next: u64,
}

impl Watermarks {
    /// Merges a new observation. Only the commit index is monotonic by itself: a membership change lowers `received`, and a
    /// deposed leader's log may be truncated before it learns of the new term.
    ///
    /// # Panics
    /// If an invariant is violated. Suppose that the commit index falls from 10 to 8 within a term. The producers of entries 8 and 9
    /// have their acknowledgements, and consumers have read the records. Raft now holds that a new leader may overwrite them.
    /// Taking the maximum would hide that until the records are gone. The panic stops this node while its log still has them.
    pub(crate) fn advance(self, new: Self) -> Self {
        assert!(new.term >= self.term, "the term decreased: {self:?} to {new:?}");
        assert!(new.received_next >= new.committed_next, "an entry is committed but not received: {new:?}");
        if new.term > self.term {
            return new;
        }
        assert!(new.committed_next >= self.committed_next, "the commit index decreased: {self:?} to {new:?}");
        Self {
            appended_next: self.appended_next.max(new.appended_next),
            flushed_next: self.flushed_next.max(new.flushed_next),
            received_next: self.received_next.max(new.received_next),
            ..new
        }
    }

    /// If only the leader's own log has moved since `old`, and only over uncommitted entries: the first of them.
    pub(crate) fn only_local_progress_since(self, old: Self) -> Option<u64> {
        let first = old.appended_next.min(old.flushed_next);
        let is_local = old == Self { appended_next: old.appended_next, flushed_next: old.flushed_next, ..self };
        (is_local && first >= self.committed_next).then_some(first)
    }
}

/// A position in a log: term and index of its last entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Mark {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

/// The highest value that a majority of every configuration has reached; `T::default()` if there is none.
///
/// There is more than one configuration during a membership change. Learners do not count.
pub(crate) fn quorum_of<T: Ord + Copy + Default>(configurations: &[BTreeSet<u64>], reached: impl Fn(u64) -> T) -> T {
    let of_voters = |voters: &BTreeSet<u64>| {
        let values = || voters.iter().map(|id| reached(*id));
        let has_majority = |value: &T| values().filter(|other| other >= value).count() > voters.len() / 2;
        values().filter(has_majority).max().unwrap_or_default()
    };
    configurations.iter().map(of_voters).min().unwrap_or_default()
}

/// The next index that a quorum of every configuration has received in `term`; 0 when there is none.
///
/// `marks` holds the last mark of each member, the leader's own included.
#[must_use]
pub fn quorum_received_next(configurations: &[BTreeSet<u64>], marks: &BTreeMap<u64, Mark>, term: u64) -> u64 {
    quorum_of(configurations, |id| marks.get(&id).filter(|mark| mark.term == term).map_or(0, |mark| mark.index + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts for every index whether a majority of each configuration has it.
    fn naive(configurations: &[BTreeSet<u64>], marks: &BTreeMap<u64, Mark>, term: u64) -> u64 {
        let has = |id: &u64, index: u64| marks.get(id).is_some_and(|m| m.term == term && m.index >= index);
        (0..12u64)
            .take_while(|index| {
                !configurations.is_empty()
                    && configurations
                        .iter()
                        .all(|voters| voters.iter().filter(|id| has(id, *index)).count() * 2 > voters.len())
            })
            .count() as u64
    }

    #[test]
    fn quorum_matches_naive_model() {
        let configurations: Vec<Vec<BTreeSet<u64>>> = vec![
            vec![BTreeSet::from([0])],
            vec![BTreeSet::from([0, 1])],
            vec![BTreeSet::from([0, 1, 2])],
            vec![BTreeSet::from([0, 1, 2]), BTreeSet::from([1, 2, 3])],
            vec![BTreeSet::from([0, 1, 2, 3])],
        ];
        let mut random = 88_172_645_463_325_252_u64;
        let mut draw = |below: u64| {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random % below
        };
        for _ in 0..20_000 {
            let configuration = &configurations[draw(configurations.len() as u64) as usize];
            let mut marks = BTreeMap::new();
            for id in 0..5 {
                if draw(4) > 0 {
                    marks.insert(id, Mark { term: 6 + draw(2), index: draw(10) });
                }
            }
            assert_eq!(
                quorum_received_next(configuration, &marks, 7),
                naive(configuration, &marks, 7),
                "{configuration:?} {marks:?}"
            );
        }
    }

    #[test]
    fn a_mark_of_another_term_does_not_count() {
        let voters = [BTreeSet::from([0, 1, 2])];
        let marks = BTreeMap::from([
            (0, Mark { term: 7, index: 9 }),
            (1, Mark { term: 6, index: 9 }),
            (2, Mark { term: 6, index: 9 }),
        ]);
        assert_eq!(quorum_received_next(&voters, &marks, 7), 0);
    }

    #[test]
    #[should_panic(expected = "the commit index decreased")]
    fn lower_commit_index_stops_the_node() {
        let old = Watermarks { term: 7, appended_next: 12, flushed_next: 12, received_next: 12, committed_next: 10 };
        assert_eq!(old.advance(Watermarks { appended_next: 0, flushed_next: 0, received_next: 10, ..old }), old);
        old.advance(Watermarks { committed_next: 8, ..old });
    }

    #[test]
    fn progress_is_only_local_before_the_commit() {
        let marks = |[flushed_next, received_next, committed_next]: [u64; 3]| Watermarks {
            term: 7,
            appended_next: flushed_next,
            flushed_next,
            received_next,
            committed_next,
        };
        for (old, new, expected) in [
            ([5, 5, 5], [6, 5, 5], Some(5)),
            ([5, 5, 5], [6, 6, 5], None),
            ([6, 6, 5], [7, 6, 6], None),
            ([5, 6, 6], [6, 6, 6], None),
        ] {
            assert_eq!(marks(new).only_local_progress_since(marks(old)), expected, "{old:?} to {new:?}");
        }
    }

    #[test]
    fn a_learner_never_counts() {
        let voters = [BTreeSet::from([0, 1, 2])];
        let marks = BTreeMap::from([(0, Mark { term: 7, index: 4 }), (9, Mark { term: 7, index: 4 })]);
        assert_eq!(quorum_received_next(&voters, &marks, 7), 0);
    }
}
