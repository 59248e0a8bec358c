//! The cluster's part of a recovery: it rebuilds the broker groups that have lost their quorum for good.
//!
//! ```text
//!  plan ─▶ fence the lost nodes on every survivor ─▶ system group ─▶ topology ─▶ data groups ─▶ the balancer adds replicas
//! ```
//!
//! Each step starts from what the survivors have, so a repeated request completes an interrupted one.

pub(super) mod plan;
pub(crate) mod rules;
pub(super) mod splits;
pub(super) mod survey;
pub(super) mod survivor;

use std::time::Duration;

use duolog_node::Backoff;
use duolog_state::command::CatalogCommand;
use duolog_types::BrokerGroupId;
use duolog_types::topology::{Departure, ReplicaId, Topology};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use self::plan::RebuildPlan;
use self::rules::Survivor;
use self::survey::Survey;
use self::survivor::{ForceMembership, Inspect, StoreCatalog};
use crate::admin::AdminError;
use crate::control::Shared;
use crate::control::calls::Calls;

const SYSTEM: BrokerGroupId = BrokerGroupId::SYSTEM;
/// How long a step waits for a leader, or for a node to create a replica.
const STEP_LIMIT: Duration = Duration::from_secs(15);
/// More than the replicas that lost versions of the topology can have created.
const SKIPPED_REPLICA_NUMBERS: u32 = 1 << 16;

/// A rebuild whose plan has passed all checks. Each of its steps fails if a survivor stops responding.
pub struct Rebuilder<'a> {
    shared: &'a Shared,
    calls: &'a Calls,
    /// What it does.
    pub plan: RebuildPlan,
}

impl Rebuilder<'_> {
    /// Fences the lost nodes, gives the system group a quorum, and pauses all deletion. Returns the data groups without a quorum.
    /// The rebuilt catalog may name more of them than the plan.
    pub async fn rebuild_catalog(&self) -> Result<Vec<BrokerGroupId>, AdminError> {
        let is_fenced = !self.shared.system().injected_bugs().unfenced_rebuild();
        let lost: Vec<_> = self.plan.lost.values().filter(|_| is_fenced).map(|node| node.incarnation.clone()).collect();
        let survey = self.survey(lost.clone()).await?;
        let last_known = survey.last_group(&self.shared.topology());
        if self.plan.groups.contains_key(&SYSTEM) {
            self.force(SYSTEM, &survey).await?;
        }
        self.shared.current_topology().await?;
        self.shared.commit_change(CatalogCommand::BeginRecovery { after_term: survey.highest_term() }).await?;
        // It may have to wait for an earlier split. The attempt after that one reports a failure.
        let _ = self.record_forks().await;
        let record = |topology: &mut Topology| {
            self.remove_lost(topology, &survey);
            topology.departed.extend(lost.iter().map(|incarnation| (incarnation.clone(), Departure::Lost)));
            Ok(())
        };
        self.shared.update_topology(record).await?;
        let stores: Vec<_> = self.plan.surviving.keys().map(|node| self.calls.call(*node, StoreCatalog)).collect();
        try_join_all(stores).await?;
        // The other groups may move to a node that has joined meanwhile, and would then seem to lack a quorum.
        let unknown = Vec::from_iter(self.shared.topology().data_groups().filter(|id| Some(*id) > last_known));
        Ok(self.plan.groups.keys().copied().filter(|id| !id.is_system()).chain(unknown).collect())
    }

    /// Gives a quorum to the groups that [`Self::rebuild_catalog`] has returned, and to the child of a split in progress.
    pub async fn rebuild_data_groups(&self, groups: &[BrokerGroupId]) -> Result<(), AdminError> {
        let survey = self.survey(Vec::new()).await?;
        let known = self.shared.topology();
        // The data of a child without a log may still be in its parent.
        let awaits_parent = |id: &BrokerGroupId| known.splits.children.contains_key(id) && !survey.has_log(*id);
        let first: Vec<_> = known.data_groups().filter(|id| groups.contains(id) && !awaits_parent(id)).collect();
        self.rebuild_groups(&first, None).await?;
        // A parent has a lower id than its children.
        let mut previous = SYSTEM;
        while let Some(group) = self.next_group(previous).await? {
            if self.shared.topology().splits.children.contains_key(&group) {
                self.repeat_split(group).await?;
            }
            if !first.contains(&group) && (groups.contains(&group) || !known.groups.contains_key(&group)) {
                self.rebuild_groups(&[group], Some(group)).await?;
            }
            self.await_applied(group).await?;
            previous = group;
        }
        Ok(())
    }

    async fn survey(&self, fence: Vec<String>) -> Result<Survey, AdminError> {
        let gathered = self.calls.call_each(self.plan.surviving.keys().copied().collect(), Inspect { fence }).await;
        if !gathered.warnings.is_empty() {
            return Err(AdminError::Unavailable(gathered.warnings.join("; ")));
        }
        Ok(Survey(gathered.responses))
    }

    async fn rebuild_groups(&self, groups: &[BrokerGroupId], child: Option<BrokerGroupId>) -> Result<(), AdminError> {
        let survey = self.survey_placed(groups, child).await?;
        let record = |topology: &mut Topology| {
            self.place(topology, groups, &survey);
            Ok(())
        };
        self.shared.update_topology(record).await?;
        let survey = self.survey_placed(groups, child).await?;
        let forced: Vec<_> = groups.iter().map(|group| self.force(*group, &survey)).collect();
        try_join_all(forced).await.map(drop)
    }

    /// Waits until the survivors have the replicas of the current topology. One that is still being created must not count as lost.
    /// The child of a split may be waiting for its parent, so only `child` is awaited among those.
    async fn survey_placed(
        &self,
        groups: &[BrokerGroupId],
        child: Option<BrokerGroupId>,
    ) -> Result<Survey, AdminError> {
        let attempt = || async {
            let topology = self.shared.current_topology().await?;
            let survey = self.survey(Vec::new()).await?;
            for group in
                groups.iter().copied().filter(|id| Some(*id) == child || !topology.splits.children.contains_key(id))
            {
                for (node, inspection) in &survey.0 {
                    if topology.replica_on(group, *node).is_some() && !inspection.replicas.contains_key(&group) {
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

    /// Starts the removal of the lost nodes, and places a rebuilt system group on its leader.
    fn remove_lost(&self, topology: &mut Topology, survey: &Survey) {
        for (id, lost) in self.plan.lost.iter().filter(|(id, _)| !self.plan.emptied.contains(id)) {
            if let Some(node) = topology.nodes.get_mut(id).filter(|node| node.member.incarnation == lost.incarnation) {
                node.is_leaving = true;
            }
        }
        if !survey.has_quorum(SYSTEM) || !topology.has_quorum(SYSTEM, |node| self.plan.surviving.contains_key(&node)) {
            topology.next_replica_number += SKIPPED_REPLICA_NUMBERS;
            rules::place(topology, SYSTEM, vec![survey.survivors(SYSTEM)[0].replica]);
        }
    }

    /// Places each of these groups that has no quorum on its survivors. It is idempotent.
    fn place(&self, topology: &mut Topology, groups: &[BrokerGroupId], survey: &Survey) {
        for (group, spare) in groups.iter().copied().zip(self.plan.surviving.keys().cycle()) {
            let survivors = survey.survivors(group);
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
        let mut survivors = survey.survivors(group);
        if rules::has_quorum(&survivors) {
            return Ok(());
        }
        if self.shared.system().injected_bugs().worst_survivor() {
            survivors.reverse();
        }
        let no_leader = || AdminError::Unavailable(format!("broker group {group} has no leader yet"));
        let best = survivors.first().ok_or_else(no_leader)?;
        let member = |found: &Survivor| (found.replica.0, self.plan.surviving[&found.replica.node()].clone());
        let term = rules::next_term(survey.highest_term(), &topology);
        let members = survivors.iter().map(member).collect();
        let call = ForceMembership { group, voter: best.replica, last: best.last, term, members };
        self.calls.call(best.replica.node(), call).await?;
        let has_leader = || async { self.shared.leader_last(group).await.map(drop).ok_or_else(no_leader) };
        Backoff::until(Instant::now() + STEP_LIMIT).retry(has_leader, |_| true).await
    }
}
