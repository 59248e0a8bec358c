//! Membership changes of a broker group. The leader runs each step, and every step is idempotent.
//!
//! ```text
//!  add-node:     add a learner ──▶ it catches up ──▶ make it a voter
//!  remove-node:  retire the id ──▶ (transfer leadership, if it is the leader) ──▶ remove it
//!  replace:      both: one membership change swaps the old voter for the new one
//! ```
//!
//! Invariant: the resulting voters can elect a leader immediately: a majority is reachable, caught up and not guarded.
//! Otherwise the change could not commit, and the group would stall.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{BrokerGroupId, NodeId};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;

use crate::admin::AdminReply;
use crate::cluster::Shared;
use crate::cluster::leader_balancer;
use crate::model::type_config::{Member, RaftLogId};
use crate::raft::group::{MemberView, ProposeError, RaftGroup, raft_error};
use crate::transport::client;

fn done(line: String) -> AdminReply {
    AdminReply::Done { lines: vec![line] }
}

/// Returns the group if this node leads it, or else a redirect to the leader.
fn led(shared: &Shared, id: BrokerGroupId) -> Result<Arc<RaftGroup>, AdminReply> {
    let failed = |reason| AdminReply::Failed { reason };
    let group = shared.group(id).ok_or_else(|| failed(format!("there is no broker group {id}")))?;
    let leadership = *group.leadership().borrow();
    if leadership.is_self {
        Ok(group)
    } else {
        Err(AdminReply::NotLeader { leader: leadership.leader.map(|node| node.0) })
    }
}

/// Timeout for an earlier change to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Log id of the effective membership. "Already done" is true only once it commits; until then a new leader may lack
/// it.
struct Effective(Option<RaftLogId>);

impl Effective {
    /// Must be called before the members are read.
    fn of(group: &RaftGroup) -> Self {
        Self(*group.raft.server_metrics().borrow_watched().membership_config.log_id())
    }

    /// Replies with `line` once the membership is committed.
    async fn confirm(self, group: &RaftGroup, line: String) -> AdminReply {
        let wait = group.raft.wait(Some(COMMIT_TIMEOUT));
        let committed = wait.committed_index_at_least(self.0.map(|id| id.index), "the membership is committed").await;
        match committed {
            Ok(_) if Self::of(group).0 == self.0 => done(line),
            _ => AdminReply::Unavailable {
                reason: format!("broker group {}: another membership change is not committed yet; retry", group.id()),
            },
        }
    }
}

fn error_reply(id: BrokerGroupId, what: &str, error: &ProposeError) -> AdminReply {
    match error {
        ProposeError::NotLeader { leader } => AdminReply::NotLeader { leader: leader.map(|node| node.0) },
        ProposeError::Unknown(reason) => {
            AdminReply::Unavailable { reason: format!("broker group {id}: {what}: {reason}") }
        }
    }
}

/// Adds a node to the group as a learner.
pub(crate) async fn add_learner(shared: &Shared, id: BrokerGroupId, node: NodeId, member: Member) -> AdminReply {
    let group = match led(shared, id) {
        Ok(group) => group,
        Err(reply) => return reply,
    };
    if shared.retired_nodes().contains(&node) {
        let reason =
            format!("node {node} was removed from the cluster, and node ids cannot be reused: choose a new one");
        return AdminReply::Failed { reason };
    }
    let effective = Effective::of(&group);
    match group.members().into_iter().find(|view| view.node_id == node) {
        Some(view) if view.member.incarnation != member.incarnation => {
            let reason = format!("node {node} is already a member, with a different data directory; choose a new id");
            AdminReply::Failed { reason }
        }
        Some(_) => effective.confirm(&group, format!("broker group {id}: node {node} is already a member")).await,
        None => match check_identity(shared, id, node, &member).await {
            Ok(()) => match group.raft.add_learner(node.0, member, false).await {
                Ok(_) => done(format!("broker group {id}: node {node} added as a learner")),
                Err(error) => error_reply(id, &format!("failed to add node {node}"), &raft_error(&error)),
            },
            Err(reply) => reply,
        },
    }
}

/// Checks that a node still has the identity that it announced. A member's data directory can never change.
async fn check_identity(
    shared: &Shared,
    id: BrokerGroupId,
    node: NodeId,
    announced: &Member,
) -> Result<(), AdminReply> {
    let unchanged = |reason: String| format!("broker group {id}: {reason}: nothing was changed");
    let failed = |reason| Err(AdminReply::Failed { reason: unchanged(reason) });
    let unreachable = |reason: &str| AdminReply::Unavailable {
        reason: unchanged(format!("node {node} is unreachable at {announced} ({reason}); it must be running to join")),
    };
    let client = shared.dialer.connect(node, announced);
    let reply = client::probe(client, Default::default()).await.map_err(|status| unreachable(status.message()))?;
    if reply.node_id != node.0 {
        return failed(format!("{announced} is node {}, not node {node}: check [[nodes]]", reply.node_id));
    }
    let own = shared.identity.get();
    let is_of_other = !reply.cluster_id.is_empty() && Some(&reply.cluster_id) != own.cluster_id.as_ref();
    if reply.cluster_name != own.cluster_name || is_of_other {
        return failed(format!(
            "node {node} belongs to another cluster ({:?}): check cluster_name and data_dir",
            reply.cluster_name
        ));
    }
    if reply.incarnation != announced.incarnation {
        return failed(format!(
            "node {node} now has a different data directory (incarnation {}, announced {}); run the command again",
            reply.incarnation, announced.incarnation
        ));
    }
    Ok(())
}

/// Promotes a learner, removes a member, or does both at once.
pub(crate) async fn change(
    shared: &Shared,
    id: BrokerGroupId,
    add: Option<NodeId>,
    remove: Option<NodeId>,
) -> AdminReply {
    match try_change(shared, id, add, remove).await {
        Ok(reply) | Err(reply) => reply,
    }
}

async fn try_change(
    shared: &Shared,
    id: BrokerGroupId,
    add: Option<NodeId>,
    remove: Option<NodeId>,
) -> Result<AdminReply, AdminReply> {
    let failed = |reason: String| AdminReply::Failed { reason: format!("broker group {id}: {reason}") };
    let group = led(shared, id)?;
    let effective = Effective::of(&group);
    let members = group.members();
    let view = |node: NodeId| members.iter().find(|view| view.node_id == node);
    if let Some(node) = add
        && view(node).is_none()
    {
        return Err(failed(format!("node {node} is not a member yet: it must be a learner first")));
    }
    let sets = group.voter_sets();
    let voters = sets.last().cloned().unwrap_or_default();
    let wanted: BTreeSet<NodeId> = voters.iter().copied().chain(add).filter(|node| Some(*node) != remove).collect();
    // An interrupted change leaves a joint configuration. Resume and complete it.
    let is_joint = sets.len() > 1;
    let learner = remove.filter(|node| view(*node).is_some() && !sets.iter().any(|set| set.contains(node)));
    if is_joint || wanted == voters && learner.is_none() {
        let line = format!("broker group {id}: its voters are {} already", list(&voters));
        let confirmed = effective.confirm(&group, line).await;
        if !is_joint || !matches!(confirmed, AdminReply::Done { .. }) {
            return Ok(confirmed);
        }
    }
    let ready = ready(shared, &group, &members, &wanted).await;
    let quorum = wanted.len() / 2 + 1;
    if ready.len() < quorum || add.is_some_and(|node| !ready.contains(&node)) {
        let reason = format!(
            "broker group {id}: voters {} need a quorum of {quorum}, but the reachable, caught-up voters are {}: nothing was changed",
            list(&wanted),
            list(&ready)
        );
        return Err(AdminReply::Unavailable { reason });
    }
    // This also covers a removal by an earlier, interrupted change.
    if !wanted.contains(&group.node_id()) {
        let ready = ready.intersection(&voters).copied();
        return Err(transfer_away(shared, &group, &members, ready).await);
    }
    let mut changes = Vec::new();
    if wanted != voters || is_joint {
        changes.push(ChangeMembers::ReplaceAllVoters(wanted.iter().map(|node| node.0).collect()));
    }
    if let Some(learner) = learner {
        changes.push(ChangeMembers::RemoveNodes(BTreeSet::from([learner.0])));
    }
    let is_early = group.injected_bugs().changes();
    let changing = tokio::spawn(async move {
        for change in changes {
            group.raft.change_membership(change, false).await?;
        }
        Ok(())
    });
    if !is_early {
        let changed = changing.await.map_err(|error| failed(error.to_string()))?;
        changed.map_err(|error| error_reply(id, "failed to change the membership", &raft_error(&error)))?;
    }
    Ok(done(format!("broker group {id}: its voters are {}", list(&wanted))))
}

/// Returns the nodes that are reachable, have caught up and may vote.
async fn ready(
    shared: &Shared,
    group: &RaftGroup,
    members: &[MemberView],
    wanted: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let requested = wanted.iter().map(|node| async move {
        let is_ready = leader_balancer::status_if_ready(shared, group, members, *node).await.is_some();
        is_ready.then_some(*node)
    });
    futures_util::future::join_all(requested).await.into_iter().flatten().collect()
}

/// Transfers leadership and redirects the request, because a leader does not remove itself.
async fn transfer_away(
    shared: &Shared,
    group: &RaftGroup,
    members: &[MemberView],
    ready: impl Iterator<Item = NodeId>,
) -> AdminReply {
    let own = group.node_id();
    let mut others: Vec<NodeId> = ready.filter(|node| *node != own).collect();
    if others.is_empty() {
        let reason = format!("no other node can take over broker group {} from node {own}", group.id());
        return AdminReply::Unavailable { reason };
    }
    let electable = leader_balancer::electable(shared, group, members).await;
    others.retain(|node| electable.contains(node));
    // If no other voter has caught up or is electable, this node stays the leader and the caller retries.
    let leader = group.transfer_to_any(others).await.unwrap_or(own);
    AdminReply::NotLeader { leader: Some(leader.0) }
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if ids.is_empty() { "none".to_owned() } else { ids.join(", ") }
}
