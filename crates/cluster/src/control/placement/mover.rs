//! The mover: a group's leader changes the Raft membership until it matches the group's placement.
//!
//! ```text
//!  add learners ──▶ they catch up ──▶ (transfer leadership, if the leader leaves) ──▶ swap the voters ──▶ complete the move
//! ```
//!
//! Each step starts from the membership and the topology alone, so any later leader continues the move.
//!
//! Invariant: once a move is complete, no leader acts on an earlier target, whose replicas may be deleted by then. A leader reads the
//! current topology *within* its term, and each change is conditional on that term. It completes a move only if it still has its
//! lease after that read, so every later leader reads later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::until_tick;
use duolog_raft::group::RaftGroup;
use duolog_raft::transport::codec::proto;
use duolog_raft::types::type_config::{MembershipChange, RaftMembership, StoredMembership};
use duolog_types::topology::{Placement, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, Term, list};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::control::Shared;
use crate::control::placement::leader_balancer;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How soon a leader notices a change of the membership that took effect after its timeout.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a step waits for a commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica has caught up if it applies within this time what the leader has applied.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Runs for as long as the replica. Each has its own task, because a step may wait for a second or longer.
pub(crate) async fn run(shared: Arc<Shared>, group: Arc<RaftGroup>) {
    let mut changes = shared.watch_topology();
    let mut leadership = group.leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_self;
        let topology = changes.borrow_and_update().clone();
        let has_work = is_due(&topology, &group);
        if has_work && let Err(reason) = step(&shared, &group).await {
            tracing::debug!(broker_group = %group.id(), reason, "the move waits");
        }
        let changed = tokio::select! {
            biased;
            changed = leadership.changed() => changed,
            changed = changes.changed(), if is_leader => changed,
            () = sleep(if has_work { POLL_INTERVAL } else { until_tick(IDLE_INTERVAL) }), if is_leader => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

fn is_complete(placement: &Placement) -> bool {
    placement.moving.is_none() && placement.founders.is_empty()
}

fn is_due(topology: &Topology, group: &RaftGroup) -> bool {
    let Some(placement) = topology.groups.get(&group.id()) else { return false };
    group.current_leadership().is_self
        && (!is_complete(placement) || learner_change(topology, group.id(), group.membership().membership()).is_some())
}

/// The learners to add or to remove. Every node is a member of the system group.
fn learner_change(topology: &Topology, group: BrokerGroupId, membership: &RaftMembership) -> Option<MembershipChange> {
    let mut replicas = topology.groups[&group].target().to_vec();
    if group.is_system() {
        let current =
            topology.nodes.iter().filter(|(_, node)| !topology.departed.contains_key(&node.member.incarnation));
        replicas.extend(current.filter_map(|(node, _)| topology.system_replica(*node)));
    }
    replicas.retain(|replica| !topology.is_lost(group, *replica));
    let surplus: BTreeSet<u64> =
        membership.non_write_voter_ids().filter(|id| !replicas.contains(&ReplicaId(*id))).collect();
    if !surplus.is_empty() {
        return Some(MembershipChange::RemoveNodes(surplus));
    }
    let missing = replicas.iter().filter(|replica| membership.get_node(&replica.0).is_none());
    let missing: BTreeMap<_, _> =
        missing.map(|replica| (replica.0, topology.nodes[&replica.node()].member.clone().into())).collect();
    (!missing.is_empty()).then_some(MembershipChange::AddNodes(missing))
}

/// Takes the next step of a group that this node leads. `Err` is the reason to wait.
async fn step(shared: &Shared, group: &RaftGroup) -> Result<(), String> {
    let leadership = group.current_leadership();
    if !leadership.is_self {
        return Ok(());
    }
    let topology = shared.current_topology().await.map_err(|error| error.to_string())?;
    let Ok(Some(membership)) = timeout(COMMIT_TIMEOUT, group.membership_after_queue()).await else {
        return Err("the Raft core does not respond".to_owned());
    };
    let placement = &topology.groups[&group.id()];
    let step = Step { shared, group, term: leadership.term, placement, membership };
    if step.membership.get_joint_config().len() > 1 {
        return step.change(MembershipChange::AddVoterIds(BTreeSet::new())).await;
    }
    if let Some(change) = learner_change(&topology, group.id(), step.membership.membership()) {
        return step.change(change).await;
    }
    let voters: BTreeSet<ReplicaId> = step.membership.voter_ids().map(ReplicaId).collect();
    if voters == placement.target().iter().copied().collect() { step.confirm().await } else { step.swap(&voters).await }
}

/// What one step is based on.
struct Step<'a> {
    shared: &'a Shared,
    group: &'a RaftGroup,
    term: Term,
    placement: &'a Placement,
    membership: Arc<StoredMembership>,
}

impl Step<'_> {
    /// Makes the target the voters, once the added replicas and a majority of it have caught up. The change can then commit, and
    /// the group survives an immediate loss of its leader.
    async fn swap(&self, voters: &BTreeSet<ReplicaId>) -> Result<(), String> {
        let target = self.placement.target();
        let checks = join_all(target.iter().map(|replica| self.catches_up(*replica))).await;
        let ready: Vec<ReplicaId> =
            target.iter().zip(checks).filter_map(|(replica, ok)| ok.then_some(*replica)).collect();
        if 2 * ready.len() <= target.len() || self.placement.adding().any(|replica| !ready.contains(&replica)) {
            return Err(format!("of the replicas {}, only {} have caught up", list(target), list(&ready)));
        }
        if target.contains(&self.group.replica_id()) {
            if self.group.injected_bugs().changes() {
                self.complete().await?;
            }
            return self
                .change(MembershipChange::ReplaceAllVoters(target.iter().map(|replica| replica.0).collect()))
                .await;
        }
        // A leader does not remove itself. It transfers its leadership first, so that producers get no unknown outcomes.
        let mut successors: Vec<_> =
            ready.iter().filter(|replica| voters.contains(replica)).map(|replica| replica.node()).collect();
        if successors.is_empty() {
            return self.change(MembershipChange::AddVoterIds(BTreeSet::from([ready[0].0]))).await;
        }
        let electable = leader_balancer::electable(self.shared, self.group, &self.group.members()).await;
        successors.retain(|node| electable.contains(node));
        self.group.transfer_to_any(successors).await.map(drop).ok_or_else(|| "no other voter can take over".to_owned())
    }

    /// Whether a replica may vote, has room for records, and lags by less than [`LAG_MAX`].
    async fn catches_up(&self, replica: ReplicaId) -> bool {
        let Some(member) = self.membership.get_node(&replica.0) else { return false };
        if replica.node() == self.shared.node_id() {
            return replica == self.group.replica_id();
        }
        let goal = self.group.applied_next().0;
        let deadline = Instant::now() + LAG_MAX;
        while let Some(status) = self.shared.query_status(self.group.id(), replica.node(), member).await
            && status.replica == replica.0
            && !status.guarded
            && status.disk() != proto::DiskState::Exhausted
        {
            if status.applied_next >= goal || Instant::now() >= deadline {
                return status.applied_next >= goal;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    async fn change(&self, change: MembershipChange) -> Result<(), String> {
        let changed = self.group.change_membership(self.term, &self.membership, change);
        let changed = timeout(COMMIT_TIMEOUT, changed).await.map_err(|_| "the membership is not committed yet")?;
        changed.map_err(|error| error.to_string())
    }

    /// Completes the move if the membership is final. An entry of this term must be committed too, or an uncommitted membership of
    /// an earlier leader could still win.
    async fn confirm(&self) -> Result<(), String> {
        let applied = self.group.applied().borrow().filter(|mark| mark.term == self.term.0);
        if applied.map(|mark| mark.index) < self.membership.log_id().map(|id| id.index)
            || !self.group.lease_is_valid(self.term)
        {
            return Err("the membership is not committed yet".to_owned());
        }
        self.complete().await
    }

    async fn complete(&self) -> Result<(), String> {
        if self.group.injected_bugs().endless_cancellation()
            && self.placement.moving.iter().any(|moving| !moving.abandoned.is_empty())
        {
            return Ok(());
        }
        let broker_group = self.group.id();
        let epoch = self.placement.epoch;
        let completed = self.shared.update_topology(move |topology| {
            let placement = topology.groups.get_mut(&broker_group).filter(|placement| placement.epoch == epoch);
            placement.map(Placement::complete).ok_or_else(|| "the target has changed".to_owned())
        });
        completed.await.map_err(|error| error.to_string())?;
        if self.placement.moving.is_some() {
            let nodes = list(self.placement.target().iter().map(|replica| replica.node()));
            tracing::info!(%broker_group, nodes, "completed a move of replicas");
        }
        Ok(())
    }
}
