//! The timer of a leader: it decides the in-sync replicas, and triggers the heartbeats.
//!
//! openraft uses its heartbeat interval as the response timeout, and a leader without responses soon rejects proposals.
//! On a high-latency link an idle broker group would then stall permanently: followers still receive the heartbeats, so
//! none starts an election. openraft's interval is therefore set to the timeout, and this module triggers the
//! heartbeats. An idle broker group sends renewals in place of most heartbeats.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use duolog_types::topology::ReplicaId;
use tokio::time::{Instant, sleep_until};

use crate::group::RaftGroup;
use crate::group::followers::in_sync::{LagChange, Position};

/// A broker group is idle after this time without a new entry.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Renewals are sent half as often as heartbeats, if that interval exceeds neither this time nor half a lease.
const IDLE_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// How often an idle group sends a heartbeat. It shows that the Raft cores work, and repeats the in-sync replicas.
const CORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the Raft core stops. The groups of a node share `epoch`, so that their timers expire together.
pub(crate) async fn run(group: Arc<RaftGroup>, epoch: Instant) {
    let interval = Duration::from_millis(group.times.heartbeat_interval_ms.max(1));
    // A multiple of the interval, so that idle and busy groups share their wake-ups.
    let idle_interval =
        if 2 * interval <= IDLE_INTERVAL_MAX.min(group.times.lease() / 2) { 2 * interval } else { interval };
    let mut leadership = group.leadership();
    let round_down =
        |time: Instant, step: Duration| time - Duration::from_nanos_u128((time - epoch).as_nanos() % step.as_nanos());
    let mut core_check_at = epoch;
    let mut log_end = None;
    let mut appended_at = epoch;
    let mut has_renewed = false;
    loop {
        let Ok(term) = leadership.wait_for(|known| known.is_self).await.map(|known| known.term) else { return };
        let now = Instant::now();
        let mut wake_at = round_down(now, interval) + interval;
        let log_next = group.last_entry().map_or(0, |(_, index)| index.0 + 1);
        if log_end.replace((term, log_next)) != Some((term, log_next)) {
            appended_at = now;
        }
        if now >= core_check_at {
            // This heartbeat takes the place of a renewal.
            if has_renewed && appended_at < now {
                wake_at = round_down(now, idle_interval) + idle_interval;
            }
            core_check_at = round_down(now, CORE_CHECK_INTERVAL) + CORE_CHECK_INTERVAL;
            group.renewals.suspend();
        }
        has_renewed = now >= appended_at + group.idle_after && renew(&group, term, log_next);
        if has_renewed {
            wake_at = round_down(now, idle_interval) + idle_interval;
        } else {
            decide_in_sync(&group, term);
            if group.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = sleep_until(wake_at) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends renewals. Returns `false` if the group needs a heartbeat instead.
fn renew(group: &RaftGroup, term: Term, log_next: u64) -> bool {
    let stored = group.membership();
    // The core of a sole voter has no lease that could show that it is awake.
    let needs_followers = matches!(stored.get_joint_config().as_slice(), [voters] if voters.len() > 1);
    let followers = stored.nodes().map(|(id, _)| *id).filter(|id| *id != group.replica_id().0);
    needs_followers && group.lease_is_valid(term) && group.renewals.send(term.0, log_next, followers)
}

fn decide_in_sync(group: &RaftGroup, term: Term) {
    let marks = group.marks.get();
    let received_next =
        |node: u64| marks.get(&node).filter(|mark| mark.term == term.0).map_or(0, |mark| mark.index + 1);
    let voters = group.voting_replicas().into_iter().flatten().map(|id| (id.0, received_next(id.0))).collect();
    // A new leader's watermarks start at zero.
    let committed_next = group.applied_next().0.max(group.watermarks.borrow().committed_next);
    let log_next = group.log().last().map_or(committed_next, |(_, index)| index.0 + 1);
    let broker_group = group.id();
    for (replica, change) in
        group.in_sync.decide(term.0, &voters, Position { log_next, committed_next }, Instant::now())
    {
        let peer = ReplicaId(replica).node().0;
        match change {
            LagChange::Began => tracing::warn!(%broker_group, peer, "replica is lagging: it is not in sync"),
            LagChange::Ended => tracing::info!(%broker_group, peer, "replica has caught up"),
        }
    }
}
