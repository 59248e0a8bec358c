//! The plan of a rebuild, and the reasons to reject it.

use std::collections::{BTreeMap, BTreeSet};

use duolog_raft::storage::snapshot::SnapshotSource;
use duolog_state::reader;
use duolog_state::rows::RecoveryRow;
use duolog_types::topology::Member;
use duolog_types::{BrokerGroupId, NodeId, list};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::rules::Survivor;
use super::survey::{Search, Survey, no_data};
use super::survivor::contact_age_max;
use super::{Rebuilder, SYSTEM};
use crate::admin::AdminError;
use crate::control::Shared;
use crate::control::calls::Calls;

/// The request to rebuild each broker group without a quorum from its best survivor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rebuild {
    /// The nodes that the operator has stopped for good. They must include every member that does not respond with its data.
    pub lost: BTreeSet<NodeId>,
    /// Without it, nothing is changed, and `lost` may be incomplete.
    pub accept_loss: bool,
}

/// What the survivors have. It does not depend on the node that has received the request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RebuildPlan {
    /// The members that respond with their data.
    pub surviving: BTreeMap<NodeId, Member>,
    /// The other members.
    pub lost: BTreeMap<NodeId, Member>,
    /// Those of them that run with another data directory. They are refilled, and the others are removed.
    pub emptied: BTreeSet<NodeId>,
    /// The survivors that have set aside the contents of an outdated data directory.
    pub set_aside: BTreeSet<NodeId>,
    /// The groups without a quorum.
    pub groups: BTreeMap<BrokerGroupId, LostGroup>,
    /// Whether a group has no quorum, or an earlier rebuild was interrupted.
    pub is_needed: bool,
}

/// A broker group without a quorum.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LostGroup {
    /// Its best survivor; `None` if no replica has a log.
    pub survivor: Option<Survivor>,
    /// The group from which it was split. A survivor of that one may have its records from before the split.
    pub parent: Option<BrokerGroupId>,
    /// Its partitions by topic, as far as the newest catalog has applied them.
    pub partitions: BTreeMap<String, Vec<u32>>,
}

impl<'a> Rebuilder<'a> {
    /// Plans a rebuild, on the node that [`crate::admin::find_coordinator`] has named. It changes nothing.
    ///
    /// # Errors
    /// `Rejected` if a node may have newer data, or still runs.
    pub async fn new(calls: &'a Calls, request: &Rebuild) -> Result<Self, AdminError> {
        let rejected = |reason| AdminError::Rejected(format!("{reason}. Nothing was changed"));
        let (mut plan, mut doubt) = draft(calls).await?;
        // A node may have just been stopped or started.
        if doubt.is_some() {
            sleep(contact_age_max(&calls.0)).await;
            (plan, doubt) = draft(calls).await?;
        }
        doubt.map_or_else(|| request.check(&plan), Err).map_err(rejected)?;
        Ok(Self { shared: &calls.0, calls, plan })
    }
}

impl Rebuild {
    fn check(&self, plan: &RebuildPlan) -> Result<(), String> {
        if let Some(node) = self.lost.iter().find(|node| plan.surviving.contains_key(node)) {
            let remedy = if plan.is_needed { "remove it from --lost" } else { "there is nothing to recover" };
            return Err(format!("node {node} responds with its data, so it is not lost: {remedy}"));
        }
        if !self.accept_loss || !plan.is_needed {
            return Ok(());
        }
        let omitted = Vec::from_iter(plan.lost.keys().filter(|node| !self.lost.contains(node)));
        if !omitted.is_empty() {
            return Err(format!(
                "these nodes do not respond, and may have newer data: {}. Start them, or stop them for good and add them to --lost",
                list(omitted)
            ));
        }
        Ok(())
    }
}

/// Returns a plan, and why it may be wrong.
async fn draft(calls: &Calls) -> Result<(RebuildPlan, Option<String>), AdminError> {
    let shared = &calls.0;
    let Search { nodes, mut survey, running } = Search::run(calls).await?;
    if survey.has_quorum(SYSTEM) {
        shared.current_topology().await?;
    } else if survey.0[&shared.node_id()].replicas[&SYSTEM].last < survey.survivors(SYSTEM)[0].last {
        return Err(AdminError::Unavailable("a survivor with a newer catalog has just appeared: retry".to_owned()));
    }
    let responds =
        |(id, member): &(NodeId, Member)| nodes.get(id).is_some_and(|node| node.incarnation == member.incarnation);
    let (surviving, mut lost): (BTreeMap<_, _>, BTreeMap<_, _>) = shared.members().into_iter().partition(responds);
    if !surviving.contains_key(&shared.node_id()) {
        return Err(no_data(shared.node_id()));
    }
    survey.0.retain(|node, _| surviving.contains_key(node));
    let topology = shared.topology();
    let is_departed = |member: &Member| topology.departed.contains_key(&member.incarnation);
    for (id, member) in survey.0.values().flat_map(|node| &node.group_members) {
        if !surviving.contains_key(id) && !is_departed(member) {
            lost.entry(*id).or_insert_with(|| member.clone());
        }
    }
    let groups = lost_groups(shared, &survey)?;
    let is_interrupted = shared.recovery()?.is_some_and(RecoveryRow::is_incomplete)
        || lost.values().any(|member| shared.is_fenced(&member.incarnation) && !is_departed(member));
    let plan = RebuildPlan {
        emptied: lost.keys().copied().filter(|node| running.contains(node) && !nodes.contains_key(node)).collect(),
        set_aside: survey.0.iter().filter(|(_, node)| node.has_set_aside).map(|(id, _)| *id).collect(),
        is_needed: !groups.is_empty() || is_interrupted,
        surviving,
        lost,
        groups,
    };
    let doubt = find_doubt(&survey, &nodes).filter(|_| plan.is_needed);
    Ok((plan, doubt))
}

fn lost_groups(shared: &Shared, survey: &Survey) -> Result<BTreeMap<BrokerGroupId, LostGroup>, AdminError> {
    let topology = shared.topology();
    let describe = |group| LostGroup {
        survivor: survey.survivors(group).into_iter().find(|best| best.last.is_some()),
        parent: topology.splits.children.get(&group).map(|point| point.parent),
        partitions: BTreeMap::new(),
    };
    let ids = (0..=survey.last_group(&topology).map_or(0, |last| last.0)).map(BrokerGroupId);
    let mut groups = BTreeMap::from_iter(ids.filter(|id| !survey.has_quorum(*id)).map(|id| (id, describe(id))));
    for fork in survey.0.values().flat_map(|node| &node.forks) {
        groups.entry(fork.intent.child).and_modify(|child| child.parent = Some(fork.intent.parent));
    }
    let topics = reader::topics(shared.system().cell.files().tables());
    for (_, topic) in topics.map_err(|error| AdminError::Unavailable(error.to_string()))? {
        for (partition, host) in (0..).zip(topic.partitions) {
            groups
                .entry(host)
                .and_modify(|group| group.partitions.entry(topic.name.clone()).or_default().push(partition));
        }
    }
    Ok(groups)
}

/// Looks for a node that runs, and that the search has not reached.
fn find_doubt(survey: &Survey, reached: &BTreeMap<NodeId, Member>) -> Option<String> {
    survey.0.iter().find_map(|(witness, inspection)| {
        if inspection.is_starting {
            return Some(format!("node {witness} has just started, and may not have heard from its peers yet: retry"));
        }
        let node = inspection.contacts.iter().find(|node| !reached.contains_key(node))?;
        Some(format!(
            "node {node} cannot be asked, but it runs: node {witness} has just heard from it. A rebuild would make two \
             clusters. Repair the network, DNS or TLS between the nodes, or stop node {node} for good"
        ))
    })
}
