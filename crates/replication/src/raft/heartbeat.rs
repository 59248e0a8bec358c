//! Leader heartbeat timer.
//!
//! openraft uses its heartbeat interval as the response timeout, and a leader without responses soon rejects proposals.
//! On a high-latency link an idle broker group would then stall permanently: followers still receive the heartbeats, so
//! none starts an election. openraft's interval is therefore set to the timeout, and this module triggers the
//! heartbeats.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::model::raft_times::RaftTimes;
use crate::raft::group::{GroupRaft, Leadership};

/// Heartbeat response timeout, in milliseconds: half a lease.
pub(crate) fn timeout_ms(times: RaftTimes) -> u64 {
    times.election_timeout_min_ms / 2
}

/// Sends heartbeats while this node is the leader. Returns when the Raft core stops.
pub(crate) async fn beat(raft: GroupRaft, mut leadership: watch::Receiver<Leadership>, interval: Duration) {
    while leadership.wait_for(|now| now.is_self).await.is_ok() && raft.trigger().heartbeat().await.is_ok() {
        sleep(interval).await;
    }
}
