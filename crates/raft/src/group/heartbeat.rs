//! The timer of a replica: it decides the in-sync replicas, triggers the leader's heartbeats, and pauses openraft's ticks.
//!
//! openraft uses its heartbeat interval as the response timeout, and a leader without responses soon rejects proposals.
//! On a high-latency link an idle broker group would then stall permanently: followers still receive the heartbeats, so
//! none starts an election. openraft's interval is therefore set to the timeout, and this module triggers the
//! heartbeats.
//!
//! openraft's ticks only check the election timeout, and each one wakes the shard. They are paused on the leader, and on
//! a follower that has heard from its leader within the minimum election timeout. No election is due before that time.
//! An unfit node keeps them paused a little longer, so that a fit node wins the election if one can.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use duolog_types::topology::ReplicaId;
use tokio::time::{Instant, sleep_until};

use crate::group::followers::in_sync::{LagChange, Position};
use crate::group::{Leadership, RaftGroup};
use crate::local::fitness::Fitness;
use crate::types::raft_times::RaftTimes;

/// An unfit node stands for election after this many maximum election timeouts without a leader. A fit node stands within two.
const UNFIT_TIMEOUTS: u32 = 4;

/// Heartbeat response timeout, in milliseconds: half a lease.
pub(crate) fn timeout_ms(times: RaftTimes) -> u64 {
    times.election_timeout_min_ms / 2
}

/// Runs until the Raft core stops. The groups of a node share `epoch`, so that their timers expire together.
pub(crate) async fn run(group: Arc<RaftGroup>, epoch: Instant, times: RaftTimes, fitness: Fitness) {
    let interval = Duration::from_millis(times.heartbeat_interval_ms.max(1));
    let (mut leadership, mut is_ticking) = (group.leadership(), true);
    let unfit_delay = Duration::from_millis(times.election_timeout_max_ms) * UNFIT_TIMEOUTS;
    let mut had_leader_at = epoch;
    loop {
        let Leadership { term, is_self: is_leader, .. } = *leadership.borrow_and_update();
        if is_leader {
            decide_in_sync(&group, term);
            if group.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
        let has_leader = is_leader || group.hears_leader();
        let now = Instant::now();
        if has_leader {
            had_leader_at = now;
        }
        let waits = has_leader || !fitness.is_fit() && now < had_leader_at + unfit_delay && group.voter_count() > 1;
        if is_ticking == waits {
            is_ticking = !waits;
            group.raft.runtime_config().tick(is_ticking);
        }
        let phase = Duration::from_nanos_u128((now - epoch).as_nanos() % interval.as_nanos());
        tokio::select! {
            () = sleep_until(now + (interval - phase)) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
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
