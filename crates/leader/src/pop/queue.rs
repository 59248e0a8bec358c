//! The pending deliveries of one consumer group in one partition.

use std::collections::{BTreeMap, BTreeSet};

use duolog_record::group::GroupId;
use duolog_state::command::PopUpdate;
use duolog_state::reader::PopState;
use duolog_state::rows::{DeliveryRow, PendingMessage, PopCursorRow};
use duolog_types::{DeliveryId, Offset, TimestampMs, TopicPartition};

use super::acquisition::Bounds;
use super::lite::LiteCursors;
use super::order::Orders;
use super::share::ShareState;

/// The pseudo-delivery for messages held behind an earlier message of their group. It is always due.
pub(super) const HELD: DeliveryId = DeliveryId(0);

/// A heartbeat this soon after a delivery may have been sent before the delivery's response arrived.
const CROSSED_MS: i64 = 5_000;

/// The pop state of a consumer group in a partition.
///
/// Invariants: `due`, `lowest`, `orders` and `renewers` are indexes of `deliveries`; a message is in at most one
/// delivery; all pending messages are below the cursor, or below that of their lite topic.
#[derive(Debug)]
pub struct PopQueue {
    pub(super) group: GroupId,
    pub(super) partition: TopicPartition,
    pub(super) cursor: Offset,
    /// The cursor in the last update.
    pub(super) published_cursor: Offset,
    pub(super) deliveries: BTreeMap<DeliveryId, DeliveryRow>,
    pub(super) due: BTreeSet<(TimestampMs, DeliveryId)>,
    /// The first message of each delivery, by offset.
    pub(super) lowest: BTreeSet<(Offset, DeliveryId)>,
    pub(super) orders: Orders,
    /// Auto-renewed deliveries, by the consumer whose heartbeats renew them.
    renewers: BTreeMap<String, BTreeMap<DeliveryId, ResponseStatus>>,
    pub(super) bounds: Bounds,
    /// `Some` while the group consumes by lite topic.
    pub(super) lite: Option<LiteCursors>,
    /// Used only in the queue of a share group.
    pub(super) share: ShareState,
}

/// A consumer connection; the number is unique within this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionId(pub u64);

/// Whether a delivery's response reached the consumer. Only received deliveries are renewed: renewing a lost one would
/// block its messages for as long as the consumer lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResponseStatus {
    /// It may have been lost with an earlier leader, or with the node that forwarded the request.
    Unknown,
    /// It was sent on this connection. If it were lost, no later request would arrive on that connection.
    SentOn(ConnectionId),
    /// It was received. Holds the time of the first heartbeat that renewed it.
    Received(Option<TimestampMs>),
}

/// How a heartbeat renews deliveries.
#[derive(Debug, Clone, Copy)]
pub struct Renewal {
    /// The leader's clock.
    pub now: TimestampMs,
    /// Deliveries due before this time are renewed.
    pub before: TimestampMs,
    /// The new due time.
    pub due: TimestampMs,
    /// Maximum total renewal time, from the first renewing heartbeat.
    pub ms_max: i64,
}

impl PopQueue {
    /// Loads the queue from the applied state. `start` is the cursor of a group that has consumed nothing yet.
    #[must_use]
    pub fn load(group: GroupId, partition: TopicPartition, start: Offset, state: PopState) -> Self {
        let cursor = state.cursor.map_or(start, |row| row.offset);
        let mut queue = Self {
            group,
            partition,
            cursor,
            published_cursor: cursor,
            deliveries: BTreeMap::new(),
            due: BTreeSet::new(),
            lowest: BTreeSet::new(),
            orders: Orders::default(),
            renewers: BTreeMap::new(),
            bounds: Bounds::default(),
            lite: None,
            share: ShareState::default(),
        };
        for (id, row) in state.deliveries {
            queue.insert(id, row);
        }
        queue
    }

    /// Overrides the default bounds, which a test would never reach.
    #[must_use]
    pub fn with_bounds(self, bounds: Bounds) -> Self {
        Self { bounds, ..self }
    }

    /// The group.
    #[must_use]
    pub fn group(&self) -> &GroupId {
        &self.group
    }

    /// The partition.
    #[must_use]
    pub fn partition(&self) -> TopicPartition {
        self.partition
    }

    /// The first offset that has not been offered yet.
    #[must_use]
    pub fn cursor(&self) -> Offset {
        self.cursor
    }

    /// Whether records were skipped since the last update. A new leader would scan them again.
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.cursor != self.published_cursor
    }

    /// The offset below which every message is settled or skipped.
    #[must_use]
    pub fn progress(&self) -> Offset {
        self.lowest.first().map_or(self.cursor, |(offset, _)| *offset)
    }

    /// Moves the cursor and treats all pending messages as consumed. The update is small regardless of their number.
    pub fn seek(&mut self, offset: Offset, now: TimestampMs) -> PopUpdate {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        update.delete = true;
        update.cursor = Some(PopCursorRow { offset, at: now });
        let empty = Self::load(self.group.clone(), self.partition, offset, PopState::default());
        *self = empty.with_bounds(self.bounds);
        update
    }

    /// Records that the group is active, even without progress.
    pub fn touch(&mut self, now: TimestampMs) -> PopUpdate {
        self.published_cursor = self.cursor;
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        update.cursor = Some(PopCursorRow { offset: self.cursor, at: now });
        update
    }

    /// Messages that are delivered, or held, and not settled.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.deliveries.values().map(|row| row.messages.len()).sum()
    }

    /// All pending deliveries, including held messages.
    #[must_use]
    pub fn deliveries(&self) -> &BTreeMap<DeliveryId, DeliveryRow> {
        &self.deliveries
    }

    /// When the next delivery becomes due after `now`.
    #[must_use]
    pub fn next_due(&self, now: TimestampMs) -> Option<TimestampMs> {
        let after = (TimestampMs(now.0 + 1), HELD);
        self.due.range(after..).next().map(|(due, _)| *due)
    }

    /// Whether a receipt handle is valid: the message is pending in this delivery.
    #[must_use]
    pub fn is_out(&self, id: DeliveryId, offset: Offset) -> bool {
        self.pending_message(id, offset).is_some()
    }

    /// How many times a message of a delivery was delivered.
    #[must_use]
    pub fn attempts(&self, id: DeliveryId, offset: Offset) -> Option<u32> {
        self.pending_message(id, offset).map(|message| message.attempts)
    }

    /// The unsettled messages of a delivery.
    #[must_use]
    pub fn delivery(&self, id: DeliveryId) -> &[PendingMessage] {
        self.deliveries.get(&id).map_or(&[], |row| &row.messages)
    }

    /// Settles messages. Returns whether each receipt handle was valid, in order, and the update.
    pub fn acknowledge(&mut self, receipts: &[(DeliveryId, Offset)]) -> (Vec<bool>, PopUpdate) {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        let mut acknowledge = |(id, offset): &(DeliveryId, Offset)| {
            let is_valid = self.is_out(*id, *offset) && self.remove(*id, *offset, &mut update).is_some();
            if is_valid {
                self.mark_received(*id);
            }
            is_valid
        };
        let good = receipts.iter().map(&mut acknowledge).collect();
        (good, update)
    }

    fn mark_received(&mut self, id: DeliveryId) {
        if let Some(renewer) = self.deliveries.get(&id).and_then(|row| row.renewer.clone()) {
            let status = self.renewers.entry(renewer).or_default().entry(id).or_insert(ResponseStatus::Unknown);
            if !matches!(status, ResponseStatus::Received(_)) {
                *status = ResponseStatus::Received(None);
            }
        }
    }

    /// Records the connection on which a delivery's response is sent.
    pub fn delivered_over(&mut self, id: DeliveryId, connection: ConnectionId) {
        if let Some(renewer) = self.deliveries.get(&id).and_then(|row| row.renewer.clone()) {
            self.renewers.entry(renewer).or_default().insert(id, ResponseStatus::SentOn(connection));
        }
    }

    /// Moves one message into a new delivery with another due time. Returns `None` for an invalid receipt handle.
    pub fn move_message(
        &mut self,
        receipt: (DeliveryId, Offset),
        new: DeliveryId,
        due: TimestampMs,
    ) -> Option<PopUpdate> {
        self.redeliver(receipt, new, due, 0)
    }

    /// As [`PopQueue::move_message`], but the last delivery does not count as an attempt.
    pub fn suspend(&mut self, receipt: (DeliveryId, Offset), new: DeliveryId, due: TimestampMs) -> Option<PopUpdate> {
        self.redeliver(receipt, new, due, 1)
    }

    /// As [`PopQueue::suspend`], for a message that its consumer never received; it is due immediately. The rest of the
    /// delivery may be lost too.
    pub fn release_message(
        &mut self,
        receipt: (DeliveryId, Offset),
        new: DeliveryId,
        now: TimestampMs,
    ) -> Option<PopUpdate> {
        let renewer = self.deliveries.get(&receipt.0).and_then(|row| row.renewer.clone());
        let update = self.redeliver(receipt, new, now, 1);
        let status = renewer.and_then(|renewer| self.renewers.get_mut(&renewer)?.get_mut(&receipt.0));
        if let Some(status) = status
            && matches!(status, ResponseStatus::SentOn(_))
        {
            *status = ResponseStatus::Unknown;
        }
        update
    }

    fn redeliver(
        &mut self,
        (id, offset): (DeliveryId, Offset),
        new: DeliveryId,
        due: TimestampMs,
        uncounted: u32,
    ) -> Option<PopUpdate> {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        let mut message = self.is_out(id, offset).then(|| self.remove(id, offset, &mut update)).flatten()?;
        message.attempts = message.attempts.saturating_sub(uncounted);
        let row = DeliveryRow::new(due, None, vec![message]);
        self.insert(new, row.clone());
        update.added.push((new, row));
        Some(update)
    }

    /// Whether a delivery may be resent: it has pending messages, and none is blocked by another delivery.
    #[must_use]
    pub fn may_resend(&self, id: DeliveryId) -> bool {
        let messages = self.delivery(id);
        let own: BTreeSet<Offset> = messages.iter().map(|message| message.offset).collect();
        let waits =
            |message: &PendingMessage| self.orders.is_blocked(message.order, message.offset, |at| own.contains(&at));
        !messages.is_empty() && !messages.iter().any(waits)
    }

    /// Resends a delivery under a new id and due time. The old receipt handles become invalid.
    pub fn resend(&mut self, old: DeliveryId, new: DeliveryId, due: TimestampMs) -> PopUpdate {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        let Some(row) = self.deliveries.get(&old).cloned().filter(|_| old != HELD) else { return update };
        for message in &row.messages {
            self.remove(old, message.offset, &mut update);
        }
        let row = DeliveryRow { due, ..row };
        self.insert(new, row.clone());
        update.added.push((new, row));
        update
    }

    /// Handles a heartbeat: renews the consumer's received deliveries that are due soon. A delivery renewed for
    /// `ms_max` is left to time out, because the consumer may have lost track of it.
    pub fn keep(&mut self, renewer: &str, connection: ConnectionId, renewal: Renewal) -> PopUpdate {
        let Renewal { now, before, due, ms_max } = renewal;
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        for (id, status) in self.renewers.get_mut(renewer).into_iter().flatten() {
            let row = self.deliveries.get_mut(id).expect("renewers name deliveries");
            let is_due_soon = row.due < before;
            // Mark it as received early, because the consumer may reconnect before it is due. The due time gives the
            // age, assuming that the invisible time equals the renewal period.
            let age_ms = due.0.saturating_sub(row.due.0);
            if *status == ResponseStatus::SentOn(connection) && (is_due_soon || age_ms >= CROSSED_MS) {
                *status = ResponseStatus::Received(None);
            }
            let ResponseStatus::Received(since) = status else { continue };
            if is_due_soon && now.0.saturating_sub(since.get_or_insert(now).0) < ms_max {
                reschedule(&mut self.due, *id, row, due, &mut update);
            }
        }
        update
    }

    /// Handles a consumer's shutdown: its deliveries become due no later than `due`.
    pub fn release(&mut self, renewer: &str, due: TimestampMs) -> PopUpdate {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        for id in self.renewers.get(renewer).into_iter().flat_map(BTreeMap::keys) {
            let row = self.deliveries.get_mut(id).expect("renewers name deliveries");
            if row.due > due {
                reschedule(&mut self.due, *id, row, due, &mut update);
            }
        }
        update
    }

    /// Whether messages may wait for others of their message group.
    #[must_use]
    pub fn has_orders(&self) -> bool {
        !self.orders.is_empty()
    }

    pub(super) fn insert(&mut self, id: DeliveryId, row: DeliveryRow) {
        self.due.insert((row.due, id));
        // The row of held messages grows, so it replaces a shorter row.
        if let Some(known) = self.deliveries.get(&id).and_then(lowest) {
            self.lowest.remove(&(known, id));
        }
        self.lowest.extend(lowest(&row).map(|offset| (offset, id)));
        for message in &row.messages {
            self.orders.insert(message.order, message.offset, Some(id));
        }
        if let Some(renewer) = &row.renewer {
            self.renewers.entry(renewer.clone()).or_default().insert(id, ResponseStatus::Unknown);
        }
        self.deliveries.insert(id, row);
    }

    /// Removes a message from its delivery and records that in the update.
    pub(super) fn remove(&mut self, id: DeliveryId, offset: Offset, update: &mut PopUpdate) -> Option<PendingMessage> {
        let row = self.deliveries.get_mut(&id)?;
        let at = row.messages.iter().position(|message| message.offset == offset)?;
        let before = lowest(row);
        let message = row.messages.remove(at);
        if before == Some(offset) {
            self.lowest.remove(&(offset, id));
            self.lowest.extend(lowest(row).map(|next| (next, id)));
        }
        self.orders.remove(message.order, offset);
        if row.messages.is_empty() {
            self.remove_delivery(id);
        }
        match update.removed.iter_mut().find(|(known, _)| *known == id) {
            Some((_, offsets)) => offsets.push(offset),
            None => update.removed.push((id, vec![offset])),
        }
        Some(message)
    }

    /// Removes a delivery that has no ordered messages.
    pub(super) fn remove_delivery(&mut self, id: DeliveryId) -> Option<DeliveryRow> {
        let row = self.deliveries.remove(&id)?;
        self.due.remove(&(row.due, id));
        if let Some(offset) = lowest(&row) {
            self.lowest.remove(&(offset, id));
        }
        if let Some(renewer) = &row.renewer
            && let Some(kept) = self.renewers.get_mut(renewer)
        {
            kept.remove(&id);
            if kept.is_empty() {
                self.renewers.remove(renewer);
            }
        }
        Some(row)
    }

    /// The deliveries of a renewer.
    pub(super) fn deliveries_of(&self, renewer: &str) -> Vec<DeliveryId> {
        self.renewers.get(renewer).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    fn pending_message(&self, id: DeliveryId, offset: Offset) -> Option<&PendingMessage> {
        // Held messages were never delivered, so they have no receipt handle.
        let row = self.deliveries.get(&id).filter(|_| id != HELD)?;
        row.messages.iter().find(|message| message.offset == offset)
    }
}

fn reschedule(
    all: &mut BTreeSet<(TimestampMs, DeliveryId)>,
    id: DeliveryId,
    row: &mut DeliveryRow,
    due: TimestampMs,
    update: &mut PopUpdate,
) {
    all.remove(&(row.due, id));
    row.due = due;
    all.insert((due, id));
    update.extended.push((id, due));
}

fn lowest(row: &DeliveryRow) -> Option<Offset> {
    row.messages.iter().map(|message| message.offset).min()
}
