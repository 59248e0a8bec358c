//! The search for survivors. A node that was down does not know the later members, so each survivor names further addresses.

use std::collections::{BTreeMap, BTreeSet};

use duolog_raft::transport::{client, codec};
use duolog_types::topology::{Member, Topology};
use duolog_types::{BrokerGroupId, NodeId, Term};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::rules::{self, Survivor};
use super::survivor::{Inspect, Inspection, contact_age_max};
use crate::admin::AdminError;
use crate::control::calls::Calls;

/// The survivor with the newest log of the system group, which must run the recovery. A node gets replicas only after it has
/// applied its own admission. So that log knows every survivor with data.
///
/// # Errors
/// `Rejected` if no node with data responds; a node has stopped responding.
pub async fn find_coordinator(calls: &Calls) -> Result<(NodeId, Member), AdminError> {
    // The later members announce themselves meanwhile.
    sleep(contact_age_max(&calls.0).saturating_sub(calls.0.started.elapsed())).await;
    let mut search = Search::run(calls).await?;
    let best = search.survey.survivors(BrokerGroupId::SYSTEM).into_iter().find(|best| best.last.is_some());
    best.and_then(|best| search.nodes.remove_entry(&best.replica.node())).ok_or_else(|| no_data(calls.0.node_id()))
}

pub(super) fn no_data(node: NodeId) -> AdminError {
    AdminError::Rejected(format!(
        "node {node} has no data of the cluster: pass the address of a surviving node with -b. If there is none, use `duolog backup restore`"
    ))
}

/// The responses of the surviving nodes.
#[derive(Default)]
pub(super) struct Survey(pub(super) BTreeMap<NodeId, Inspection>);

impl Survey {
    pub(super) fn last_group(&self, topology: &Topology) -> Option<BrokerGroupId> {
        let forks = self.0.values().flat_map(|node| &node.forks).map(|fork| &fork.intent.child);
        self.0.values().flat_map(|node| node.replicas.keys()).chain(forks).chain(topology.groups.keys()).max().copied()
    }

    pub(super) fn highest_term(&self) -> Term {
        self.0.values().map(|node| node.highest_term).max().unwrap_or_default()
    }

    pub(super) fn has_log(&self, group: BrokerGroupId) -> bool {
        self.survivors(group).iter().any(|survivor| survivor.last.is_some())
    }

    pub(super) fn has_quorum(&self, group: BrokerGroupId) -> bool {
        rules::has_quorum(&self.survivors(group))
    }

    /// The replicas of a group, the best first. One that has moved away counts too, because it is kept while the group has no leader.
    pub(super) fn survivors(&self, group: BrokerGroupId) -> Vec<Survivor> {
        let mut survivors = Vec::from_iter(self.0.values().filter_map(|node| node.replicas.get(&group)).cloned());
        rules::rank(&mut survivors);
        survivors
    }
}

/// What responds at the addresses that any survivor knows.
#[derive(Default)]
pub(super) struct Search {
    /// The nodes with data of this cluster, and this node.
    pub(super) nodes: BTreeMap<NodeId, Member>,
    pub(super) survey: Survey,
    /// The nodes that run, with whichever data directory.
    pub(super) running: BTreeSet<NodeId>,
}

impl Search {
    pub(super) async fn run(calls: &Calls) -> Result<Self, AdminError> {
        let shared = &calls.0;
        let own = shared.identity.get();
        let mut search = Self::default();
        search.inspect(calls, shared.node_id(), shared.own_member()).await?;
        let mut probed = BTreeSet::new();
        loop {
            let known = search.survey.0.values().flat_map(|node| node.addresses.clone());
            let new = known.filter(|address| probed.insert(address.clone()));
            let probes = Vec::from_iter(new.map(|at| client::probe(shared.dialer.connect_to(at), Default::default())));
            if probes.is_empty() {
                return Ok(search);
            }
            for reply in join_all(probes).await {
                let Ok(reply) = reply else { continue };
                let node = NodeId(reply.node_id);
                let Some(member) = reply.own.as_ref().map(codec::member_from_wire) else { continue };
                if reply.cluster_name != own.cluster_name || shared.is_fenced(&reply.incarnation) {
                    continue;
                }
                search.running.insert(node);
                let is_known = shared.known_member(node).is_some_and(|known| known.incarnation == reply.incarnation);
                let may_be_later = reply.initialized
                    && own.cluster_id.as_ref() == Some(&reply.cluster_id)
                    && !shared.topology().departed.contains_key(&reply.incarnation)
                    && !shared.system().injected_bugs().known_survivors();
                if (is_known || may_be_later) && node != shared.node_id() {
                    search.inspect(calls, node, member).await?;
                }
            }
        }
    }

    /// Adds a node. Of two data directories with one id, the one with the newer catalog counts.
    async fn inspect(&mut self, calls: &Calls, node: NodeId, member: Member) -> Result<(), AdminError> {
        let inspection = calls.call_member(node, member.clone(), Inspect { fence: Vec::new() }).await?;
        let last = |found: &Inspection| found.replicas.get(&BrokerGroupId::SYSTEM).and_then(|system| system.last);
        if self.survey.0.get(&node).is_none_or(|other| last(other) < last(&inspection)) {
            self.survey.0.insert(node, inspection);
            self.nodes.insert(node, member);
        }
        Ok(())
    }
}
