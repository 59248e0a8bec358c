//! The suspension of a leader that has lost its quorum.
//!
//! A suspended leader serves no client, and its node does not name it. It stays the leader in Raft, so it resumes without an
//! election if its followers return. Safety never depends on a suspension, only on the lease.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::Term;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::group::RaftGroup;

/// A leader is suspended after this many maximum election timeouts without a response of a quorum. The others have elected
/// a successor by then. A pause of the process counts as one timeout.
const SILENT_TIMEOUTS: u32 = 5;

/// The suspension of one replica.
#[derive(Default)]
pub(super) struct Suspension {
    is_on: watch::Sender<bool>,
    /// The highest term that a leader has announced to this node.
    announced_term: watch::Sender<Term>,
}

impl RaftGroup {
    /// Whether this replica is a suspended leader.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        *self.suspension.is_on.borrow()
    }

    /// Watches [`Self::is_suspended`].
    #[must_use]
    pub fn suspension(&self) -> watch::Receiver<bool> {
        self.suspension.is_on.subscribe()
    }

    /// Runs `future`. Drops it and returns `None` if it must wait while this replica is suspended.
    pub async fn unless_suspended<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut suspension = self.suspension();
        tokio::select! {
            biased;
            output = future => Some(output),
            _ = suspension.wait_for(|is_on| *is_on) => None,
        }
    }

    /// Records that `term` has a leader, which suspends the leader of an earlier term. The Raft core steps down only after it has
    /// flushed the new term, so on a hung disk it never does.
    pub fn note_announced_term(&self, term: Term) {
        self.suspension.announced_term.send_if_modified(|known| std::mem::replace(known, term.max(*known)) < term);
    }
}

/// Runs until the Raft core stops.
pub(crate) async fn run(group: Arc<RaftGroup>) {
    let mut leadership = group.leadership();
    loop {
        let current = *leadership.borrow_and_update();
        group.suspension.is_on.send_if_modified(std::mem::take);
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = check_quorum(&group, current.term), if current.is_self => {}
        }
    }
}

/// Suspends and resumes the leader of `term`. It never returns.
async fn check_quorum(group: &RaftGroup, term: Term) {
    let broker_group = group.id();
    let interval = Duration::from_millis(group.times.heartbeat_interval_ms.max(1));
    let mut announced_term = group.suspension.announced_term.subscribe();
    loop {
        let cause = tokio::select! {
            biased;
            _ = announced_term.wait_for(|announced| *announced > term && !group.lease_is_valid(term)) => {
                "another node leads a later term"
            }
            () = wait_for_silence(group, term) => "no quorum responds",
        };
        tracing::info!(%broker_group, %term, "suspended leadership: {cause}");
        group.suspension.is_on.send_replace(true);
        while !group.lease_is_valid(term) {
            sleep(interval).await;
        }
        tracing::info!(%broker_group, %term, "resumed leadership");
        group.suspension.is_on.send_replace(false);
    }
}

/// The response to an append counts even if it is too late for the lease. That to a heartbeat counts only within its timeout.
async fn wait_for_silence(group: &RaftGroup, term: Term) {
    let mut silent_timeouts = 0;
    while silent_timeouts < SILENT_TIMEOUTS {
        let before = group.lease.confirmed_by_quorum();
        sleep(group.times.silence_max()).await;
        let is_silent = group.lease.confirmed_by_quorum() == before && !group.lease_is_valid(term);
        silent_timeouts = if is_silent { silent_timeouts + 1 } else { 0 };
    }
}
