//! Checks that two clients never hold the lock of one queue at the same time.
//!
//! ```text
//!   lock request ──── response ═════ certainly held ═════ first unlock request ──── response
//!        └─────────────── at most TRUSTED_MS ───────────────┘
//! ```
//!
//! The broker decides between a request and its response. An unlock without a response may take effect at any later
//! time, so a client never locks after it. Locks expire by a monotonic clock, so a wrong wall clock excuses nothing.

use std::collections::BTreeMap;

use crate::check::Findings;
use crate::check::messages::view::MessageView;
use crate::history::PartitionKey;
use crate::history::remoting::RemotingEvent;

/// How long the Java client relies on a lock. The broker keeps it twice as long.
const TRUSTED_MS: u64 = 30_000;

/// A period in which a client certainly held a lock.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Hold {
    from_ms: u64,
    until_ms: u64,
    client: u64,
}

pub fn check(view: &MessageView, findings: &mut Findings) {
    for (partition_key, mut holds) in holds(view) {
        holds.sort_unstable();
        for (at, first) in holds.iter().enumerate() {
            let mut overlapping = holds[at + 1..].iter().take_while(|later| later.from_ms < first.until_ms);
            if let Some(second) = overlapping.find(|later| later.client != first.client) {
                let text = format!(
                    "partition {}: client {} got the lock at {} ms, while client {} held it from {} to {} ms",
                    partition_key.partition, second.client, second.from_ms, first.client, first.from_ms, first.until_ms
                );
                findings.of_message("queue_locks", view, partition_key.topic, text);
            }
        }
    }
}

fn holds(view: &MessageView) -> BTreeMap<PartitionKey, Vec<Hold>> {
    let mut unlocks: BTreeMap<(PartitionKey, u64), u64> = BTreeMap::new();
    for event in &view.remoting {
        if let RemotingEvent::Unlocking { time_ms, partition_key, client } = **event {
            unlocks.entry((partition_key, client)).or_insert(time_ms);
        }
    }
    let mut holds: BTreeMap<PartitionKey, Vec<Hold>> = BTreeMap::new();
    for event in &view.remoting {
        if let RemotingEvent::Locked { start_ms, time_ms, partition_key, client, is_granted: true } = **event {
            let until_ms =
                unlocks.get(&(partition_key, client)).copied().unwrap_or(u64::MAX).min(start_ms + TRUSTED_MS);
            if time_ms <= until_ms {
                holds.entry(partition_key).or_default().push(Hold { from_ms: time_ms, until_ms, client });
            }
        }
    }
    holds
}

#[cfg(test)]
mod tests {
    use crate::check::fixture::remoting::PARTITION;
    use crate::check::fixture::{Fixture, finds, passes};
    use crate::history::remoting::RemotingEvent;

    fn with(events: impl IntoIterator<Item = RemotingEvent>) -> Fixture {
        let mut fixture = Fixture::with_remoting();
        events.into_iter().for_each(|event| fixture.push_remoting(event));
        fixture
    }

    fn granted(client: u64, start_ms: u64, time_ms: u64) -> RemotingEvent {
        RemotingEvent::Locked { start_ms, time_ms, partition_key: PARTITION, client, is_granted: true }
    }

    fn unlocking(client: u64, time_ms: u64) -> RemotingEvent {
        RemotingEvent::Unlocking { time_ms, partition_key: PARTITION, client }
    }

    #[test]
    fn second_holder_before_unlock() {
        finds(&with([granted(7, 20_000, 20_010), granted(8, 21_000, 21_010), unlocking(7, 21_011)]), "queue_locks");
    }

    #[test]
    fn grant_may_belong_to_request_from_before_unlock() {
        passes(&with([granted(7, 20_000, 20_010), unlocking(7, 21_005), granted(8, 21_000, 21_010)]));
    }

    #[test]
    fn lock_is_trusted_from_its_last_request() {
        passes(&with([granted(7, 20_000, 23_000), granted(8, 50_000, 50_010)]));
        let renewed = [granted(7, 20_000, 23_000), granted(7, 30_000, 30_010), granted(8, 50_000, 50_010)];
        finds(&with(renewed), "queue_locks");
    }

    #[test]
    fn late_grant_proves_nothing() {
        passes(&with([granted(8, 60_000, 60_010), granted(7, 20_000, 61_000)]));
    }
}
