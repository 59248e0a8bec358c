//! The leader's view of its term's unapplied entries: positions, visibility and waiting producers.
//!
//! ```text
//!  offsets of a partition:   log start ──── applied ────▶│◀──── tail: appended, not applied ────▶│ log end
//!                            consume queue (RocksDB)      │ batch │ batch │ batch │ …
//!                                                  high watermark ▲ end of the prefix that has reached its own point
//! ```
//!
//! Invariants: the high watermark never decreases. A batch is visible only when it and all earlier batches of its
//! partition have reached their visibility points. A waiter is released exactly once: at its ack point, or when the
//! term ends. This module does no I/O.

use std::collections::{HashMap, HashSet, VecDeque};

use duolog_raft::types::watermarks::Watermarks;
use duolog_types::{
    AckPoint, Durability, LogIndex, Offset, Term, TimestampMs, TopicId, TopicPartition, VisibilityPoint,
};

use crate::replica::open_transactions::OpenTransactions;

/// A flag per ack point.
pub(super) type AckPoints = [bool; 4];

/// The position of an ack point in [`AckPoints`].
pub(super) fn position(point: AckPoint) -> usize {
    match point {
        AckPoint::Appended => 0,
        AckPoint::Flushed => 1,
        AckPoint::Received => 2,
        AckPoint::Committed => 3,
    }
}

/// Batches per partition whose entry is remembered. A consumer that lags further is treated as a cold reader.
const RECENT_MAX: usize = 256;
/// Applied batches per partition that are kept. Apply follows the commit at once, so it outruns a consumer at the log end.
const APPLIED_MAX: usize = 8;

/// A batch of the tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TailBatch {
    pub(crate) base_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) index: LogIndex,
    /// Set if its bytes are stored in an earlier entry.
    pub(crate) reference: Option<TailReference>,
    /// Byte range within the body of the entry that holds its bytes.
    pub(crate) start: u32,
    pub(crate) end: u32,
    pub(crate) durability: Durability,
    /// The arrival time of its entry.
    pub(crate) arrival: TimestampMs,
    /// When it was appended, in milliseconds of a local clock; for exposure.
    pub(crate) appended_ms: u64,
}

/// A deferred batch that became visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TailReference {
    /// The entry that holds its bytes.
    pub(crate) index: LogIndex,
    /// When it became visible.
    pub(crate) at: TimestampMs,
}

/// The exposure of a batch that is in flight to a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExposedBatch {
    pub(crate) index: LogIndex,
    pub(crate) records: u32,
    pub(crate) bytes: u32,
    pub(crate) durability: Durability,
    /// As in [`TailBatch`].
    pub(crate) appended_ms: u64,
}

impl TailBatch {
    /// The entry that holds its bytes.
    pub(crate) fn stored_in(&self) -> LogIndex {
        self.reference.map_or(self.index, |reference| reference.index)
    }

    fn exposed(&self) -> ExposedBatch {
        let records = u32::try_from(self.end_offset.0 - self.base_offset.0).unwrap_or(0);
        let index = self.index;
        let durability = self.durability;
        let appended_ms = self.appended_ms;
        ExposedBatch { index, records, bytes: self.end - self.start, durability, appended_ms }
    }

    fn is_visible(&self, marks: &Watermarks) -> bool {
        self.index.0
            < match self.durability.visibility_point() {
                VisibilityPoint::Received => marks.received_next,
                VisibilityPoint::Committed => marks.committed_next,
            }
    }
}

/// A partition in its leader's memory.
#[derive(Debug, Default)]
struct PartitionTail {
    log_end: Offset,
    high_watermark: Offset,
    /// The newest batches that are applied and visible, in order. They equal their rows, and end where `batches` starts.
    applied: VecDeque<TailBatch>,
    /// Batches that are not applied, in order.
    batches: VecDeque<TailBatch>,
    /// The newest batches, applied or not, in order: the base offset and the entry that holds the bytes.
    recent: VecDeque<(Offset, LogIndex)>,
}

impl PartitionTail {
    /// A partition to which this term has not written yet.
    fn applied(end: Offset) -> Self {
        Self { log_end: end, high_watermark: end, ..Self::default() }
    }

    /// Advances the high watermark over the longest visible prefix. Returns whether it moved.
    fn advance(&mut self, marks: &Watermarks) -> bool {
        let before = self.high_watermark;
        let from = self.batches.partition_point(|batch| batch.end_offset <= before);
        for batch in self.batches.range(from..) {
            if !batch.is_visible(marks) {
                break;
            }
            self.high_watermark = batch.end_offset;
        }
        assert!(
            (before..=self.log_end).contains(&self.high_watermark),
            "the high watermark moved from {before} to {}, and the log ends at {}",
            self.high_watermark,
            self.log_end
        );
        self.high_watermark > before
    }
}

/// Records and bytes that were acknowledged and would be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Exposure {
    /// Records.
    pub records: u64,
    /// Bytes of their record batches.
    pub bytes: u64,
    /// Age of the oldest, in milliseconds.
    pub age_ms: u64,
}

impl Exposure {
    fn add(&mut self, batch: ExposedBatch, now_ms: u64) {
        self.records += u64::from(batch.records);
        self.bytes += u64::from(batch.bytes);
        self.age_ms = self.age_ms.max(now_ms.saturating_sub(batch.appended_ms));
    }
}

impl Exposure {
    /// Adds another partition's.
    pub(crate) fn merge(&mut self, other: Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.age_ms = self.age_ms.max(other.age_ms);
    }
}

/// The exposure of a partition to the loss of the leader and to a power loss on all machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PartitionExposure {
    pub(crate) leader_loss: Exposure,
    pub(crate) power_loss: Exposure,
}

/// The entries of a leader's term.
#[derive(Debug)]
pub(crate) struct LeaderLog<W> {
    term: Term,
    marks: Watermarks,
    /// By ack point, the first index that was never acknowledged. Unlike `marks`, it does not fall when the lease expires.
    acknowledged_next: [u64; 4],
    partitions: HashMap<TopicPartition, PartitionTail>,
    pub(crate) transactions: OpenTransactions,
    /// Uncommitted deferred messages, in order. They have no offsets yet, but can be acknowledged and lost.
    deferred: HashMap<TopicPartition, VecDeque<ExposedBatch>>,
    /// Topics deleted in this term's log. Topic ids are never reused.
    deleted: HashSet<TopicId>,
    /// The partitions that a split moves in this term. They are no longer served.
    pub(super) fenced: HashSet<TopicPartition>,
    /// Partitions of each entry, in log order, until the entry is committed.
    uncommitted: VecDeque<(LogIndex, Vec<TopicPartition>)>,
    /// Partitions of each entry, in log order, until the entry is received by a quorum.
    unreceived: VecDeque<(LogIndex, Vec<TopicPartition>)>,
    /// By ack point, in log order.
    waiting: [VecDeque<(LogIndex, W)>; 4],
}

/// The first index that has not reached an ack point.
fn next_of(point: AckPoint, marks: &Watermarks) -> u64 {
    match point {
        AckPoint::Appended => marks.appended_next,
        AckPoint::Flushed => marks.flushed_next,
        // Followers may write first. The leader must be able to testify to every early acknowledgement.
        AckPoint::Received => marks.received_next.min(marks.appended_next).max(marks.committed_next),
        AckPoint::Committed => marks.committed_next,
    }
}

/// The result of advancing the watermarks.
#[derive(Debug)]
pub(crate) struct Released<W> {
    pub(crate) waiters: Vec<W>,
    /// The ack points for which several of them waited.
    pub(crate) shared_points: AckPoints,
    /// Partitions whose high watermark moved; may contain duplicates.
    pub(crate) visible: Vec<TopicPartition>,
}

impl<W> LeaderLog<W> {
    /// A term in which nothing was appended yet; everything before is applied.
    pub(crate) fn new(term: Term) -> Self {
        Self {
            term,
            marks: Watermarks { term: term.0, ..Watermarks::default() },
            acknowledged_next: [0; 4],
            partitions: HashMap::new(),
            transactions: OpenTransactions::default(),
            deferred: HashMap::new(),
            deleted: HashSet::new(),
            fenced: HashSet::new(),
            uncommitted: VecDeque::new(),
            unreceived: VecDeque::new(),
            waiting: std::array::from_fn(|_| VecDeque::new()),
        }
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Records the validated batches of an appended entry, in order.
    pub(crate) fn appended(&mut self, index: LogIndex, batches: impl IntoIterator<Item = (TopicPartition, TailBatch)>) {
        let mut partitions = Vec::new();
        for (partition, batch) in batches {
            // A partition's first batch of this term begins at the applied log end.
            let tail = self.partitions.entry(partition).or_insert_with(|| PartitionTail::applied(batch.base_offset));
            assert_eq!(tail.log_end, batch.base_offset, "validation accepted an offset gap in {partition}");
            tail.log_end = batch.end_offset;
            tail.batches.push_back(batch);
            if tail.recent.len() == RECENT_MAX {
                tail.recent.pop_front();
            }
            tail.recent.push_back((batch.base_offset, batch.stored_in()));
            partitions.push(partition);
        }
        partitions.dedup();
        self.unreceived.push_back((index, partitions.clone()));
        self.uncommitted.push_back((index, partitions));
    }

    /// Records the deferred batches of an appended entry, in order.
    pub(crate) fn deferred(
        &mut self,
        index: LogIndex,
        batches: impl IntoIterator<Item = (TopicPartition, ExposedBatch)>,
    ) {
        let mut partitions = Vec::new();
        for (partition, batch) in batches {
            self.deferred.entry(partition).or_default().push_back(batch);
            partitions.push(partition);
        }
        if !partitions.is_empty() {
            self.uncommitted.push_back((index, partitions));
        }
    }

    /// Registers a waiter for an entry's ack point. Returns it if the entry has reached that point.
    pub(crate) fn wait(&mut self, index: LogIndex, point: AckPoint, waiter: W) -> Option<W> {
        if index.0 < next_of(point, &self.marks) {
            return Some(waiter);
        }
        let queue = &mut self.waiting[position(point)];
        let at = queue.partition_point(|(queued, _)| *queued <= index);
        queue.insert(at, (index, waiter));
        None
    }

    /// The ack points that have waiters.
    pub(super) fn awaited(&self) -> AckPoints {
        self.waiting.each_ref().map(|queue| !queue.is_empty())
    }

    /// The watermarks moved.
    pub(crate) fn advance(&mut self, marks: Watermarks) -> Released<W> {
        let mut released = Released { waiters: Vec::new(), shared_points: AckPoints::default(), visible: Vec::new() };
        if marks.term != self.term.0 {
            return released;
        }
        self.marks = marks;
        for (queue, next) in
            [(&mut self.unreceived, marks.received_next), (&mut self.uncommitted, marks.committed_next)]
        {
            while queue.front().is_some_and(|(index, _)| index.0 < next) {
                let (_, partitions) = queue.pop_front().expect("checked above");
                for partition in partitions {
                    if let Some(deferred) = self.deferred.get_mut(&partition) {
                        while deferred.front().is_some_and(|batch| batch.index.0 < marks.committed_next) {
                            deferred.pop_front();
                        }
                        if deferred.is_empty() {
                            self.deferred.remove(&partition);
                        }
                    }
                    let tail = self.partitions.get_mut(&partition);
                    if tail.is_some_and(|tail| tail.advance(&marks)) {
                        released.visible.push(partition);
                    }
                }
            }
        }
        for point in [AckPoint::Appended, AckPoint::Flushed, AckPoint::Received, AckPoint::Committed] {
            let acknowledged_next = &mut self.acknowledged_next[position(point)];
            *acknowledged_next = next_of(point, &marks).max(*acknowledged_next);
            let queue = &mut self.waiting[position(point)];
            let count = queue.partition_point(|(index, _)| index.0 < next_of(point, &marks));
            released.waiters.extend(queue.drain(..count).map(|(_, waiter)| waiter));
            released.shared_points[position(point)] = count > 1;
        }
        released
    }

    /// Evicts batches that are applied (up to `index`) and visible.
    pub(crate) fn applied(&mut self, index: LogIndex, touched: impl IntoIterator<Item = TopicPartition>) {
        for partition in touched {
            if let Some(tail) = self.partitions.get_mut(&partition) {
                let end = tail.high_watermark;
                while let Some(batch) = tail.batches.pop_front_if(|b| b.index <= index && b.end_offset <= end) {
                    if tail.applied.len() == APPLIED_MAX {
                        tail.applied.pop_front();
                    }
                    tail.applied.push_back(batch);
                }
            }
        }
    }

    /// Drops the applied batches of a partition whose rows were deleted or rewritten.
    pub(crate) fn invalidate_applied(&mut self, partition: TopicPartition) {
        if let Some(tail) = self.partitions.get_mut(&partition) {
            tail.applied.clear();
        }
    }

    /// Records an appended topic deletion. Later batches of the topic are skipped.
    pub(crate) fn delete_topic(&mut self, topic: TopicId) {
        self.deleted.insert(topic);
    }

    /// Whether a topic's deletion was appended in this term.
    pub(crate) fn is_deleted(&self, topic: TopicId) -> bool {
        self.deleted.contains(&topic)
    }

    /// Removes a deleted partition.
    pub(crate) fn remove_partition(&mut self, partition: TopicPartition) {
        self.partitions.remove(&partition);
        self.transactions.remove(partition);
        self.deferred.remove(&partition);
    }

    /// Notes the applied end of a partition that `ends` did not know.
    pub(crate) fn learn(&mut self, partition: TopicPartition, applied_end: Offset) {
        self.partitions.entry(partition).or_insert_with(|| PartitionTail::applied(applied_end));
    }

    /// High watermark and log end of a partition that was written or queried in this term. `None` means that both equal
    /// the applied log end.
    pub(crate) fn ends(&self, partition: TopicPartition) -> Option<(Offset, Offset)> {
        self.partitions.get(&partition).map(|tail| (tail.high_watermark, tail.log_end))
    }

    /// The visible batches that are not applied.
    pub(crate) fn visible_tail(&self, partition: TopicPartition) -> Vec<TailBatch> {
        let Some(tail) = self.partitions.get(&partition) else { return Vec::new() };
        tail.batches.iter().take_while(|batch| batch.end_offset <= tail.high_watermark).copied().collect()
    }

    /// Up to `limit` visible batches, applied or not, starting with the one that holds `offset`. Empty if that one is not kept.
    pub(crate) fn visible_from(&self, partition: TopicPartition, offset: Offset, limit: usize) -> Vec<TailBatch> {
        let Some(tail) = self.partitions.get(&partition) else { return Vec::new() };
        let from = tail.batches.partition_point(|batch| batch.end_offset <= offset);
        let batches = tail.applied.iter().filter(|batch| batch.end_offset > offset).chain(tail.batches.range(from..));
        if batches.clone().next().is_none_or(|first| first.base_offset > offset) {
            return Vec::new();
        }
        batches.take_while(|batch| batch.end_offset <= tail.high_watermark).take(limit).copied().collect()
    }

    /// The oldest entry that a read from `offset` to the log end needs. `None` if `offset` precedes the recent batches.
    pub(crate) fn oldest_entry_from(&self, partition: TopicPartition, offset: Offset) -> Option<LogIndex> {
        let recent = &self.partitions.get(&partition)?.recent;
        let from = recent.partition_point(|(base_offset, _)| *base_offset <= offset).checked_sub(1)?;
        recent.range(from..).map(|(_, index)| *index).min()
    }

    /// The partition's acknowledged data that could still be lost.
    pub(crate) fn exposure(&self, partition: TopicPartition, now_ms: u64) -> PartitionExposure {
        let mut exposure = PartitionExposure::default();
        let tail = self.partitions.get(&partition).into_iter().flat_map(|tail| &tail.batches).map(TailBatch::exposed);
        let deferred = self.deferred.get(&partition).into_iter().flatten().copied();
        for batch in tail.chain(deferred) {
            let acknowledged = batch.index.0 < self.acknowledged_next[position(batch.durability.ack_point())];
            if acknowledged && batch.index.0 >= self.marks.received_next {
                exposure.leader_loss.add(batch, now_ms);
            }
            if acknowledged && batch.index.0 >= self.marks.committed_next {
                exposure.power_loss.add(batch, now_ms);
            }
        }
        exposure
    }

    /// Removes all waiters. Their entries stay.
    pub(crate) fn take_waiters(&mut self) -> Vec<W> {
        std::mem::take(&mut self.waiting).into_iter().flatten().map(|(_, waiter)| waiter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    fn batch(index: u64, base: i64, mode: Durability) -> (TopicPartition, TailBatch) {
        let batch = TailBatch {
            base_offset: Offset(base),
            end_offset: Offset(base + 1),
            arrival: TimestampMs(1),
            index: LogIndex(index),
            reference: None,
            start: 0,
            end: 10,
            durability: mode,
            appended_ms: 0,
        };
        (P, batch)
    }

    fn marks(appended: u64, flushed: u64, received: u64, committed: u64) -> Watermarks {
        Watermarks {
            term: 1,
            appended_next: appended,
            flushed_next: flushed,
            received_next: received,
            committed_next: committed,
        }
    }

    fn log(modes: &[Durability]) -> LeaderLog<u64> {
        let mut log = LeaderLog::new(Term(1));
        for (i, mode) in modes.iter().enumerate() {
            log.appended(LogIndex(i as u64), [batch(i as u64, i as i64, *mode)]);
            log.wait(LogIndex(i as u64), mode.ack_point(), i as u64);
        }
        log
    }

    #[test]
    fn each_mode_is_acknowledged_at_its_ack_point() {
        let [ss, sa, as_, aa] = Durability::ALL;
        for (mode, enough, not_enough) in [
            (ss, marks(1, 1, 1, 1), marks(1, 1, 1, 0)),
            (sa, marks(1, 0, 1, 0), marks(1, 1, 0, 0)),
            (sa, marks(0, 0, 1, 1), marks(0, 0, 1, 0)),
            (as_, marks(1, 1, 0, 0), marks(1, 0, 1, 0)),
            (aa, marks(1, 0, 0, 0), marks(0, 0, 0, 0)),
        ] {
            assert!(log(&[mode]).advance(not_enough).waiters.is_empty(), "{mode}");
            assert_eq!(log(&[mode]).advance(enough).waiters, [0], "{mode}");
        }
    }

    #[test]
    fn waiter_for_a_reached_point_does_not_wait() {
        let mut log = log(&[Durability::SYNC_SYNC]);
        log.advance(marks(1, 0, 0, 0));
        let waits = [AckPoint::Appended, AckPoint::Flushed].map(|point| log.wait(LogIndex(0), point, 7));
        assert_eq!(waits, [Some(7), None]);
    }

    #[test]
    fn reads_stop_at_first_batch_before_its_visibility_point() {
        let [ss, sa, _, aa] = Durability::ALL;
        let mut log = log(&[sa, ss, aa]);
        assert_eq!(log.advance(marks(3, 0, 3, 0)).visible, [P]);
        assert_eq!(log.ends(P), Some((Offset(1), Offset(3))), "the sync/sync batch in the middle holds the rest back");
        assert_eq!(log.advance(marks(3, 0, 3, 2)).visible, [P]);
        assert_eq!(log.ends(P), Some((Offset(3), Offset(3))));
    }

    #[test]
    fn leader_only_data_is_not_visible() {
        let mut log = log(&[Durability::ALL[3]]);
        let released = log.advance(marks(1, 1, 0, 0));
        assert_eq!(released.waiters, [0]);
        assert!(released.visible.is_empty());
        assert!(log.visible_from(P, Offset(0), 9).is_empty());
        assert_eq!(log.exposure(P, 7).leader_loss, Exposure { records: 1, bytes: 10, age_ms: 7 });
    }

    #[test]
    fn acknowledged_records_stay_exposed_after_the_lease_expires() {
        for mode in [Durability::ALL[2], Durability::ALL[3]] {
            let mut log = log(&[mode; 3]);
            log.advance(marks(2, 2, 0, 0));
            // Without a lease, no mark exceeds what a quorum has received.
            log.advance(marks(0, 0, 0, 0));
            let exposure = log.exposure(P, 7);
            assert_eq!((exposure.leader_loss.records, exposure.power_loss.records), (2, 2), "{mode}");
            assert_eq!(log.wait(LogIndex(0), mode.ack_point(), 7), None, "a retry waits for the lease");
        }
    }

    #[test]
    fn deferred_message_may_be_lost_until_committed() {
        let mut log = log(&[]);
        let durability = Durability::ALL[3];
        let deferred =
            |index| (P, ExposedBatch { index: LogIndex(index), records: 1, bytes: 10, durability, appended_ms: 0 });
        log.deferred(LogIndex(0), [deferred(0)]);
        log.deferred(LogIndex(1), [deferred(1)]);
        let exposed = |records| Exposure { records, bytes: 10 * records, age_ms: 7 * records.min(1) };
        for (marks, leader_loss, power_loss) in [
            (marks(0, 0, 0, 0), 0, 0),
            (marks(1, 0, 0, 0), 1, 1),
            (marks(2, 2, 1, 0), 1, 2),
            (marks(2, 2, 2, 1), 0, 1),
            (marks(2, 2, 2, 2), 0, 0),
        ] {
            log.advance(marks);
            let expected = PartitionExposure { leader_loss: exposed(leader_loss), power_loss: exposed(power_loss) };
            assert_eq!(log.exposure(P, 7), expected, "{marks:?}");
        }
        assert!(log.deferred.is_empty());
    }

    #[test]
    fn tail_retains_applied_but_invisible_batches() {
        let mut log = log(&[Durability::ALL[0]]);
        log.applied(LogIndex(0), [P]);
        log.advance(marks(1, 1, 1, 1));
        assert_eq!(log.visible_tail(P).len(), 1);
        log.applied(LogIndex(0), [P]);
        assert!(log.visible_tail(P).is_empty());
        assert_eq!(log.ends(P), Some((Offset(1), Offset(1))));
    }

    #[test]
    fn the_newest_applied_batches_are_kept_until_their_rows_change() {
        let mut log = log(&[Durability::SYNC_SYNC; 12]);
        log.advance(marks(12, 12, 12, 11));
        log.applied(LogIndex(9), [P]);
        let counts = |log: &LeaderLog<u64>| [1, 2, 9, 10, 11].map(|from| log.visible_from(P, Offset(from), 99).len());
        assert_eq!(counts(&log), [0, APPLIED_MAX + 1, 2, 1, 0]);
        log.invalidate_applied(P);
        assert_eq!(counts(&log), [0, 0, 0, 1, 0]);
    }

    #[test]
    fn term_end_releases_all_waiters() {
        let mut log = log(&[Durability::ALL[0], Durability::ALL[3]]);
        assert_eq!(log.advance(marks(2, 0, 0, 0)).waiters, [1]);
        assert_eq!(log.take_waiters(), [0]);
    }

    #[test]
    fn marks_of_another_term_release_nothing() {
        let mut log = log(&[Durability::ALL[3]]);
        assert!(log.advance(Watermarks { term: 2, ..marks(9, 9, 9, 9) }).waiters.is_empty());
    }

    #[test]
    fn the_entries_of_recent_batches_are_known_after_apply() {
        let mut log = log(&[Durability::ALL[0]; RECENT_MAX + 1]);
        log.advance(marks(999, 999, 999, 999));
        log.applied(LogIndex(998), [P]);
        let oldest = [0, 1, 7].map(|offset| log.oldest_entry_from(P, Offset(offset)));
        assert_eq!(oldest, [None, Some(LogIndex(1)), Some(LogIndex(7))]);

        let (_, mut delayed) = batch(999, log.ends(P).unwrap().1.0, Durability::ALL[0]);
        delayed.reference = Some(TailReference { index: LogIndex(3), at: TimestampMs(0) });
        log.appended(LogIndex(999), [(P, delayed)]);
        assert_eq!(log.oldest_entry_from(P, Offset(7)), Some(LogIndex(3)));
    }
}
