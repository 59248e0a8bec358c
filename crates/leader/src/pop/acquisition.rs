//! Acquisition of the messages for one delivery.

use duolog_state::command::PopUpdate;
use duolog_state::rows::{DeliveryRow, PendingMessage, PopCursorRow};
use duolog_types::{DeliveryId, Offset, TimestampMs};

use super::queue::{HELD, PopQueue};

/// The delivery that receives the acquired messages.
#[derive(Debug)]
pub struct NewDelivery {
    /// Its id.
    pub id: DeliveryId,
    /// When its messages become visible again.
    pub due: TimestampMs,
    /// The client for which the broker renews it.
    pub renewer: Option<String>,
}

/// Scan limits of an acquisition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum held messages. At the limit, nothing new is offered until some are settled.
    pub held_max: usize,
    /// Due messages to scan beyond the requested count, so that the oldest are redelivered first.
    pub ahead: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { held_max: 1_024, ahead: 1_024 }
    }
}

/// An acquisition in progress. It starts with [`PopQueue::take`] and MUST end with [`PopQueue::deliver`]. The queue
/// must serve no other request in between.
#[derive(Debug)]
pub struct Acquisition {
    pub(super) update: PopUpdate,
    pub(super) now: TimestampMs,
    /// By offset.
    messages: Vec<PendingMessage>,
    exhausted: Vec<PendingMessage>,
    missed: Vec<PendingMessage>,
    held: Vec<PendingMessage>,
    released: Vec<PendingMessage>,
    count_max: usize,
    attempts_max: u32,
}

/// The result of offering a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The record was acquired, skipped or held.
    Done,
    /// A limit is reached; the record was not acquired.
    Full,
}

/// An acquired message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Taken {
    /// Its offset.
    pub offset: Offset,
    /// The delivery count, including this delivery.
    pub attempt: u32,
}

impl Acquisition {
    /// Whether more messages can be acquired.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.room() > 0
    }

    /// How many more messages can be acquired.
    #[must_use]
    pub fn room(&self) -> usize {
        self.count_max.saturating_sub(self.messages.len())
    }

    /// The messages acquired so far, in delivery order.
    pub fn taken(&self) -> impl Iterator<Item = Taken> + '_ {
        self.messages.iter().map(|message| Taken { offset: message.offset, attempt: message.attempts })
    }

    /// Messages that reached the maximum delivery attempts and must be dead-lettered.
    pub fn exhausted(&self) -> impl Iterator<Item = Offset> + '_ {
        self.exhausted.iter().map(|message| message.offset)
    }

    /// Releases a message acquired for redelivery. It stays due and its attempt count is restored.
    pub fn release_message(&mut self, offset: Offset) {
        let is_it = |message: &PendingMessage| message.offset == offset;
        if let Some(at) = self.messages.iter().position(is_it) {
            let message = self.messages.remove(at);
            self.released.push(PendingMessage { attempts: message.attempts - 1, ..message });
        } else if let Some(at) = self.exhausted.iter().position(is_it) {
            self.released.push(self.exhausted.remove(at));
        }
    }

    /// Postpones a message that cannot be read now. It stays invisible for a while, without a consumer and without
    /// using an attempt. Later messages of its message group wait.
    pub fn miss(&mut self, offset: Offset) {
        let Some(at) = self.messages.iter().position(|message| message.offset == offset) else { return };
        let missed = self.messages.remove(at);
        self.missed.push(PendingMessage { attempts: missed.attempts - 1, ..missed });
        let follows = |message: &PendingMessage| missed.order.is_some() && message.order == missed.order;
        let behind = |message: &&PendingMessage| message.offset > offset && follows(message);
        let behind: Vec<Offset> = self.messages.iter().filter(behind).map(|message| message.offset).collect();
        behind.into_iter().for_each(|offset| self.release_message(offset));
    }

    pub(super) fn add(&mut self, message: PendingMessage) {
        self.messages.insert(self.messages.partition_point(|known| known.offset < message.offset), message);
    }

    pub(super) fn is_taken(&self, offset: Offset) -> bool {
        self.messages.binary_search_by_key(&offset, |message| message.offset).is_ok()
    }
}

impl PopQueue {
    /// Starts acquiring at most `count_max` messages, beginning with those due for redelivery. Messages delivered
    /// `attempts_max` times are [`Acquisition::exhausted`].
    pub fn take(&mut self, now: TimestampMs, count_max: usize, attempts_max: u32) -> Acquisition {
        let mut acquisition = self.begin(now, count_max, attempts_max);
        let mut again = self.due_messages(now, count_max);
        again.sort_unstable_by_key(|(message, _)| message.offset);
        for (message, id) in again {
            if !acquisition.has_capacity() {
                break;
            }
            self.take_again(&mut acquisition, id, message);
        }
        acquisition
    }

    /// As [`PopQueue::take`], but acquires nothing yet.
    #[must_use]
    pub fn begin(&self, now: TimestampMs, count_max: usize, attempts_max: u32) -> Acquisition {
        Acquisition {
            update: PopUpdate::new(self.group.clone(), self.partition),
            now,
            messages: Vec::new(),
            exhausted: Vec::new(),
            missed: Vec::new(),
            held: Vec::new(),
            released: Vec::new(),
            count_max,
            attempts_max,
        }
    }

    /// A lower bound of the offsets that an acquisition with these arguments needs to read.
    #[must_use]
    pub fn first_to_take(&self, now: TimestampMs, count_max: usize) -> Offset {
        self.due_messages(now, count_max).iter().map(|(message, _)| message.offset).fold(self.cursor, Offset::min)
    }

    /// The candidates for redelivery, each with its delivery.
    fn due_messages(&self, now: TimestampMs, count_max: usize) -> Vec<(PendingMessage, DeliveryId)> {
        let until = (TimestampMs(now.0 + 1), HELD);
        let mut again = Vec::new();
        // Blocked messages are not counted, because their predecessor may be in a delivery that became due later.
        let mut free = 0;
        for (_, id) in self.due.range(..until) {
            for message in &self.deliveries[id].messages {
                again.push((*message, *id));
                free += usize::from(!self.orders.is_blocked(message.order, message.offset, |_| false));
            }
            if free >= count_max + self.bounds.ahead {
                break;
            }
        }
        again
    }

    pub(super) fn take_again(&mut self, acquisition: &mut Acquisition, id: DeliveryId, message: PendingMessage) {
        let offset = message.offset;
        // An exhausted message is acquired but not consumed yet, so it still blocks its message group.
        if self.orders.is_blocked(message.order, offset, |earlier| acquisition.is_taken(earlier)) {
            return;
        }
        self.remove(id, offset, &mut acquisition.update);
        if message.attempts >= acquisition.attempts_max {
            acquisition.exhausted.push(message);
        } else {
            acquisition.add(PendingMessage { attempts: message.attempts + 1, ..message });
        }
        // The message stays pending until the acquisition completes.
        self.orders.insert(message.order, offset, None);
    }

    /// Whether a pending message blocks a new message with this ordering key.
    #[must_use]
    pub fn waits(&self, acquisition: &Acquisition, order: Option<u64>) -> bool {
        self.orders.is_blocked(order, self.cursor, |earlier| acquisition.is_taken(earlier))
    }

    /// Offers the next record at or after the cursor. `order` is the hash of its message group, if ordering applies.
    pub fn offer(
        &mut self,
        acquisition: &mut Acquisition,
        offset: Offset,
        order: Option<u64>,
        matches_filter: bool,
    ) -> Offer {
        if !matches_filter {
            self.cursor = Offset(offset.0 + 1);
            return Offer::Done;
        }
        let message = PendingMessage { offset, count: 1, attempts: 1, order };
        if self.waits(acquisition, order) {
            let held = self.deliveries.get(&HELD).map_or(0, |row| row.messages.len());
            if held + acquisition.held.len() >= self.bounds.held_max {
                return Offer::Full;
            }
            acquisition.held.push(PendingMessage { attempts: 0, ..message });
        } else if acquisition.has_capacity() {
            acquisition.messages.push(message);
        } else {
            return Offer::Full;
        }
        self.orders.insert(order, offset, None);
        self.cursor = Offset(offset.0 + 1);
        Offer::Done
    }

    /// Skips to a later offset.
    pub fn skip_to(&mut self, to: Offset) {
        self.cursor = self.cursor.max(to);
    }

    /// Drops an acquired message whose record is deleted or does not match the filter. It is treated as consumed.
    pub fn drop_taken(&mut self, acquisition: &mut Acquisition, offset: Offset) {
        for list in [&mut acquisition.messages, &mut acquisition.exhausted] {
            list.retain(|message| {
                if message.offset == offset {
                    self.orders.remove(message.order, offset);
                }
                message.offset != offset
            });
        }
    }

    /// Completes an acquisition: its messages are invisible until `due`. Exhausted and missed messages go into
    /// `aside_id`; the exhausted ones are settled once they are in the dead-letter topic. Released messages go into
    /// `released_id`. Returns `None` if nothing changed.
    pub fn deliver(
        &mut self,
        acquisition: Acquisition,
        NewDelivery { id, due, renewer }: NewDelivery,
        aside_id: DeliveryId,
        aside_due: TimestampMs,
        released_id: DeliveryId,
    ) -> Option<PopUpdate> {
        let Acquisition { mut update, now, messages, exhausted, missed, held, released, .. } = acquisition;
        if !messages.is_empty() {
            update.added.push((id, DeliveryRow::new(due, renewer, messages)));
        }
        let aside = [exhausted, missed].concat();
        if !aside.is_empty() {
            update.added.push((aside_id, DeliveryRow::new(aside_due, None, aside)));
        }
        if !released.is_empty() {
            update.added.push((released_id, DeliveryRow::new(now, None, released)));
        }
        if !held.is_empty() {
            let mut row =
                self.deliveries.get(&HELD).cloned().unwrap_or(DeliveryRow::new(TimestampMs(0), None, Vec::new()));
            row.messages.extend(held);
            update.added.push((HELD, row));
        }
        for (id, row) in &update.added {
            self.insert(*id, row.clone());
        }
        if update.is_empty() {
            return None;
        }
        self.published_cursor = self.cursor;
        update.cursor = Some(PopCursorRow { offset: self.cursor, at: now });
        Some(update)
    }
}
