//! Leader balancer. Each group has a preferred leader, and leadership returns to it once it has caught up.
//!
//! An unfit leader transfers its groups at once, but only to a fitter node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_node::fitness::{UnfitReason, UnfitReasons};
use duolog_raft::group::RaftGroup;
use duolog_raft::group::membership::MemberView;
use duolog_raft::transport::codec::{self, proto};
use duolog_types::NodeId;
use futures_util::future::join_all;

use crate::control::Shared;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum lag of a leadership transfer target, in entries.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// Consecutive checks that must find the preferred leader ready. Keeps leadership away from a flapping node.
pub(crate) const STEADY_CHECKS: u32 = 3;
/// Attempts of an admin command to find an electable voter.
const ELECTABLE_CHECKS: u32 = 4;

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut steady = std::collections::BTreeMap::new();
    let mut fitness = shared.fitness.subscribe();
    loop {
        let is_tick = tokio::select! {
            biased;
            _ = tick.tick() => true,
            Ok(()) = fitness.changed() => false,
        };
        if !shared.fitness.is_fit() && !shared.system().injected_bugs().unfit_leaders() {
            join_all(shared.groups().as_slice().iter().map(|group| transfer_to_fitter(&shared, group))).await;
        }
        if !is_tick {
            continue;
        }
        for group in shared.groups().as_slice() {
            let checks = steady.entry(group.id()).or_insert(0);
            let ready = transfer_targets(&shared, group).await;
            *checks = if ready.is_empty() { 0 } else { *checks + 1 };
            if *checks >= STEADY_CHECKS {
                *checks = 0;
                tracing::info!(broker_group = %group.id(), to = %ready[0], "transferring leadership to the preferred leader");
                group.transfer_to_any(ready).await;
            }
        }
        shared.balancer_rounds.fetch_add(1, Ordering::Relaxed);
    }
}

/// Transfers a group that this unfit node leads to a voter that has only some of its reasons, or none. Leadership therefore
/// never circles among unfit nodes. A hung disk serves nothing, so any node without one is fitter.
async fn transfer_to_fitter(shared: &Shared, group: &RaftGroup) {
    if !group.leadership().borrow().is_self || group.is_suspended() {
        return;
    }
    let members = group.members();
    let own = shared.fitness.reasons();
    let is_fitter = |other: &UnfitReasons| {
        let has_fewer = other.len() < own.len() && other.keys().all(|reason| own.contains_key(reason));
        has_fewer || own.contains_key(&UnfitReason::Flush) && !other.contains_key(&UnfitReason::Flush)
    };
    let mut targets = successors(shared, group, &members, is_fitter).await;
    retain_electable(shared, group, &members, &mut targets).await;
    if let Some(to) = group.transfer_to_any(targets).await {
        tracing::info!(broker_group = %group.id(), %to, "transferred leadership, because this node is unfit");
    }
}

/// Transfers a group that this node leads to its preferred leader. Waits for the transfer, with a timeout.
///
/// # Errors
/// The reason why leadership was not transferred.
pub(crate) async fn transfer_to_preferred(shared: &Shared, group: &RaftGroup) -> Result<(), String> {
    let members = group.members();
    let preferred = group.voters_by_preference().first().copied();
    let preferred = preferred.ok_or_else(|| format!("broker group {} has no voters yet", group.id()))?;
    if !group.leadership().borrow().is_self {
        return Err(format!("node {} no longer leads broker group {}", shared.node_id(), group.id()));
    }
    if preferred == shared.node_id() {
        return Ok(());
    }
    if !is_ready(shared, group, &members, preferred).await {
        return Err(format!(
            "node {preferred} is unreachable, drained, lagging or unfit to lead: broker group {} keeps its leader",
            group.id()
        ));
    }
    if !can_be_elected(shared, group, &members, preferred).await {
        return Err(format!(
            "disk flushes are currently too slow to elect node {preferred} as leader of broker group {}",
            group.id()
        ));
    }
    group.transfer_leadership(preferred).await.map_err(|error| error.to_string())
}

/// Returns the preferred leader if it is ready to take over from this node. If this node is drained, returns
/// all ready voters, best first.
async fn transfer_targets(shared: &Shared, group: &RaftGroup) -> Vec<NodeId> {
    if !group.leadership().borrow().is_self {
        return Vec::new();
    }
    let members = group.members();
    let mut targets = if shared.drain.avoids_leadership() {
        successors(shared, group, &members, |_| true).await
    } else {
        ready_preferred(shared, group, &members).await.into_iter().collect()
    };
    retain_electable(shared, group, &members, &mut targets).await;
    targets
}

/// The most preferred voter that is not drained, if it is another node, is fit and has caught up.
async fn ready_preferred(shared: &Shared, group: &RaftGroup, members: &[MemberView]) -> Option<NodeId> {
    for voter in group.voters_by_preference() {
        if voter == shared.node_id() {
            break;
        }
        let status = status_if_ready(shared, group, members, voter).await?;
        if !status.drained {
            return (status.unfit.is_empty() && has_caught_up(shared, voter).await).then_some(voter);
        }
    }
    None
}

/// The other voters that are ready, are not drained and have acceptable reasons. Those that accept records come first, then
/// the fittest, then those that have caught up in all groups, then the preferred ones.
async fn successors(
    shared: &Shared,
    group: &RaftGroup,
    members: &[MemberView],
    is_acceptable: impl Fn(&UnfitReasons) -> bool,
) -> Vec<NodeId> {
    let mut ranked = Vec::new();
    for voter in group.voters_by_preference() {
        if voter == shared.node_id() {
            continue;
        }
        let Some(status) = status_if_ready(shared, group, members, voter).await else { continue };
        let unfit = codec::unfit_from_wire(&status.unfit);
        if !status.drained && is_acceptable(&unfit) {
            let lags = !has_caught_up(shared, voter).await;
            ranked.push(((unfit.contains_key(&UnfitReason::Disk), unfit.len(), lags), voter));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, voter)| voter).collect()
}

/// A working leader is not given up for a node that may never be elected.
async fn retain_electable(shared: &Shared, group: &RaftGroup, members: &[MemberView], targets: &mut Vec<NodeId>) {
    if !targets.is_empty() {
        let electable = electable(shared, group, members).await;
        targets.retain(|node| electable.contains(node));
    }
}

/// Whether a node has caught up in the system group, and in the local groups in which it votes. A leader needs the topics, and a
/// node that still recovers is busy.
async fn has_caught_up(shared: &Shared, node: NodeId) -> bool {
    for group in shared.groups().as_slice() {
        if !group.id().is_system() && !group.member(node).is_some_and(|view| view.voter) {
            continue;
        }
        let own_next = group.applied().borrow().map_or(0, |mark| mark.index + 1);
        let status = status_if_ready(shared, group, &group.members(), node).await;
        if !status.is_some_and(|status| !status.recovering && status.applied_next + LAG_ENTRIES_MAX >= own_next) {
            return false;
        }
    }
    true
}

async fn can_be_elected(shared: &Shared, group: &RaftGroup, members: &[MemberView], node: NodeId) -> bool {
    electable(shared, group, members).await.contains(&node)
}

/// Returns the voters that can persist a vote in time. Empty if they are not a majority, since no election could
/// succeed.
pub(crate) async fn electable(shared: &Shared, group: &RaftGroup, members: &[MemberView]) -> Vec<NodeId> {
    let voters: Vec<&MemberView> = members.iter().filter(|view| view.voter).collect();
    let requested = voters.iter().map(|view| shared.flushes_in_time(group, view.node_id, &view.member));
    let responses = join_all(requested).await;
    let in_time: Vec<NodeId> =
        voters.iter().zip(responses).filter(|(_, in_time)| *in_time).map(|(view, _)| view.node_id).collect();
    if 2 * in_time.len() > voters.len() { in_time } else { Vec::new() }
}

/// Like [`electable`], but retries in case the disks are briefly busy.
async fn soon_electable(shared: &Shared, group: &RaftGroup, members: &[MemberView]) -> Vec<NodeId> {
    for _ in 1..ELECTABLE_CHECKS {
        let electable = electable(shared, group, members).await;
        if !electable.is_empty() {
            return electable;
        }
    }
    electable(shared, group, members).await
}

/// Whether a voter has caught up, is not drained and is fit.
async fn is_ready(shared: &Shared, group: &RaftGroup, members: &[MemberView], node: NodeId) -> bool {
    let status = status_if_ready(shared, group, members, node).await;
    status.is_some_and(|status| !status.drained && status.unfit.is_empty()) && has_caught_up(shared, node).await
}

/// Returns a member's status if it is reachable, has caught up and may vote.
async fn status_if_ready(
    shared: &Shared,
    group: &RaftGroup,
    members: &[MemberView],
    node: NodeId,
) -> Option<proto::ReplicaStatusReply> {
    let view = members.iter().find(|view| view.node_id == node)?;
    let status = shared.query_status(group.id(), node, &view.member).await?;
    let own_last = group.log().last().map_or(0, |(_, index)| index.0);
    let its_last = status.flushed.map_or(0, |id| id.index);
    // A leader appends to its own log regardless of its disk state.
    let takes_entries = node == shared.node_id() || status.disk() != proto::DiskState::Exhausted;
    (!status.guarded && takes_entries && its_last + LAG_ENTRIES_MAX >= own_last).then_some(status)
}

/// Transfers every group that this node leads to a voter with the complete log, preferably a fit one.
/// Used for planned shutdown and for draining.
pub(crate) async fn transfer_all_leaderships(shared: &Arc<Shared>) {
    for group in shared.groups().as_slice() {
        if !group.leadership().borrow().is_self {
            continue;
        }
        let members = group.members();
        let mut ready = successors(shared, group, &members, |_| true).await;
        // Unless this node is stopping, do not give up a working leader for a node that cannot be elected.
        if !shared.drain.is_stopping() && !ready.is_empty() {
            let electable = soon_electable(shared, group, &members).await;
            ready.retain(|node| electable.contains(node));
        }
        // If the transfer fails, the other nodes elect a leader after the lease expires.
        group.transfer_to_any(ready).await;
    }
}
