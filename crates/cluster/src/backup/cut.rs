//! The cut of a backup: the last log entry of each broker group at one instant.
//!
//! ```text
//!  group 1   ── hold: entry 70 ──────────┊─── release: still 70 ──▶
//!  group 2   ──────── hold: entry 31 ────┊───────── release: still 31 ──▶
//!                                     the cut
//! ```
//!
//! Invariant: no log has grown between its two calls. The hold only makes that likely, so it may expire at any time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::ThreadSafe;
use duolog_raft::group::proposals::outcome;
use duolog_state::Command;
use duolog_types::{BrokerGroupId, LogIndex, Term};
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::admin::{AdminError, AdminService};
use crate::control::Shared;
use crate::control::calls::{Call, CallOptions, CallResult, Calls};

/// How long the leaders hold proposals if the release does not arrive. It doubles with each failed attempt.
const HOLD_FIRST: Duration = Duration::from_millis(125);
const HOLD_MAX: Duration = Duration::from_secs(2);
/// The attempts span an election, which must not waste the uploads of a backup.
const CUT_LIMIT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

type LogId = (Term, LogIndex);

/// Returns the index of a committed entry per group. If a request is in the cut, so is every entry from before it was sent.
pub(super) async fn take(shared: &Arc<Shared>, groups: &[BrokerGroupId]) -> io::Result<Vec<LogIndex>> {
    let deadline = Instant::now() + CUT_LIMIT;
    let mut hold = HOLD_FIRST;
    loop {
        match attempt(shared, groups, hold).await {
            Ok(cut) => return Ok(cut),
            Err(reason) if Instant::now() >= deadline => {
                return Err(io::Error::other(format!(
                    "{reason}; retry, or use --with-uncommitted if the group cannot commit"
                )));
            }
            Err(reason) => tracing::debug!(reason, "the backup repeats its cut"),
        }
        sleep(hold).await;
        hold = HOLD_MAX.min(2 * hold);
    }
}

async fn attempt(shared: &Arc<Shared>, groups: &[BrokerGroupId], hold: Duration) -> Result<Vec<LogIndex>, String> {
    // No client waits while a leader is missing.
    let check = |group: BrokerGroupId| async move {
        shared.leader_last(group).await.ok_or_else(|| format!("broker group {group} has no leader"))
    };
    try_join_all(groups.iter().copied().map(check)).await?;
    let calls = &Calls(ThreadSafe::new(shared.clone()));
    let held = join_all(groups.iter().map(|&group| calls.call_leader_once(group, HoldProposals { group, hold }))).await;
    let release = |(group, held): (BrokerGroupId, CallResult<HoldProposals>)| async move {
        let released = async { calls.call_leader_once(group, ReleaseProposals { group, last: held? }).await };
        released.await.map_err(|error| format!("broker group {group}: {error}"))
    };
    join_all(groups.iter().copied().zip(held).map(release)).await.into_iter().collect()
}

/// Makes a leader delay its proposals, and returns its last entry.
#[derive(Serialize, Deserialize)]
struct HoldProposals {
    group: BrokerGroupId,
    hold: Duration,
}

impl Call for HoldProposals {
    const NAME: &'static str = "admin.hold_proposals";
    type Service = AdminService;
    type Response = LogId;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(CALL_TIMEOUT)
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let group = service.led_group(self.group)?;
        group.hold_proposals(self.hold).await.ok_or(AdminError::NotLeader(None))
    }
}

/// Ends the hold. If `last` is still the leader's last entry, it returns its index once it is committed.
#[derive(Serialize, Deserialize)]
struct ReleaseProposals {
    group: BrokerGroupId,
    last: LogId,
}

impl Call for ReleaseProposals {
    const NAME: &'static str = "admin.release_proposals";
    type Service = AdminService;
    type Response = LogIndex;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(CALL_TIMEOUT)
    }

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let group = service.group(self.group)?;
        let (term, index) = self.last;
        let last = group.release_proposals().await.ok_or(AdminError::NotLeader(None))?;
        let is_applied = group.applied_next() > index;
        if last != self.last || !group.lease_is_valid(term) {
            return Err(AdminError::Unavailable("its log or its leader has changed during the cut".to_owned()));
        }
        if !is_applied {
            // This command changes nothing. It ends a delayed flush, and its commit proves that of the entries before it.
            let proposal = group.proposal(&Command::RaiseLevel(group.feature_level()));
            let committed = async { outcome(group.propose_as(term, proposal).await.ok()?.await.ok()?).ok() };
            committed.await.ok_or(AdminError::NotLeader(None))?;
        }
        Ok(index)
    }
}

pub(crate) fn register(calls: &Calls) {
    let service = Arc::new(AdminService(calls.0.clone()));
    calls.register::<HoldProposals>(&service);
    calls.register::<ReleaseProposals>(&service);
}
