//! Consumption by lite topic.
//!
//! A lite topic is a message group with its own cursor. Its ordering key is the hash of its name. Its pending messages
//! are in the partition's ordinary deliveries. The partition's cursor stays where the group started or was reset to, and
//! applies to each lite topic that has no cursor yet.
//!
//! The queue holds only the cursors that moved since the last *barrier*. The applied state has the others.

use std::collections::BTreeMap;

use duolog_state::command::PopUpdate;
use duolog_state::rows::PendingMessage;
use duolog_types::{DeliveryId, Offset, TimestampMs};

use super::acquisition::Acquisition;
use super::order::{QUEUE_ORDER, order_of};
use super::queue::PopQueue;

/// This many moved cursors require a barrier.
const MOVED_MAX: usize = 4_096;
/// Maximum messages that one update drops.
const DROPPED_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct LiteCursors {
    epoch: u64,
    moved: BTreeMap<u64, Offset>,
}

impl PopQueue {
    /// Identifies the queue from its first barrier until it is reset or unloaded. `None` before that barrier.
    #[must_use]
    pub fn lite_epoch(&self) -> Option<u64> {
        self.lite.as_ref().map(|lite| lite.epoch)
    }

    /// The barrier that must be applied before a cursor is read, if one is needed. The queue must serve no other request
    /// until [`PopQueue::pass_lite_barrier`].
    pub fn lite_barrier(&mut self, now: TimestampMs) -> Option<PopUpdate> {
        if let Some(lite) = &self.lite {
            return (lite.moved.len() >= MOVED_MAX).then(|| self.touch(now));
        }
        // No subscriber would get a message that was delivered before the group was bound to the topic.
        let is_plain = |message: &PendingMessage| message.order.is_none_or(|order| order == QUEUE_ORDER);
        let has_plain = self.deliveries.values().flat_map(|row| &row.messages).any(is_plain);
        Some(if has_plain { self.seek(self.progress(), now) } else { self.touch(now) })
    }

    /// Records that the barrier is applied. `new_epoch` is a random number.
    pub fn pass_lite_barrier(&mut self, new_epoch: u64) {
        self.lite = Some(LiteCursors { epoch: self.lite_epoch().unwrap_or(new_epoch), moved: BTreeMap::new() });
    }

    /// Returns to the partition's cursor, if the group consumed by lite topic. Later messages are delivered again.
    pub fn leave_lite(&mut self, now: TimestampMs) -> Option<PopUpdate> {
        let was_lite = self.lite.is_some() || self.lowest.last().is_some_and(|(offset, _)| *offset >= self.cursor);
        was_lite.then(|| self.seek(self.progress().min(self.cursor), now))
    }

    /// The cursor of a lite topic, if it moved since the last barrier.
    #[must_use]
    pub fn moved_lite_cursor(&self, order: u64) -> Option<Offset> {
        self.lite.as_ref()?.moved.get(&order).copied()
    }

    /// The first pending message of a lite topic.
    #[must_use]
    pub fn first_pending(&self, order: u64) -> Option<Offset> {
        self.orders.of(order).next().map(|(offset, _)| offset)
    }

    /// When the first pending message of a lite topic is due again.
    #[must_use]
    pub fn first_due(&self, order: u64) -> Option<TimestampMs> {
        let (_, delivery) = self.orders.of(order).next()?;
        self.deliveries.get(&delivery?).map(|row| row.due)
    }

    /// The ordering keys of the lite topics of pending messages.
    #[must_use]
    pub fn lite_orders(&self, receipts: &[(DeliveryId, Offset)]) -> Vec<u64> {
        let receipts = receipts.iter().take_while(|_| self.lite.is_some());
        receipts.filter_map(|(id, offset)| self.message(*id, *offset)?.order).collect()
    }

    /// Acquires the leading pending messages of a lite topic that are due again.
    pub fn take_lite(&mut self, acquisition: &mut Acquisition, order: u64) {
        let due = |(offset, delivery): (Offset, Option<DeliveryId>)| {
            let id = delivery.filter(|id| self.deliveries.get(id).is_some_and(|row| row.due <= acquisition.now))?;
            Some((id, self.message(id, offset)?))
        };
        let again: Vec<_> = self.orders.of(order).map_while(due).take(acquisition.room()).collect();
        for (id, message) in again {
            self.take_again(acquisition, id, message);
        }
    }

    /// Whether a pending message that was not acquired blocks the new messages of a lite topic.
    #[must_use]
    pub fn lite_waits(&self, acquisition: &Acquisition, order: u64) -> bool {
        self.orders.is_blocked(Some(order), Offset(i64::MAX), |earlier| acquisition.is_taken(earlier))
    }

    /// Acquires or skips the next message of a lite topic. The lite topic must not wait, and there must be capacity.
    pub fn offer_lite(&mut self, acquisition: &mut Acquisition, name: &str, offset: Offset, matches_filter: bool) {
        if matches_filter {
            let order = Some(order_of(name.as_bytes()));
            acquisition.add(PendingMessage { offset, count: 1, attempts: 1, order });
            self.orders.insert(order, offset, None);
        }
        self.move_lite_cursor(&mut acquisition.update, name, offset.plus(1));
    }

    /// Moves the cursor of a lite topic, and treats its pending messages as consumed. Adds that to `update`.
    pub fn seek_lite(&mut self, update: &mut PopUpdate, name: &str, offset: Offset) {
        let pending = self.orders.of(order_of(name.as_bytes())).filter_map(|(offset, id)| Some((id?, offset)));
        for (id, offset) in pending.collect::<Vec<_>>() {
            self.remove(id, offset, update);
        }
        self.move_lite_cursor(update, name, offset);
    }

    /// Drops due messages that retention has deleted. Without a subscriber, no acquisition would drop them.
    pub fn drop_deleted(&mut self, log_start: Offset, now: TimestampMs) -> PopUpdate {
        let mut update = PopUpdate::new(self.group.clone(), self.partition);
        let ids = self.lowest.iter().take_while(|(offset, _)| *offset < log_start).map(|(_, id)| *id);
        let deleted: Vec<_> = ids
            .filter(|id| self.deliveries[id].due <= now)
            .flat_map(|id| self.delivery(id).iter().map(move |message| (id, message.offset)))
            .filter(|(_, offset)| *offset < log_start)
            .take(DROPPED_MAX)
            .collect();
        for (id, offset) in deleted {
            self.remove(id, offset, &mut update);
        }
        update
    }

    fn move_lite_cursor(&mut self, update: &mut PopUpdate, name: &str, offset: Offset) {
        self.lite.as_mut().expect("a barrier came first").moved.insert(order_of(name.as_bytes()), offset);
        match update.lite_cursors.last_mut() {
            Some((last, cursor)) if last == name => *cursor = offset,
            _ => update.lite_cursors.push((name.to_owned(), offset)),
        }
    }

    fn message(&self, id: DeliveryId, offset: Offset) -> Option<PendingMessage> {
        self.delivery(id).iter().find(|message| message.offset == offset).copied()
    }
}
