//! Coalesces the small appends of a *spare* follower: one whose last append was committed before it responded.
//!
//! ```text
//!  entries            1   2   3   4   5   6   7
//!  needed follower    1   2   3   4   5   6   7
//!  spare follower     1               2-5                 6-7
//!                     ├── HOLD_MAX ───┤   ├── HOLD_MAX ───┤
//! ```
//!
//! Entries 1 and 5 leave for all followers at once, so a spare follower that has become faster is needed again.
//! Held entries are also sent when one of them is not committed after [`HEDGE_AFTER`].
//!
//! Invariant: the replicas that made the latest commit are not spare, so a quorum gets each entry at once.
//!
//! Entries of asynchronous modes are never held, which would add exposure. A follower without recent readers is held
//! longest, so its first read can lag by the hold and a heartbeat.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::types::type_config::{RaftLogId, TypeConfig, entry_bytes};

/// The longest time that an entry is held.
const HOLD_MAX: Duration = Duration::from_millis(50);
/// The longest time that an uncommitted entry is held. If a needed replica stalls, one commit takes this much longer.
const HEDGE_AFTER: Duration = Duration::from_millis(10);
/// This many held bytes are sent at once. A larger append would save little.
const HELD_BYTES_MAX: usize = 128 << 10;

type Request = AppendEntriesRequest<TypeConfig>;

/// Decides when the requests of one session are sent.
pub(super) struct Coalescer {
    is_spare: bool,
    /// When a new entry was last sent without a delay.
    undelayed_at: Instant,
    /// The held requests as one, and when to send it.
    held: Option<(Request, Instant)>,
    held_bytes: usize,
    /// The last entry of each held request and its arrival, in log order.
    arrivals: Vec<(RaftLogId, Instant)>,
}

impl Coalescer {
    pub(super) fn new(now: Instant) -> Self {
        Self { is_spare: false, undelayed_at: now, held: None, held_bytes: 0, arrivals: Vec::new() }
    }

    /// Returns what to send now in place of `request`. `may_wait` means that it matters only for its own commit.
    ///
    /// # Panics
    /// If its entries do not follow the held ones.
    pub(super) fn push(&mut self, request: Request, may_wait: bool, now: Instant) -> Option<Request> {
        let has_entries = !request.entries.is_empty();
        self.held_bytes += request.entries.iter().map(entry_bytes).sum::<usize>();
        self.arrivals.extend(request.entries.last().map(|entry| (entry.log_id, now)));
        match &mut self.held {
            Some((held, _)) => {
                let last = held.entries.last().map(|entry| entry.log_id);
                let prev = request.prev_log_id;
                assert!(!has_entries || prev == last, "an append after {prev:?} follows the entry {last:?}");
                held.leader_commit = request.leader_commit;
                held.entries.extend(request.entries);
            }
            None if has_entries => self.held = Some((request, now + HOLD_MAX)),
            None => return Some(request),
        }
        let is_due = has_entries && now >= self.undelayed_at + HOLD_MAX || self.held_bytes >= HELD_BYTES_MAX;
        if self.is_spare && may_wait && !is_due {
            return None;
        }
        if has_entries {
            self.undelayed_at = now;
        }
        self.take()
    }

    /// Notes that the follower has flushed new entries up to `last`, when the leader had committed up to `committed`.
    /// Returns what to send now.
    pub(super) fn flushed(&mut self, last: Option<RaftLogId>, committed: Option<RaftLogId>) -> Option<Request> {
        self.is_spare = last <= committed;
        if self.is_spare { None } else { self.take() }
    }

    /// When to call [`Coalescer::take`], if the leader's commit index stays at `committed`.
    pub(super) fn due(&self, committed: Option<RaftLogId>) -> Option<Instant> {
        let due = self.held.as_ref()?.1;
        let uncommitted = self.arrivals.get(self.arrivals.partition_point(|(last, _)| Some(*last) <= committed));
        Some(uncommitted.map_or(due, |(_, arrival)| due.min(*arrival + HEDGE_AFTER)))
    }

    pub(super) fn take(&mut self) -> Option<Request> {
        self.held_bytes = 0;
        self.arrivals.clear();
        self.held.take().map(|(request, _)| request)
    }
}

#[cfg(test)]
mod tests {
    use duolog_state::EntryKind;
    use duolog_types::FlushPolicy;
    use openraft::EntryPayload;

    use super::*;
    use crate::types::type_config::{Proposal, RaftEntry, RaftVote, raft_log_id};

    fn id(index: u64) -> Option<RaftLogId> {
        Some(raft_log_id(1, index))
    }

    /// A request without entries that commits the entry at `index`.
    fn commit(index: u64) -> Request {
        Request {
            vote: RaftVote::new_committed(1, 0),
            prev_log_id: id(index),
            leader_commit: id(index),
            entries: Vec::new(),
        }
    }

    /// A request with the entry at `index` that commits the previous one.
    fn append(index: u64, bytes: usize) -> Request {
        let proposal = Proposal { kind: EntryKind::Batches, flush: FlushPolicy::Now, body: vec![0; bytes].into() };
        let entry = RaftEntry { log_id: raft_log_id(1, index), payload: EntryPayload::Normal(proposal) };
        Request { entries: vec![entry], ..commit(index - 1) }
    }

    /// The previous index, the entries and the commit index of a request.
    fn indexes(request: Option<Request>) -> (u64, Vec<u64>, u64) {
        let request = request.expect("a request is sent");
        let entries = request.entries.iter().map(|entry| entry.log_id.index).collect();
        (request.prev_log_id.unwrap().index, entries, request.leader_commit.unwrap().index)
    }

    /// A spare follower with entry 2 in flight and entry 3 held.
    fn holding(now: Instant) -> Coalescer {
        let mut coalescer = Coalescer::new(now);
        assert_eq!(indexes(coalescer.push(append(2, 1), true, now)), (1, vec![2], 1));
        assert!(coalescer.flushed(id(1), id(1)).is_none());
        assert!(coalescer.push(append(3, 1), true, now).is_none());
        coalescer
    }

    #[test]
    fn held_entries_ride_on_a_later_one_or_follow_alone() {
        let start = Instant::now();
        let at = |halves: u32| start + HOLD_MAX / 2 * halves;
        let mut coalescer = holding(start);
        assert!(coalescer.push(append(4, 1), true, at(1)).is_none());
        assert_eq!(coalescer.due(id(4)), Some(at(2)));
        assert_eq!(indexes(coalescer.push(append(5, 1), true, at(2))), (2, vec![3, 4, 5], 4));
        assert_eq!(coalescer.due(id(4)), None);
        assert_eq!(indexes(coalescer.push(commit(5), true, at(2))), (5, vec![], 5));
        assert!(coalescer.push(append(6, 1), true, at(3)).is_none());
        assert!(coalescer.push(commit(6), true, at(4)).is_none());
        assert_eq!(coalescer.due(id(6)), Some(at(5)));
        assert_eq!(indexes(coalescer.take()), (5, vec![6], 6));
        assert_eq!(indexes(coalescer.push(append(7, 1), true, at(5))), (6, vec![7], 6), "it gets a new chance");
    }

    #[test]
    fn a_follower_that_responds_before_the_commit_gets_everything_at_once() {
        let now = Instant::now();
        let mut coalescer = holding(now);
        assert_eq!(indexes(coalescer.flushed(id(2), id(1))), (2, vec![3], 2));
        assert_eq!(indexes(coalescer.push(append(4, 1), true, now)), (3, vec![4], 3));
    }

    #[test]
    fn an_urgent_or_large_request_takes_the_held_entries_along() {
        for (request, may_wait, entries) in [
            (append(4, 1), false, vec![3, 4]),
            (commit(3), false, vec![3]),
            (append(4, HELD_BYTES_MAX - 1), true, vec![3, 4]),
        ] {
            let now = Instant::now();
            assert_eq!(indexes(holding(now).push(request, may_wait, now)), (2, entries, 3));
        }
    }

    #[test]
    fn the_oldest_uncommitted_entry_limits_the_hold() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut coalescer = holding(start);
        assert!(coalescer.push(append(4, 1), true, at(7)).is_none());
        assert!(coalescer.push(append(5, 1), true, at(45)).is_none());
        assert_eq!([2, 3, 4, 5].map(|index| coalescer.due(id(index))), [10, 17, 50, 50].map(|ms| Some(at(ms))));
    }
}
