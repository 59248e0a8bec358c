//! The leader's side of renewals. A renewal extends the lease of an idle broker group, and passes no Raft core.
//!
//! A follower is *settled* when a heartbeat has shown that it has applied the whole log. Renewals replace the heartbeats while all
//! followers are settled and accept each renewal before the next. The follower's side is [`crate::group::election`].
//!
//! openraft's own lease expires meanwhile, and it would reject proposals. See [`RaftGroup::wake_core`].

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::heartbeats::WeakHeartbeatLane;
use crate::group::RaftGroup;
use crate::group::followers::in_sync::InSyncTracker;
use crate::group::followers::lease::{Lease, Support};
use crate::transport::codec::proto;

/// A follower that has applied the log before `log_next`.
pub(super) struct Settled {
    pub(super) lane: WeakHeartbeatLane,
    pub(super) term: u64,
    pub(super) log_next: u64,
    /// Whether it has accepted the last renewal.
    pub(super) has_accepted: bool,
}

/// The renewals of one broker group.
pub(crate) struct Renewals {
    group: u32,
    lease: Arc<Lease>,
    in_sync: Arc<InSyncTracker>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    settled: BTreeMap<u64, Settled>,
    /// Renewals were sent since the core was last woken.
    is_core_asleep: bool,
    wake_count: u64,
}

/// A renewal for one follower.
pub(super) struct Renewal {
    source: Arc<Renewals>,
    replica: u64,
    term: u64,
    log_next: u64,
}

impl Renewals {
    pub(crate) fn new(group: u32, lease: Arc<Lease>, in_sync: Arc<InSyncTracker>) -> Self {
        Self { group, lease, in_sync, inner: Mutex::default() }
    }

    pub(super) fn settle(&self, replica: u64, settled: Settled) {
        self.inner.lock().settled.insert(replica, settled);
    }

    pub(super) fn unsettle(&self, replica: u64) {
        self.inner.lock().settled.remove(&replica);
    }

    /// Stops the renewals until a heartbeat has passed all Raft cores.
    pub(crate) fn suspend(&self) {
        self.inner.lock().settled.clear();
    }

    /// Rises when the next heartbeat to each follower needs only a local response.
    pub(super) fn wake_count(&self) -> u64 {
        self.inner.lock().wake_count
    }

    /// Sends a renewal to each follower. Returns `false` if the group needs a heartbeat instead.
    pub(crate) fn send(self: &Arc<Self>, term: u64, log_next: u64, mut followers: impl Iterator<Item = u64>) -> bool {
        let mut inner = self.inner.lock();
        let is_ready = |settled: &Settled| settled.has_accepted && (settled.term, settled.log_next) == (term, log_next);
        inner.settled.retain(|_, settled| is_ready(settled));
        if !followers.all(|replica| inner.settled.contains_key(&replica)) || !self.in_sync.renew(term, Instant::now()) {
            return false;
        }
        inner.is_core_asleep = true;
        inner.settled.iter_mut().all(|(&replica, settled)| {
            settled.has_accepted = false;
            settled.lane.renew(Renewal { source: self.clone(), replica, term, log_next })
        })
    }
}

impl Renewal {
    pub(super) fn to_wire(&self) -> proto::Renewal {
        proto::Renewal { group: self.source.group, replica: self.replica, term: self.term }
    }

    /// Records that the follower has accepted it.
    pub(super) fn accepted(&self, sent_at: Instant, now: Instant, support: Support) {
        let Renewals { lease, in_sync, inner, .. } = &*self.source;
        lease.confirmed(self.term, self.replica, sent_at, support);
        lease.note_round_trip(self.replica, now - sent_at);
        in_sync.responded(self.replica, self.log_next, now);
        if let Some(settled) = inner.lock().settled.get_mut(&self.replica) {
            settled.has_accepted = true;
        }
    }
}

impl RaftGroup {
    /// Prepares the Raft core for a write.
    ///
    /// After renewals it triggers a heartbeat, to which this node responds for each follower that has recently confirmed it. So
    /// the write waits for no round trip. This extends only openraft's lease, on which no read and no acknowledgement relies.
    ///
    /// While the followers are only slow, it waits for their response. The core would reject the write.
    pub(in crate::group) async fn wake_core(&self) {
        let is_asleep = {
            let mut inner = self.renewals.inner.lock();
            inner.settled.clear();
            inner.is_core_asleep
        };
        if (is_asleep || !self.lease_is_valid(self.current_leadership().term)) && self.leads_quorum(Instant::now()) {
            // After a timeout the core rejects the write. The box keeps the futures of all proposals small.
            let _ = Box::pin(timeout(self.times.lease(), self.refresh_core_lease())).await;
            let mut inner = self.renewals.inner.lock();
            inner.settled.clear();
            inner.is_core_asleep = false;
        }
    }

    async fn refresh_core_lease(&self) {
        let mut metrics = self.raft.data_metrics();
        if self.has_fresh_core_lease() {
            return;
        }
        self.renewals.inner.lock().wake_count += 1;
        // The write reports a stopped core.
        let _ = self.raft.trigger().heartbeat().await;
        while !self.has_fresh_core_lease() && metrics.changed().await.is_ok() {}
    }

    fn has_fresh_core_lease(&self) -> bool {
        let confirmed_at = self.raft.data_metrics().borrow_watched().last_quorum_acked;
        confirmed_at.is_some_and(|at| at.into_inner().elapsed() < self.times.lease() / 2)
    }
}
