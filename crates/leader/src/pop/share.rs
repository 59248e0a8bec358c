//! The queue of a share group (KIP-932).
//!
//! | state of a record | in the queue |
//! |---|---|
//! | acquired | in a delivery whose renewer is the member; the lock ends when it is due |
//! | available | at or above the cursor, or in a due delivery without a renewer |
//! | backing off | in a delivery without a renewer that is not due yet |
//! | archiving | in a delivery that waits for its dead letters |
//! | acknowledged, archived | below the cursor, and in no delivery |
//!
//! Changes accumulate until [`PopQueue::share_update`], so the acknowledgements and the acquisition of a request form one update.
//! The limit of record locks bounds the deliveries, so they are scanned without an index.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use duolog_record::group::GroupId;
use duolog_state::command::PopUpdate;
use duolog_state::keys::QueueKind;
use duolog_state::reader::PopState;
use duolog_state::rows::{DeadLetterCause, DeliveryRow, PendingMessage, PopCursorRow};
use duolog_types::{DeliveryId, Offset, ShareConfig, Term, TimestampMs, TopicPartition};

use super::queue::PopQueue;

/// The due time of records that wait for nothing. No step of the clock delays them.
const AT_ONCE: TimestampMs = TimestampMs(0);

/// Consecutive offsets with the same delivery count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquiredRange {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// The number of deliveries, including the latest.
    pub delivery_count: u32,
}

impl AcquiredRange {
    pub(super) fn of(range: &PendingMessage) -> Self {
        Self { offsets: range.offset..range.end(), delivery_count: range.attempts }
    }
}

/// Numbers of offsets, by what happened to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Outcomes {
    /// Delivered.
    pub acquired: u64,
    /// Accepted.
    pub accepted: u64,
    /// Released by their member, or at the end of its session.
    pub released: u64,
    /// Rejected.
    pub rejected: u64,
    /// Their lock was renewed.
    pub renewed: u64,
    /// Their lock expired.
    pub expired: u64,
    /// They reached the delivery limit.
    pub exhausted: u64,
}

#[derive(Debug, Default)]
pub(super) struct ShareState {
    state_epoch: u64,
    has_start: bool,
    /// The id of the newest delivery. Its upper half is the term.
    last_id: u128,
    /// The deliveries that were added, changed or removed since the last update.
    changed: BTreeSet<DeliveryId>,
    /// The offsets at which this leader's first deliveries began.
    pub(super) boundaries: BTreeSet<Offset>,
    pub(super) outcomes: Outcomes,
}

impl PopQueue {
    /// Loads the queue of a share group. Sessions are not replicated, so it releases the deliveries of earlier terms.
    #[must_use]
    pub fn load_share(
        group: GroupId,
        partition: TopicPartition,
        (state, state_epoch): (PopState, u64),
        term: Term,
    ) -> Self {
        let has_start = state.cursor.is_some();
        let first_id = u128::from(term.0) << 64;
        let mut queue = Self::load(group, partition, Offset(0), state);
        let last_id = queue.deliveries.keys().next_back().map_or(first_id, |id| id.0.max(first_id));
        queue.share = ShareState { state_epoch, has_start, last_id, ..ShareState::default() };
        for id in Vec::from_iter(queue.deliveries.range(..DeliveryId(first_id)).map(|(id, _)| *id)) {
            queue.undo_delivery(id);
        }
        queue
    }

    /// Whether the group has a start offset. Without one, it acquires nothing.
    #[must_use]
    pub fn has_start(&self) -> bool {
        self.share.has_start
    }

    /// The epoch of the last reset or deletion.
    #[must_use]
    pub fn state_epoch(&self) -> u64 {
        self.share.state_epoch
    }

    /// An id that no present delivery exceeds, and that every later one does.
    #[must_use]
    pub fn last_delivery(&self) -> DeliveryId {
        DeliveryId(self.share.last_id)
    }

    /// Sets the start offset, unless the group has one.
    pub fn start_at(&mut self, offset: Offset) {
        if !std::mem::replace(&mut self.share.has_start, true) {
            (self.cursor, self.published_cursor) = (offset, Offset(-1));
        }
    }

    /// Drops all deliveries, and sets or deletes the start offset. It does neither unless `state_epoch` is new.
    pub fn reset_share(&mut self, state_epoch: u64, start: Option<Offset>, now: TimestampMs) -> PopUpdate {
        if state_epoch <= self.share.state_epoch {
            return self.share_update(now);
        }
        let ShareState { last_id, outcomes, .. } = self.share;
        let update = self.seek(start.unwrap_or_default(), now);
        self.share = ShareState { state_epoch, has_start: start.is_some(), last_id, outcomes, ..ShareState::default() };
        PopUpdate { kind: QueueKind::Share, cursor: start.and(update.cursor), state_epoch: Some(state_epoch), ..update }
    }

    /// The changes since the last update. It has whole rows, so apply reads none.
    pub fn share_update(&mut self, now: TimestampMs) -> PopUpdate {
        let mut update = PopUpdate { kind: QueueKind::Share, ..PopUpdate::new(self.group.clone(), self.partition) };
        update.cursor = self.has_moved().then_some(PopCursorRow { offset: self.cursor, at: now });
        self.published_cursor = self.cursor;
        for id in std::mem::take(&mut self.share.changed) {
            match self.deliveries.get(&id) {
                Some(row) => update.added.push((id, row.clone())),
                None => update.ended.push(id),
            }
        }
        update
    }

    /// The outcomes since the last call.
    pub fn take_outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.share.outcomes)
    }

    /// The number of offsets in a range that are not settled.
    #[must_use]
    pub fn unsettled(&self, offsets: Range<Offset>) -> u64 {
        let overlap =
            |start: Offset, end: Offset| (end.min(offsets.end).0 - start.max(offsets.start).0).max(0).cast_unsigned();
        let pending = self.deliveries.values().flat_map(|row| &row.messages);
        // A state that was read during an apply may have deliveries above its cursor.
        pending.map(|range| overlap(range.offset, range.end().min(self.cursor))).sum::<u64>()
            + overlap(self.cursor, offsets.end)
    }

    /// The number of offsets that members hold.
    #[must_use]
    pub fn in_flight(&self) -> u64 {
        self.deliveries.values().filter(|row| row.renewer.is_some()).map(|row| count(&row.messages)).sum()
    }

    /// Ends the locks that are due.
    pub fn expire_locks(&mut self, config: &ShareConfig, now: TimestampMs) {
        let due = self.due.iter().take_while(|(due, _)| *due <= now).map(|(_, id)| *id);
        let expired = due.filter(|id| self.deliveries[id].renewer.is_some()).collect();
        self.share.outcomes.expired += self.fail_deliveries(expired, config, now);
    }

    /// Releases a member's deliveries up to `last_inclusive`, because its session has ended.
    pub fn release_member(&mut self, member: &str, last_inclusive: DeliveryId, config: &ShareConfig, now: TimestampMs) {
        let mut held = self.deliveries_of(member);
        held.retain(|id| *id <= last_inclusive);
        self.share.outcomes.released += self.fail_deliveries(held, config, now);
    }

    /// Makes the records of a delivery available, if a member holds it. The delivery does not count.
    pub fn undo_delivery(&mut self, id: DeliveryId) {
        if self.deliveries.get(&id).is_some_and(|row| row.renewer.is_some()) {
            let mut ranges = self.end_delivery(id);
            ranges.iter_mut().for_each(|range| range.attempts -= 1);
            self.add_delivery(DeliveryRow::new(AT_ONCE, None, ranges));
        }
    }

    /// The records that wait for their dead letters. [`PopQueue::end_delivery`] settles them.
    pub fn dead_letters(&self) -> impl Iterator<Item = (DeliveryId, (AcquiredRange, DeadLetterCause))> {
        let rows = self.deliveries.iter().filter_map(|(id, row)| Some((*id, row.dead_letter?, &row.messages)));
        rows.flat_map(|(id, cause, ranges)| ranges.iter().map(move |range| (id, (AcquiredRange::of(range), cause))))
    }

    /// Removes a delivery, if it exists, and returns its records.
    pub fn end_delivery(&mut self, id: DeliveryId) -> Vec<PendingMessage> {
        let Some(row) = self.remove_delivery(id) else { return Vec::new() };
        self.share.changed.insert(id);
        row.messages
    }

    /// Returns the number of their offsets.
    fn fail_deliveries(&mut self, ids: Vec<DeliveryId>, config: &ShareConfig, now: TimestampMs) -> u64 {
        let ranges: Vec<_> = ids.into_iter().flat_map(|id| self.end_delivery(id)).collect();
        let failed = count(&ranges);
        self.retry(ranges, config, now);
        failed
    }

    /// Makes records available after their back-off. Those at the delivery limit are archived.
    pub(super) fn retry(&mut self, ranges: Vec<PendingMessage>, config: &ShareConfig, now: TimestampMs) {
        let mut by_due = BTreeMap::<_, Vec<_>>::new();
        let mut exhausted = Vec::new();
        for range in ranges {
            if range.attempts >= config.deliveries_max {
                exhausted.push(range);
            } else {
                let delay_ms = config.backoff.as_ref().map(|backoff| backoff.delay_ms(range.attempts));
                let due = delay_ms.map_or(AT_ONCE, |ms| TimestampMs(now.0.saturating_add_unsigned(ms)));
                by_due.entry(due).or_default().push(range);
            }
        }
        for (due, ranges) in by_due {
            self.add_delivery(DeliveryRow::new(due, None, ranges));
        }
        self.share.outcomes.exhausted += count(&exhausted);
        self.archive(exhausted, DeadLetterCause::Exhausted, config);
    }

    pub(super) fn archive(&mut self, ranges: Vec<PendingMessage>, cause: DeadLetterCause, config: &ShareConfig) {
        if config.dead_letter_topic.is_some() {
            self.add_delivery(DeliveryRow { dead_letter: Some(cause), ..DeliveryRow::new(AT_ONCE, None, ranges) });
        }
    }

    pub(super) fn lock(&mut self, ranges: Vec<PendingMessage>, member: &str, config: &ShareConfig, now: TimestampMs) {
        let due = TimestampMs(now.0 + i64::from(config.lock_ms));
        self.add_delivery(DeliveryRow::new(due, Some(member.to_owned()), ranges));
    }

    fn add_delivery(&mut self, mut row: DeliveryRow) {
        if !row.messages.is_empty() {
            row.messages.sort_unstable_by_key(|range| range.offset);
            self.share.last_id += 1;
            self.share.changed.insert(DeliveryId(self.share.last_id));
            self.insert(self.last_delivery(), row);
        }
    }

    /// Leaves only these records in a delivery.
    pub(super) fn shrink_delivery(&mut self, id: DeliveryId, messages: Vec<PendingMessage>) {
        if self.delivery(id) != messages
            && let Some(row) = self.remove_delivery(id)
        {
            self.share.changed.insert(id);
            if !messages.is_empty() {
                self.insert(id, DeliveryRow { messages, ..row });
            }
        }
    }
}

pub(super) fn count(ranges: &[PendingMessage]) -> u64 {
    ranges.iter().map(|range| range.count.cast_unsigned()).sum()
}
