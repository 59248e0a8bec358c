//! The queue locks of a broker group, as its leader sees them in one term.
//!
//! Owners are replicated, and renewals are not. A new leader therefore treats every lock as just renewed.
//!
//! The caller MUST report a decision only after all [changes](LockTable::take_changes) so far are applied, and only
//! while the leader's lease is valid. If it cannot apply them, it MUST drop the table. Times are milliseconds of a
//! monotonic clock.

use std::collections::BTreeMap;

use duolog_record::group::GroupId;
use duolog_state::command::LockChange;
use duolog_state::rows::LockRow;
use duolog_types::TopicPartition;

/// A lock expires this long after its last renewal, as in RocketMQ. Clients trust a lock for half of that time.
pub const LOCK_MS: u64 = 60_000;
/// Maximum locks of a partition: one per consumer group.
pub const LOCKS_PER_PARTITION_MAX: usize = 1_000;
/// Maximum locks of a broker group. The leader keeps them all in memory.
pub const LOCKS_MAX: usize = 250_000;

/// The result of a request for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The consumer holds the lock.
    Granted,
    /// Another consumer of the group holds it.
    HeldByOther,
    /// The partition or the broker group has too many locks.
    LimitReached,
}

#[derive(Debug)]
struct Lock {
    owner: String,
    expires_ms: u64,
}

/// All locks of a broker group.
#[derive(Debug, Default)]
pub struct LockTable {
    /// No inner map is empty.
    partitions: BTreeMap<TopicPartition, BTreeMap<GroupId, Lock>>,
    count: usize,
    changes: Vec<LockChange>,
}

impl LockTable {
    /// Starts from the applied rows, after all earlier terms are applied.
    #[must_use]
    pub fn new(rows: Vec<(TopicPartition, GroupId, LockRow)>, now_ms: u64) -> Self {
        let mut table = Self { count: rows.len(), ..Self::default() };
        for (partition, group, LockRow { owner }) in rows {
            table.partitions.entry(partition).or_default().insert(group, Lock { owner, expires_ms: now_ms + LOCK_MS });
        }
        table
    }

    /// Whether there are no locks.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Takes or renews a lock.
    pub fn lock(&mut self, partition: TopicPartition, group: &GroupId, owner: &str, now_ms: u64) -> Decision {
        let expires_ms = now_ms + LOCK_MS;
        let of_partition = self.partitions.get(&partition).map_or(0, BTreeMap::len);
        match self.partitions.get_mut(&partition).and_then(|locks| locks.get_mut(group)) {
            Some(lock) if lock.owner == owner => {
                lock.expires_ms = expires_ms;
                return Decision::Granted;
            }
            Some(lock) if now_ms < lock.expires_ms => return Decision::HeldByOther,
            Some(_) => {}
            None if of_partition >= LOCKS_PER_PARTITION_MAX || self.count >= LOCKS_MAX => {
                return Decision::LimitReached;
            }
            None => self.count += 1,
        }
        let lock = Lock { owner: owner.to_owned(), expires_ms };
        self.partitions.entry(partition).or_default().insert(group.clone(), lock);
        self.changes.push(LockChange { partition, group: group.clone(), owner: Some(owner.to_owned()) });
        Decision::Granted
    }

    /// Releases a lock if this consumer holds it.
    pub fn unlock(&mut self, partition: TopicPartition, group: &GroupId, owner: &str) {
        let lock = self.partitions.get(&partition).and_then(|locks| locks.get(group));
        if lock.is_some_and(|lock| lock.owner == owner) {
            self.remove(partition, group.clone());
        }
    }

    /// Releases all expired locks.
    pub fn expire(&mut self, now_ms: u64) {
        let mut expired = Vec::new();
        for (partition, locks) in &self.partitions {
            let groups = locks.iter().filter(|(_, lock)| lock.expires_ms <= now_ms);
            expired.extend(groups.map(|(group, _)| (*partition, group.clone())));
        }
        for (partition, group) in expired {
            self.remove(partition, group);
        }
    }

    /// The changes of owners since the last call, in order.
    pub fn take_changes(&mut self) -> Vec<LockChange> {
        std::mem::take(&mut self.changes)
    }

    fn remove(&mut self, partition: TopicPartition, group: GroupId) {
        let locks = self.partitions.get_mut(&partition).expect("the caller has found the lock");
        locks.remove(&group);
        if locks.is_empty() {
            self.partitions.remove(&partition);
        }
        self.count -= 1;
        self.changes.push(LockChange { partition, group, owner: None });
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::Decision::{Granted, HeldByOther, LimitReached};
    use super::*;

    const P: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

    fn group(number: usize) -> GroupId {
        GroupId(number.to_string())
    }

    fn change(number: usize, owner: Option<&str>) -> LockChange {
        LockChange { partition: P, group: group(number), owner: owner.map(str::to_owned) }
    }

    #[test]
    fn lock_has_one_owner_until_it_expires_and_renewals_are_not_replicated() {
        let mut table = LockTable::default();
        for (owner, now_ms, decision, is_change) in [
            ("a", 0, Granted, true),
            ("b", 1, HeldByOther, false),
            ("a", 10, Granted, false),
            ("b", LOCK_MS + 9, HeldByOther, false),
            ("b", LOCK_MS + 10, Granted, true),
            ("a", LOCK_MS + 11, HeldByOther, false),
        ] {
            assert_eq!(table.lock(P, &group(0), owner, now_ms), decision, "{owner} at {now_ms}");
            assert_eq!(table.take_changes(), Vec::from_iter(is_change.then(|| change(0, Some(owner)))));
        }
        assert_eq!(table.lock(P, &group(1), "a", LOCK_MS + 11), Granted, "groups are independent");
    }

    #[test]
    fn only_the_owner_releases_a_lock() {
        let mut table = LockTable::default();
        table.lock(P, &group(0), "a", 0);
        table.unlock(P, &group(0), "b");
        assert_eq!(table.lock(P, &group(0), "b", 0), HeldByOther);
        table.unlock(P, &group(0), "a");
        table.unlock(P, &group(0), "a");
        assert!(table.is_empty());
        assert_eq!(table.take_changes(), [change(0, Some("a")), change(0, None)]);
    }

    #[test]
    fn new_leader_keeps_locks_for_a_full_period_and_then_removes_abandoned_ones() {
        let rows = [0, 1].map(|number| (P, group(number), LockRow { owner: "a".to_owned() }));
        let mut table = LockTable::new(rows.to_vec(), 500);
        table.expire(LOCK_MS + 499);
        assert_eq!(table.lock(P, &group(0), "b", LOCK_MS + 499), HeldByOther);
        assert_eq!(table.lock(P, &group(0), "a", LOCK_MS + 499), Granted);
        table.expire(LOCK_MS + 500);
        assert_eq!(table.take_changes(), [change(1, None)]);
    }

    #[test]
    fn limits_reject_only_new_locks() {
        let mut table = LockTable::default();
        let partition = |number: usize| TopicPartition { partition: (number / LOCKS_PER_PARTITION_MAX) as u32, ..P };
        for number in 0..LOCKS_MAX {
            if number == LOCKS_PER_PARTITION_MAX {
                assert_eq!(table.lock(P, &group(number), "a", 0), LimitReached);
            }
            assert_eq!(table.lock(partition(number), &group(number), "a", 0), Granted);
        }
        assert_eq!(table.lock(partition(LOCKS_MAX), &group(0), "a", 0), LimitReached);
        assert_eq!(table.lock(P, &group(0), "a", 0), Granted);
        table.unlock(P, &group(0), "a");
        assert_eq!(table.lock(partition(LOCKS_MAX), &group(0), "a", 0), Granted);
    }
}
