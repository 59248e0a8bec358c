//! Offset resets of running consumers. A reset redirects their pulls.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

use duolog_record::group::GroupId;
use duolog_types::{Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A reset that no consumer has seen is dropped after this time.
const RESET_EXPIRATION: Duration = Duration::from_secs(120);

/// The offset resets that running consumers have not seen yet, on the leader of their queues.
#[derive(Default)]
pub(super) struct Resets {
    pending: Mutex<HashMap<(TopicPartition, GroupId), (Offset, Instant)>>,
    changed: Notify,
}

impl Resets {
    /// Sends the group's held or next pull of each partition to an offset.
    pub(super) fn insert(&self, group: &GroupId, offsets: &[(TopicPartition, Offset)]) {
        let (mut pending, now) = (self.pending.lock(), Instant::now());
        pending.retain(|_, (_, at)| now - *at < RESET_EXPIRATION);
        pending.extend(offsets.iter().map(|(partition, offset)| ((*partition, group.clone()), (*offset, now))));
        self.changed.notify_waiters();
    }

    /// Waits for a reset that moves a pull from `offset`. A reset ends when a pull arrives at its offset, because a
    /// response may be lost or go to the queue's former owner.
    pub(super) async fn next(&self, group: &GroupId, partition: TopicPartition, offset: Offset) -> Offset {
        let key = (partition, group.clone());
        loop {
            let changed = self.changed.notified();
            if let Entry::Occupied(reset) = self.pending.lock().entry(key.clone()) {
                let (to, at) = *reset.get();
                if to != offset && at.elapsed() < RESET_EXPIRATION {
                    return to;
                }
                reset.remove();
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn reset_moves_the_pulls_of_its_group_until_one_arrives() {
        let (resets, partition) = (Resets::default(), TopicPartition { topic: TopicId([1; 16]), partition: 0 });
        let [group, other] = ["g", "h"].map(|name| GroupId(name.to_owned()));
        let mut held = Box::pin(resets.next(&group, partition, Offset(9)));
        assert_eq!((&mut held).now_or_never(), None);
        resets.insert(&group, &[(partition, Offset(4))]);
        assert_eq!(resets.next(&other, partition, Offset(9)).now_or_never(), None);
        assert_eq!(held.now_or_never(), Some(Offset(4)));
        let moved = [9, 4, 5].map(|offset| resets.next(&group, partition, Offset(offset)).now_or_never());
        assert_eq!(moved, [Some(Offset(4)), None, None]);
    }
}
