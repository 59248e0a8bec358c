//! Leader balancer. Each group has a preferred leader, and leadership returns to it once it has caught up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_types::NodeId;
use futures_util::future::join_all;

use crate::cluster::Shared;
use crate::raft::group::{MemberView, RaftGroup, by_preference};
use crate::transport::codec::proto;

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
    loop {
        tick.tick().await;
        for group in shared.groups() {
            let checks = steady.entry(group.id()).or_insert(0);
            let ready = transfer_targets(&shared, group).await;
            *checks = if ready.is_empty() { 0 } else { *checks + 1 };
            if *checks >= STEADY_CHECKS {
                *checks = 0;
                tracing::info!(broker_group = %group.id(), to = ?ready, "transferring leadership to the preferred leader");
                group.transfer_to_any(ready).await;
            }
        }
        shared.balancer_rounds.fetch_add(1, Ordering::Relaxed);
    }
}

/// Transfers a group that this node leads to its preferred leader. Waits for the transfer, with a timeout.
///
/// # Errors
/// The reason why leadership was not transferred.
pub(crate) async fn transfer_to_preferred(shared: &Shared, group: &RaftGroup) -> Result<(), String> {
    let members = group.members();
    let preferred = by_preference(group.id(), &members).first().copied();
    let preferred = preferred.ok_or_else(|| format!("broker group {} has no voters yet", group.id()))?;
    if !group.leadership().borrow().is_self {
        return Err(format!("node {} no longer leads broker group {}", shared.node_id(), group.id()));
    }
    if preferred == shared.node_id() {
        return Ok(());
    }
    if !is_ready(shared, group, &members, preferred).await {
        return Err(format!(
            "node {preferred} is unreachable, drained, lagging or low on disk space: broker group {} keeps its leader",
            group.id()
        ));
    }
    if !can_be_elected(shared, group, &members, preferred).await {
        return Err(format!(
            "disk flushes are currently too slow to elect node {preferred} as leader of broker group {}",
            group.id()
        ));
    }
    group.transfer_leadership(preferred).await
}

/// Returns the preferred leader if it is ready to take over from this node. If this node is drained or its disk is
/// stalled, returns all ready voters, best first.
async fn transfer_targets(shared: &Shared, group: &RaftGroup) -> Vec<NodeId> {
    if !group.leadership().borrow().is_self {
        return Vec::new();
    }
    let members = group.members();
    let must_step_down = shared.drain.avoids_leadership() || group.is_disk_stalled().await;
    let (mut ready, mut low_on_space) = (Vec::new(), Vec::new());
    for voter in by_preference(group.id(), &members) {
        if voter == shared.node_id() {
            if must_step_down {
                continue;
            }
            return Vec::new();
        }
        match status_if_ready(shared, group, &members, voter).await {
            Some(status) if status.drained => {}
            Some(status) if status.disk() == proto::DiskState::Writable => {
                ready.push(voter);
                if !must_step_down {
                    break;
                }
            }
            // Keep leading until the preferred leader is reachable and has free space, unless this node must step down.
            _ if !must_step_down => return Vec::new(),
            Some(_) => low_on_space.push(voter),
            None => {}
        }
    }
    if !must_step_down
        && let Some(preferred) = ready.first()
        && !has_caught_up(shared, *preferred).await
    {
        return Vec::new();
    }
    ready.extend(low_on_space);
    // Do not give up a working leader for a node that may never be elected.
    if !ready.is_empty() {
        let electable = electable(shared, group, &members).await;
        ready.retain(|node| electable.contains(node));
    }
    ready
}

/// Whether a voter has caught up in all broker groups, as seen from this node. A leader needs the topics, and the state
/// of the partitions that its consumer groups read in other broker groups.
async fn has_caught_up(shared: &Shared, node: NodeId) -> bool {
    for group in shared.groups() {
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

/// Whether a voter has caught up, is not drained and has free disk space.
async fn is_ready(shared: &Shared, group: &RaftGroup, members: &[MemberView], node: NodeId) -> bool {
    let status = status_if_ready(shared, group, members, node).await;
    status.is_some_and(|status| !status.drained && status.disk() == proto::DiskState::Writable)
        && has_caught_up(shared, node).await
}

/// Returns a member's status if it is reachable, has caught up and may vote.
pub(crate) async fn status_if_ready(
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

/// Transfers every group that this node leads to a voter with the complete log, preferably one with free disk space.
/// Used for planned shutdown and for draining.
pub(crate) async fn transfer_all_leaderships(shared: &Arc<Shared>) {
    for group in shared.groups() {
        if !group.leadership().borrow().is_self {
            continue;
        }
        let members = group.members();
        let mut ready = Vec::new();
        for view in members.iter().filter(|view| view.voter && view.node_id != shared.node_id()) {
            let status = status_if_ready(shared, group, &members, view.node_id).await;
            if let Some(status) = status.filter(|status| !status.drained) {
                let is_last_choice = status.disk() != proto::DiskState::Writable;
                ready.push((is_last_choice, !has_caught_up(shared, view.node_id).await, view.node_id));
            }
        }
        // Unless this node is stopping, do not give up a working leader for a node that cannot be elected.
        if !shared.drain.is_stopping() && !ready.is_empty() {
            let electable = soon_electable(shared, group, &members).await;
            ready.retain(|(.., node)| electable.contains(node));
        }
        // Prefer nodes with free disk space, then nodes that have caught up in all groups.
        ready.sort_unstable();
        // If the transfer fails, the other nodes elect a leader after the lease expires.
        group.transfer_to_any(ready.into_iter().map(|(.., to)| to)).await;
    }
}
