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
use std::time::{Duration, Instant};

use duolog_state::Command;
use duolog_state::command::CatalogCommand;
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId, list};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, AdminService};
use crate::cluster::Shared;
use crate::cluster::calls::{Call, CallOptions, CallResult};
use crate::cluster::leader_balancer;
use crate::model::type_config::{Member, RaftLogId};
use crate::raft::group::{MemberView, ProposeError, RaftGroup, raft_error};
use crate::transport::client;

/// Timeout for an earlier change to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a retirement to commit.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// Log id of the effective membership. "Already done" is true only once it commits; until then a new leader may lack
/// it.
struct Effective(Option<RaftLogId>);

impl Effective {
    /// Must be called before the members are read.
    fn of(group: &RaftGroup) -> Self {
        Self(*group.raft.server_metrics().borrow_watched().membership_config.log_id())
    }

    /// Returns `line` once the membership is committed.
    async fn confirm(self, group: &RaftGroup, line: String) -> Result<Vec<String>, AdminError> {
        let wait = group.raft.wait(Some(COMMIT_TIMEOUT));
        let committed = wait.committed_index_at_least(self.0.map(|id| id.index), "the membership is committed").await;
        match committed {
            Ok(_) if Self::of(group).0 == self.0 => Ok(vec![line]),
            _ => Err(AdminError::Unavailable(format!(
                "broker group {}: another membership change is not committed yet; retry",
                group.id()
            ))),
        }
    }
}

fn proposal_error(id: BrokerGroupId, what: &str, error: &ProposeError) -> AdminError {
    match error {
        ProposeError::NotLeader { leader } => AdminError::NotLeader(*leader),
        ProposeError::Unknown(reason) => AdminError::Unavailable(format!("broker group {id}: {what}: {reason}")),
    }
}

/// Looks up a member, or a node that waits to join.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindMember(pub NodeId);

impl Call for FindMember {
    const NAME: &'static str = "admin.find_member";
    type Service = AdminService;
    type Response = Option<Member>;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(1))
    }

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        Ok(shared.known_member(self.0).or_else(|| shared.dialer.announced().remove(&self.0)))
    }
}

/// Retires a node id permanently. Any node serves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Retire(pub NodeId);

impl Call for Retire {
    const NAME: &'static str = "admin.retire";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        let Self(node) = self;
        let command = Command::Catalog(CatalogCommand::RetireNode { node }).encode();
        let deadline = Instant::now() + RETIRE_TIMEOUT;
        let retired = shared.propose(BrokerGroupId::SYSTEM, command, FlushPolicy::Now, deadline).await;
        retired.map_err(|error| AdminError::TimedOut(format!("failed to retire node id {node}: {error}")))?;
        Ok(vec![format!("node id {node} is retired and cannot be reused")])
    }
}

/// Adds a learner to a broker group that the node leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AddLearner {
    /// The broker group.
    pub broker_group: BrokerGroupId,
    /// The learner. It must be running and waiting to join.
    pub node: NodeId,
    /// Its addresses and incarnation, as it announced them.
    pub member: Member,
}

impl Call for AddLearner {
    const NAME: &'static str = "admin.add_learner";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let Self { broker_group: id, node, member } = self;
        let (shared, group) = (&service.0, service.led_group(id)?);
        if shared.retired_nodes().contains(&node) {
            let reason =
                format!("node {node} was removed from the cluster, and node ids cannot be reused: choose a new one");
            return Err(AdminError::Rejected(reason));
        }
        let effective = Effective::of(&group);
        match group.members().into_iter().find(|view| view.node_id == node) {
            Some(view) if view.member.incarnation != member.incarnation => {
                let reason =
                    format!("node {node} is already a member, with a different data directory; choose a new id");
                Err(AdminError::Rejected(reason))
            }
            Some(_) => effective.confirm(&group, format!("broker group {id}: node {node} is already a member")).await,
            None => {
                check_identity(shared, id, node, &member).await?;
                let added = group.raft.add_learner(node.0, member, false).await;
                added
                    .map_err(|error| proposal_error(id, &format!("failed to add node {node}"), &raft_error(&error)))?;
                Ok(vec![format!("broker group {id}: node {node} added as a learner")])
            }
        }
    }
}

/// Checks that a node still has the identity that it announced. A member's data directory can never change.
async fn check_identity(
    shared: &Shared,
    id: BrokerGroupId,
    node: NodeId,
    announced: &Member,
) -> Result<(), AdminError> {
    let unchanged = |reason: String| format!("broker group {id}: {reason}: nothing was changed");
    let failed = |reason| Err(AdminError::Rejected(unchanged(reason)));
    let unreachable = |reason: &str| {
        AdminError::Unavailable(unchanged(format!(
            "node {node} is unreachable at {announced} ({reason}); it must be running to join"
        )))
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

/// Changes the voters of a broker group that the node leads. It is rejected unless a quorum of the new voters is ready.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangeVoters {
    /// The broker group.
    pub broker_group: BrokerGroupId,
    /// A learner that has caught up.
    pub add: Option<NodeId>,
    /// A member to remove.
    pub remove: Option<NodeId>,
}

impl Call for ChangeVoters {
    const NAME: &'static str = "admin.change_voters";
    type Service = AdminService;
    type Response = Vec<String>;

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let Self { broker_group: id, add, remove } = self;
        let failed = |reason: String| AdminError::Rejected(format!("broker group {id}: {reason}"));
        let (shared, group) = (&service.0, service.led_group(id)?);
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
        let new_voters: BTreeSet<NodeId> =
            voters.iter().copied().chain(add).filter(|node| Some(*node) != remove).collect();
        // An interrupted change leaves a joint configuration. Resume and complete it.
        let is_joint = sets.len() > 1;
        let learner = remove.filter(|node| view(*node).is_some() && !sets.iter().any(|set| set.contains(node)));
        if is_joint || new_voters == voters && learner.is_none() {
            let line = format!("broker group {id}: its voters are {} already", list(&voters));
            let confirmed = effective.confirm(&group, line).await?;
            if !is_joint {
                return Ok(confirmed);
            }
        }
        let ready = ready(shared, &group, &members, &new_voters).await;
        let quorum = new_voters.len() / 2 + 1;
        if ready.len() < quorum || add.is_some_and(|node| !ready.contains(&node)) {
            let reason = format!(
                "broker group {id}: voters {} need a quorum of {quorum}, but the reachable, caught-up voters are {}: nothing was changed",
                list(&new_voters),
                list(&ready)
            );
            return Err(AdminError::Unavailable(reason));
        }
        // This also covers a removal by an earlier, interrupted change.
        if !new_voters.contains(&group.node_id()) {
            let ready = ready.intersection(&voters).copied();
            return Err(transfer_away(shared, &group, &members, ready).await);
        }
        let mut changes = Vec::new();
        if new_voters != voters || is_joint {
            changes.push(ChangeMembers::ReplaceAllVoters(new_voters.iter().map(|node| node.0).collect()));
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
            changed.map_err(|error| proposal_error(id, "failed to change the membership", &raft_error(&error)))?;
        }
        Ok(vec![format!("broker group {id}: its voters are {}", list(&new_voters))])
    }
}

/// Returns the nodes that are reachable, have caught up and may vote.
async fn ready(
    shared: &Shared,
    group: &RaftGroup,
    members: &[MemberView],
    new_voters: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let requested = new_voters.iter().map(|node| async move {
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
) -> AdminError {
    let own = group.node_id();
    let mut others: Vec<NodeId> = ready.filter(|node| *node != own).collect();
    if others.is_empty() {
        let reason = format!("no other node can take over broker group {} from node {own}", group.id());
        return AdminError::Unavailable(reason);
    }
    let electable = leader_balancer::electable(shared, group, members).await;
    others.retain(|node| electable.contains(node));
    // If no other voter has caught up or is electable, this node stays the leader and the caller retries.
    let leader = group.transfer_to_any(others).await.unwrap_or(own);
    AdminError::NotLeader(Some(leader))
}
