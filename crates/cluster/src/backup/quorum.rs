//! The broker groups that a partial backup leaves out.

use std::time::Duration;

use duolog_node::Backoff;
use duolog_types::BrokerGroupId;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::control::Shared;

/// A group counts as having no quorum after this time without a leader, and after at least this many election timeouts.
const WAIT_MIN: Duration = Duration::from_secs(15);
const ELECTION_TIMEOUTS: u64 = 8;

/// The data groups that get no leader for far longer than an election takes.
pub(super) async fn groups_without(shared: &Shared) -> Vec<BrokerGroupId> {
    let elections = Duration::from_millis(ELECTION_TIMEOUTS * shared.options.times.election_timeout_max_ms);
    let deadline = Instant::now() + WAIT_MIN.max(elections);
    let await_leader = |group: BrokerGroupId| async move {
        let mut backoff = Backoff::until(deadline);
        while shared.leader_last(group).await.is_none() {
            if !backoff.wait().await {
                return Some(group);
            }
        }
        None
    };
    let waits: Vec<_> = shared.topology().data_groups().map(await_leader).collect();
    join_all(waits).await.into_iter().flatten().collect()
}
