//! The rebuild of broker groups that have lost their quorum for good (ADR 0072).
//!
//! ```text
//!  check ─▶ fence the lost nodes on every survivor ─▶ system group ─▶ topology ─▶ data groups ─▶ the balancer adds replicas
//! ```
//!
//! Each step starts from what the survivors have, so a repeated request completes an interrupted one.

pub(crate) mod rules;
pub(super) mod splits;
pub(super) mod survivor;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_raft::transport::client;
use duolog_raft::util::backoff::Backoff;
use duolog_types::topology::{Departure, Member, ReplicaId, Topology};
use duolog_types::{BrokerGroupId, FeatureLevel, NodeId, list};
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::survivor::{ForceMembership, Inspect, Inspection};
use crate::admin::rebuild::rules::Survivor;
use crate::admin::{AdminError, AdminService};
use crate::control::Shared;
use crate::control::calls::{Call, CallResult, Calls};

const SYSTEM: BrokerGroupId = BrokerGroupId::SYSTEM;
/// How long a step waits for a leader, or for a node to create a replica.
const STEP_LIMIT: Duration = Duration::from_secs(15);
/// More than the replicas that lost versions of the topology can have created.
const SKIPPED_REPLICA_NUMBERS: u32 = 1 << 16;

/// Rebuilds each broker group without a quorum from its best survivor. Any member serves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rebuild {
    /// The nodes that the operator has stopped for good. They must include every member that does not respond with its data.
    pub lost: BTreeSet<NodeId>,
    /// Without it, nothing is changed, and `lost` may be incomplete.
    pub accept_loss: bool,
}

/// What a [`Rebuild`] has found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RebuildPlan {
    /// The members that do not respond with their data.
    pub lost: BTreeSet<NodeId>,
    /// Those of them that run with another data directory. They are refilled, and the others are removed.
    pub emptied: BTreeSet<NodeId>,
    /// The groups without a quorum, each with its best survivor. A group without one starts empty.
    pub groups: BTreeMap<BrokerGroupId, Option<Survivor>>,
    /// Whether a group has no quorum, or an earlier rebuild was interrupted.
    pub is_needed: bool,
}

impl Call for Rebuild {
    const NAME: &'static str = "admin.rebuild";
    type Service = AdminService;
    type Response = RebuildPlan;

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        let nodes = Nodes::probe(shared, Calls(shared.clone())).await?;
        let survey = nodes.survey(Vec::new()).await?;
        // The newest log of the system group knows the most members.
        let system = survey.survivors(SYSTEM, &shared.topology());
        let is_behind = survey.0[&shared.node_id()].replicas[&SYSTEM].last < system[0].last;
        if is_behind && !rules::has_quorum(&system) {
            return nodes.calls.call(system[0].replica.node(), self).await;
        }
        let plan = nodes.plan(&survey);
        self.check(shared, &survey, &plan)
            .map_err(|reason| AdminError::Rejected(format!("{reason}. Nothing was changed")))?;
        if self.accept_loss && plan.is_needed {
            let incomplete =
                |error| AdminError::TimedOut(format!("{error}. The recovery is incomplete: repeat the command"));
            nodes.rebuild(&plan).await.map_err(incomplete)?;
        }
        Ok(plan)
    }
}

impl Rebuild {
    fn check(&self, shared: &Shared, survey: &Survey, plan: &RebuildPlan) -> Result<(), String> {
        if let Some(node) = self.lost.iter().find(|node| survey.0.contains_key(node)) {
            return Err(format!("node {node} responds with its data, so it is not lost: remove it from --lost"));
        }
        if !self.accept_loss || !plan.is_needed {
            return Ok(());
        }
        for (witness, inspection) in &survey.0 {
            if let Some(node) = inspection.responding.intersection(&plan.lost).next() {
                return Err(format!("node {node} has just responded to node {witness}: check the network, and retry"));
            }
        }
        if !plan.lost.is_subset(&self.lost) {
            return Err(format!(
                "these nodes do not respond, and may have newer data: {}. Start them, or stop them for good and add them to --lost",
                list(plan.lost.difference(&self.lost))
            ));
        }
        if shared.identity.level() < FeatureLevel::SECOND {
            return Err(
                "a rebuild needs feature level 2, and `duolog cluster upgrade` needs all nodes: restore a backup from \
                `duolog backup create --with-uncommitted` instead"
                    .to_owned(),
            );
        }
        Ok(())
    }
}

/// The response of every surviving node.
struct Survey(BTreeMap<NodeId, Inspection>);

impl Survey {
    fn last_group(&self, topology: &Topology) -> Option<BrokerGroupId> {
        self.0.values().flat_map(|node| node.replicas.keys()).chain(topology.groups.keys()).max().copied()
    }

    fn has_log(&self, group: BrokerGroupId, topology: &Topology) -> bool {
        self.survivors(group, topology).iter().any(|survivor| survivor.last.is_some())
    }

    /// The replicas of a group that no node is about to delete, the best first.
    fn survivors(&self, group: BrokerGroupId, topology: &Topology) -> Vec<Survivor> {
        let all = self.0.values().filter_map(|node| node.replicas.get(&group));
        let mut survivors: Vec<_> = all.filter(|found| !topology.has_removed(group, found.replica)).cloned().collect();
        rules::rank(&mut survivors);
        survivors
    }
}

/// The members of the cluster, by whether they respond with their data.
struct Nodes<'a> {
    shared: &'a Shared,
    calls: Calls,
    surviving: BTreeMap<NodeId, Member>,
    lost: BTreeMap<NodeId, Member>,
    emptied: BTreeSet<NodeId>,
}

impl<'a> Nodes<'a> {
    async fn probe(shared: &'a Shared, calls: Calls) -> Result<Self, AdminError> {
        let (own, mut members) = (shared.node_id(), shared.members());
        let Some(member) = members.remove(&own).filter(|known| known.incarnation == shared.own_member().incarnation)
        else {
            return Err(AdminError::Rejected(format!(
                "node {own} has no data of the cluster: pass the address of a surviving node with -b"
            )));
        };
        let probes =
            members.iter().map(|(id, member)| client::probe(shared.dialer.connect(*id, member), Default::default()));
        let replies = join_all(probes).await;
        let (surviving, lost, emptied) = ([(own, member)].into(), BTreeMap::new(), BTreeSet::new());
        let mut nodes = Self { shared, calls, surviving, lost, emptied };
        for ((id, member), reply) in members.into_iter().zip(replies) {
            let found = reply.ok().filter(|reply| reply.node_id == id.0).map(|reply| reply.incarnation);
            if found.as_ref() == Some(&member.incarnation) {
                nodes.surviving.insert(id, member);
            } else {
                nodes.emptied.extend(found.map(|_| id));
                nodes.lost.insert(id, member);
            }
        }
        Ok(nodes)
    }

    async fn survey(&self, fence: Vec<String>) -> Result<Survey, AdminError> {
        let gathered = self.calls.call_each(self.surviving.keys().copied().collect(), Inspect { fence }).await;
        if !gathered.warnings.is_empty() {
            return Err(AdminError::Unavailable(gathered.warnings.join("; ")));
        }
        Ok(Survey(gathered.responses))
    }

    fn plan(&self, survey: &Survey) -> RebuildPlan {
        let topology = self.shared.topology();
        let groups: BTreeMap<_, _> = (0..=survey.last_group(&topology).map_or(0, |last| last.0))
            .map(|id| (BrokerGroupId(id), survey.survivors(BrokerGroupId(id), &topology)))
            .filter(|(_, survivors)| !rules::has_quorum(survivors))
            .map(|(group, survivors)| (group, survivors.into_iter().next().filter(|best| best.last.is_some())))
            .collect();
        let is_unrecorded = |member: &Member| {
            self.shared.is_fenced(&member.incarnation) && !topology.departed.contains_key(&member.incarnation)
        };
        RebuildPlan {
            lost: self.lost.keys().copied().collect(),
            emptied: self.emptied.clone(),
            is_needed: !groups.is_empty() || self.lost.values().any(is_unrecorded),
            groups,
        }
    }

    async fn rebuild(&self, plan: &RebuildPlan) -> Result<(), AdminError> {
        let is_fenced = !self.shared.system().injected_bugs().unfenced_rebuild();
        let lost: Vec<_> = self.lost.values().filter(|_| is_fenced).map(|node| node.incarnation.clone()).collect();
        let survey = self.survey(lost.clone()).await?;
        let last_known = survey.last_group(&self.shared.topology());
        if plan.groups.contains_key(&SYSTEM) {
            self.force(SYSTEM, &survey).await?;
        }
        // A failure must not keep the other groups down. The second attempt reports it.
        let _ = self.record_forks().await;
        let topology = self.shared.current_topology().await?;
        // The other groups may move to a node that has joined meanwhile, and would then seem to lack a quorum.
        let is_planned = |id: &BrokerGroupId| plan.groups.contains_key(id) || Some(*id) > last_known;
        // The data of a child without a log may still be in its parent.
        let awaits_parent =
            |id: &BrokerGroupId| topology.splits.children.contains_key(id) && !survey.has_log(*id, &topology);
        let first: Vec<_> = topology.data_groups().filter(|id| is_planned(id) && !awaits_parent(id)).collect();
        self.rebuild_groups(&first, None, &lost).await?;

        self.await_switch(&first).await?;
        self.record_forks().await?;
        let children: Vec<_> = self.shared.current_topology().await?.splits.children.keys().copied().collect();
        for child in children {
            self.repeat_split(child).await?;
            if is_planned(&child) && !first.contains(&child) {
                self.rebuild_groups(&[child], Some(child), &lost).await?;
            }
        }
        Ok(())
    }

    /// Records the lost data directories, and gives these data groups a quorum.
    async fn rebuild_groups(
        &self,
        groups: &[BrokerGroupId],
        child: Option<BrokerGroupId>,
        lost: &[String],
    ) -> Result<(), AdminError> {
        let survey = self.survey_placed(child).await?;
        let record = |topology: &mut Topology| {
            self.place(topology, groups, &survey);
            topology.departed.extend(lost.iter().map(|incarnation| (incarnation.clone(), Departure::Lost)));
            Ok(())
        };
        self.shared.update_topology(record).await?;
        let survey = self.survey_placed(child).await?;
        let forced: Vec<_> = groups.iter().map(|group| self.force(*group, &survey)).collect();
        try_join_all(forced).await.map(drop)
    }

    /// Waits until the survivors have the replicas of the current topology. One that is still being created must not count as lost.
    /// The child of a split may be waiting for its parent, so only `child` is awaited among those.
    async fn survey_placed(&self, child: Option<BrokerGroupId>) -> Result<Survey, AdminError> {
        let attempt = || async {
            let topology = self.shared.current_topology().await?;
            let survey = self.survey(Vec::new()).await?;
            for group in
                topology.data_groups().filter(|id| Some(*id) == child || !topology.splits.children.contains_key(id))
            {
                for (node, inspection) in &survey.0 {
                    let found = inspection.replicas.get(&group).map(|found| found.replica);
                    if topology.replica_on(group, *node).is_some_and(|placed| found != Some(placed)) {
                        return Err(AdminError::Unavailable(format!(
                            "node {node} has not opened broker group {group}"
                        )));
                    }
                }
            }
            Ok(survey)
        };
        Backoff::until(Instant::now() + STEP_LIMIT).retry(attempt, |_| true).await
    }

    /// Starts the removal of the lost nodes, and places each group without a quorum on its survivors. It is idempotent.
    fn place(&self, topology: &mut Topology, groups: &[BrokerGroupId], survey: &Survey) {
        for (id, lost) in self.lost.iter().filter(|(id, _)| !self.emptied.contains(id)) {
            if let Some(node) = topology.nodes.get_mut(id).filter(|node| node.member.incarnation == lost.incarnation) {
                node.is_leaving = true;
            }
        }
        if !topology.has_quorum(SYSTEM, |node| self.surviving.contains_key(&node)) {
            topology.next_replica_number += SKIPPED_REPLICA_NUMBERS;
            rules::place(topology, SYSTEM, vec![survey.survivors(SYSTEM, topology)[0].replica]);
        }
        for (group, spare) in groups.iter().copied().zip(self.surviving.keys().cycle()) {
            let survivors = survey.survivors(group, topology);
            if rules::has_quorum(&survivors) {
                continue;
            }
            let mut replicas: Vec<ReplicaId> = survivors.iter().map(|survivor| survivor.replica).collect();
            if replicas.is_empty() {
                replicas = topology.replicas_for(group, &[*spare]);
            }
            rules::place(topology, group, replicas);
        }
    }

    /// Makes the best survivor the leader of a group, unless the group has a quorum.
    async fn force(&self, group: BrokerGroupId, survey: &Survey) -> Result<(), AdminError> {
        let topology = self.shared.topology();
        let mut survivors = survey.survivors(group, &topology);
        if rules::has_quorum(&survivors) {
            return Ok(());
        }
        if self.shared.system().injected_bugs().worst_survivor() {
            survivors.reverse();
        }
        let no_leader = || AdminError::Unavailable(format!("broker group {group} has no leader yet"));
        let best = survivors.first().ok_or_else(no_leader)?;
        let member = |found: &Survivor| (found.replica.0, self.surviving[&found.replica.node()].clone());
        let highest = survey.0.values().map(|node| node.highest_term).max().unwrap_or_default();
        let (term, members) = (rules::next_term(highest, &topology), survivors.iter().map(member).collect());
        let call = ForceMembership { group, voter: best.replica, last: best.last, term, members };
        self.calls.call(best.replica.node(), call).await?;
        let has_leader = || async { self.shared.leader_last(group).await.map(drop).ok_or_else(no_leader) };
        Backoff::until(Instant::now() + STEP_LIMIT).retry(has_leader, |_| true).await
    }
}
