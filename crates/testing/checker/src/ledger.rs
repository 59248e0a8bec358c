//! The outstanding work of the broker, which determines when a run can end. The checkers do not use it.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::history::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obligation {
    /// A stored message that no consumer has acknowledged.
    Message,
    /// A stored half message whose transaction has not ended.
    End,
    /// A stored message that must become a dead letter and has not yet.
    Letter,
    /// A stored message that this member of the broadcasting group has not acknowledged.
    Copy(u32),
    /// A message that was sent back and has not arrived in the retry topic.
    Retry,
}

pub struct Ledger(Mutex<Inner>);

struct Inner {
    owed: BTreeSet<(Obligation, Value)>,
    /// Includes items resolved before they were added: a delivery may precede the producer's response.
    paid: BTreeSet<(Obligation, Value)>,
    delivered_at: Instant,
    paid_at: Instant,
    is_closed: bool,
}

impl Ledger {
    pub fn new() -> Ledger {
        let inner = Inner {
            owed: BTreeSet::new(),
            paid: BTreeSet::new(),
            delivered_at: Instant::now(),
            paid_at: Instant::now(),
            is_closed: false,
        };
        Ledger(Mutex::new(inner))
    }

    pub fn owe(&self, debt: Obligation, value: Value) {
        let mut inner = self.lock();
        if !inner.paid.contains(&(debt, value)) {
            inner.owed.insert((debt, value));
        }
    }

    pub fn pay(&self, debt: Obligation, value: Value) {
        let mut inner = self.lock();
        if inner.owed.remove(&(debt, value)) {
            inner.paid_at = Instant::now();
        }
        inner.paid.insert((debt, value));
    }

    /// Adds optional work. Returns false if the ledger is closed; the work must not start then.
    pub fn owe_if_open(&self, debt: Obligation, value: Value) -> bool {
        let mut inner = self.lock();
        if !inner.is_closed && !inner.paid.contains(&(debt, value)) {
            inner.owed.insert((debt, value));
        }
        !inner.is_closed
    }

    /// Closes the ledger if nothing is outstanding. Returns whether it is closed.
    pub fn try_close(&self) -> bool {
        let mut inner = self.lock();
        inner.is_closed |= inner.owed.is_empty();
        inner.is_closed
    }

    /// Notes a delivery.
    pub fn delivered(&self) {
        self.lock().delivered_at = Instant::now();
    }

    /// The time since the last delivery.
    pub fn silence(&self) -> Duration {
        self.lock().delivered_at.elapsed()
    }

    /// The time since an outstanding item was last resolved.
    pub fn stands_still(&self) -> Duration {
        self.lock().paid_at.elapsed()
    }

    pub fn owed(&self) -> u64 {
        self.lock().owed.len() as u64
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Ledger {
    fn default() -> Self {
        Ledger::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chaos seed 441438: a check committed an unacknowledged half message while the consumers stopped.
    #[test]
    fn no_transaction_ends_while_the_run_ends() {
        let ledger = Ledger::new();
        let [early, late] = [0, 1].map(|sequence| Value::Sent { producer: 1, sequence });
        assert!(ledger.owe_if_open(Obligation::End, early));
        assert!(!ledger.try_close());
        ledger.pay(Obligation::End, early);
        assert!(ledger.try_close());
        assert!(!ledger.owe_if_open(Obligation::End, late));
        assert_eq!(ledger.owed(), 0);
    }
}
