//! FIFO ordering within a message group.

use std::collections::{BTreeMap, BTreeSet};

use duolog_types::{Offset, fnv1a};

/// The ordering key used when a whole queue is delivered in order. It is stored and must not change.
pub const QUEUE_ORDER: u64 = 0;

/// 64-bit FNV-1a hash of a message group. It is stored and must not change. Colliding groups block each other.
#[must_use]
pub fn order_of(message_group: &[u8]) -> u64 {
    fnv1a(message_group)
}

/// Pending offsets per message group.
#[derive(Debug, Default)]
pub(super) struct Orders(BTreeMap<u64, BTreeSet<Offset>>);

impl Orders {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, order: Option<u64>, offset: Offset) {
        if let Some(order) = order {
            self.0.entry(order).or_default().insert(offset);
        }
    }

    pub(super) fn remove(&mut self, order: Option<u64>, offset: Offset) {
        if let Some(order) = order
            && let Some(out) = self.0.get_mut(&order)
        {
            out.remove(&offset);
            if out.is_empty() {
                self.0.remove(&order);
            }
        }
    }

    /// Whether an earlier message of the group is pending, ignoring those for which `is_taken` is true.
    pub(super) fn is_blocked(&self, order: Option<u64>, offset: Offset, is_taken: impl Fn(Offset) -> bool) -> bool {
        let out = order.and_then(|order| self.0.get(&order));
        out.is_some_and(|out| out.range(..offset).any(|earlier| !is_taken(*earlier)))
    }
}
