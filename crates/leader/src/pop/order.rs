//! FIFO ordering within a message group.

use std::collections::BTreeMap;

use duolog_types::{DeliveryId, Offset, fnv1a};

/// The ordering key used when a whole queue is delivered in order. It is stored and must not change.
pub const QUEUE_ORDER: u64 = 0;

/// 64-bit FNV-1a hash of a message group. It is stored and must not change. Colliding groups block each other.
#[must_use]
pub fn order_of(message_group: &[u8]) -> u64 {
    fnv1a(message_group)
}

/// The pending messages of each message group, with their deliveries. A message has none during its acquisition.
#[derive(Debug, Default)]
pub(super) struct Orders(BTreeMap<(u64, Offset), Option<DeliveryId>>);

impl Orders {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, order: Option<u64>, offset: Offset, delivery: Option<DeliveryId>) {
        if let Some(order) = order {
            self.0.insert((order, offset), delivery);
        }
    }

    pub(super) fn remove(&mut self, order: Option<u64>, offset: Offset) {
        if let Some(order) = order {
            self.0.remove(&(order, offset));
        }
    }

    /// The pending messages of one message group, by offset.
    pub(super) fn of(&self, order: u64) -> impl Iterator<Item = (Offset, Option<DeliveryId>)> + '_ {
        let pending = self.0.range((order, Offset(i64::MIN))..=(order, Offset(i64::MAX)));
        pending.map(|((_, offset), delivery)| (*offset, *delivery))
    }

    /// Whether an earlier message of the group is pending, ignoring those for which `is_taken` is true.
    pub(super) fn is_blocked(&self, order: Option<u64>, offset: Offset, is_taken: impl Fn(Offset) -> bool) -> bool {
        order.is_some_and(|order| {
            self.of(order).take_while(|(earlier, _)| *earlier < offset).any(|(earlier, _)| !is_taken(earlier))
        })
    }
}
