//! Cache of recently settled receipts, so that a repeated acknowledgement succeeds, as in RocketMQ.

use std::collections::HashSet;

use duolog_types::{DeliveryId, Offset};

/// A broker group caches between one and two generations of receipts, about 20 bytes each.
const GENERATION: usize = 100_000;

/// Two generations of receipts: when the newer one is full, the older one is dropped.
#[derive(Default)]
pub(crate) struct AckedReceipts {
    newer: HashSet<u128>,
    older: HashSet<u128>,
}

impl AckedReceipts {
    pub(crate) fn insert(&mut self, receipt: (DeliveryId, Offset)) {
        if self.newer.len() >= GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key(receipt));
    }

    pub(crate) fn contains(&self, receipt: (DeliveryId, Offset)) -> bool {
        self.newer.contains(&key(receipt)) || self.older.contains(&key(receipt))
    }
}

/// The ids of deliveries are random, so these do not collide.
fn key((delivery, offset): (DeliveryId, Offset)) -> u128 {
    delivery.0 ^ u128::from(offset.0.cast_unsigned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_receipts_are_evicted() {
        let receipt = |number: usize| (DeliveryId(1 << 100), Offset(i64::try_from(number).unwrap()));
        let mut acknowledged = AckedReceipts::default();
        (0..=2 * GENERATION).for_each(|number| acknowledged.insert(receipt(number)));
        let known = [GENERATION - 1, GENERATION, 2 * GENERATION].map(|number| acknowledged.contains(receipt(number)));
        assert_eq!(known, [false, true, true]);
    }
}
