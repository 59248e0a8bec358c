//! The calls that each surviving node serves during a rebuild.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_node::blocking;
use duolog_raft::group::RaftGroup;
use duolog_raft::storage::fork::Fork;
use duolog_raft::transport::dialer::Address;
use duolog_raft::types::type_config::Proposal;
use duolog_state::Command;
use duolog_types::topology::{BROKER_GROUPS_MAX, Member, ReplicaId};
use duolog_types::{BrokerGroupId, LogIndex, NodeId, Term};
use serde::{Deserialize, Serialize};

use crate::admin::recovery::rules::Survivor;
use crate::admin::{AdminError, AdminService};
use crate::control::Shared;
use crate::control::calls::{Call, CallOptions, CallResult};
use crate::control::membership::{addresses, member_cache, set_aside};

/// Two nodes that run and have a working path have had contact within this time.
pub(super) fn contact_age_max(shared: &Shared) -> Duration {
    3 * shared.options.times.query_timeout()
}

/// Fences data directories, and then describes the node's replicas. No lost node can change them afterwards.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Inspect {
    pub(super) fence: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Inspection {
    pub(super) replicas: BTreeMap<BrokerGroupId, Survivor>,
    /// Adopted or not.
    pub(super) forks: Vec<Fork>,
    /// Of any broker group.
    pub(super) highest_term: Term,
    /// The nodes that have just responded to this node, probed it, or sent it a heartbeat.
    pub(super) contacts: BTreeSet<NodeId>,
    /// Whether it has run for too short a time to know them.
    pub(super) is_starting: bool,
    /// The members of its data groups. The catalog may lack some.
    pub(super) group_members: BTreeSet<(NodeId, Member)>,
    /// Every address at which it expects a node.
    pub(super) addresses: BTreeSet<Address>,
    /// Whether it has set aside the contents of an outdated data directory.
    pub(super) has_set_aside: bool,
}

impl Call for Inspect {
    const NAME: &'static str = "admin.inspect_survivor";
    type Service = AdminService;
    type Response = Inspection;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(5))
    }

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        if !self.fence.iter().all(|incarnation| shared.identity.is_fenced(incarnation)) {
            let identity = shared.identity.clone();
            let fenced = blocking(move || identity.fence(self.fence)).await;
            fenced.map_err(|error| AdminError::Rejected(format!("failed to update node.json: {error}")))?;
        }
        let forks = shared.forks.clone();
        let read = move || (0..BROKER_GROUPS_MAX).filter_map(|id| forks.read(BrokerGroupId(id)).transpose()).collect();
        let forks: Vec<Fork> = blocking(read).await.map_err(|error| AdminError::Rejected(error.to_string()))?;
        let announced = shared.group_ids().into_iter().map(|group| shared.leader_of(group).0);
        let terms = shared.groups().map(|group| group.current_leadership().term).chain(announced);
        let members = shared.groups().filter(|group| !group.id().is_system()).flat_map(|group| group.members());
        let group_members = BTreeSet::from_iter(members.map(|view| (view.node_id, view.member)));
        let others = member_cache::nodes_to_probe(&shared.options).into_iter().chain(group_members.clone());
        Ok(Inspection {
            forks,
            replicas: shared.groups().map(|group| (group.id(), describe(&group))).collect(),
            highest_term: terms.max().unwrap_or_default(),
            contacts: contacts(shared),
            is_starting: shared.started.elapsed() < contact_age_max(shared),
            group_members,
            addresses: &addresses::peers(shared) | &addresses::of_others(shared, others),
            has_set_aside: set_aside::exists(&shared.options.data_dir),
        })
    }
}

fn contacts(shared: &Shared) -> BTreeSet<NodeId> {
    let responses = shared.reports().into_iter().map(|(node, (_, at))| (node, at));
    let probes = shared.reports.probed_at.lock().clone();
    let heartbeats = shared.groups().filter_map(|group| {
        let leader = group.current_leadership().leader;
        leader.zip(group.leader_heard_at())
    });
    let all = responses.chain(probes).chain(heartbeats);
    all.filter(|(_, at)| at.elapsed() < contact_age_max(shared)).map(|(node, _)| node).collect()
}

fn describe(group: &RaftGroup) -> Survivor {
    Survivor {
        replica: group.replica_id(),
        last: group.last_entry(),
        is_leader: group.current_leadership().is_self,
        leader_silence_ms: group.leader_heard_at().map(|at| at.elapsed().as_millis() as u64),
        is_guarded: group.guard.is_guarded(group.id()),
        voter_sets: group.voting_replicas(),
    }
}

/// Makes the node apply and flush the current catalog. It then knows of the recovery, also just after a restart.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct StoreCatalog;

impl Call for StoreCatalog {
    const NAME: &'static str = "admin.store_catalog";
    type Service = AdminService;
    type Response = ();

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(Duration::from_secs(10))
    }

    async fn serve(self, AdminService(shared): &AdminService) -> CallResult<Self> {
        shared.current_topology().await?;
        let state = shared.system().cell.clone();
        let flushed = blocking(move || state.make_durable()).await;
        flushed.map(drop).map_err(|error| AdminError::Unavailable(format!("failed to flush the catalog: {error}")))
    }
}

/// Makes a replica the only voter of its group. See [`RaftGroup::force_membership`].
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct ForceMembership {
    pub(super) group: BrokerGroupId,
    pub(super) voter: ReplicaId,
    /// The call is rejected if the replica has another last entry by now.
    pub(super) last: Option<(Term, LogIndex)>,
    pub(super) term: Term,
    /// The voter and the learners.
    pub(super) members: BTreeMap<u64, Member>,
}

impl Call for ForceMembership {
    const NAME: &'static str = "admin.force_membership";
    type Service = AdminService;
    type Response = ();

    async fn serve(self, service: &AdminService) -> CallResult<Self> {
        let Self { group: id, voter, last, term, members } = self;
        let group = service.group(id)?;
        let changed = || AdminError::Unavailable(format!("the replica of broker group {id} has changed"));
        if group.replica_id() != voter {
            return Err(changed());
        }
        let command = Command::Rebuild(group.clock().now()).encode(group.feature_level());
        let log_index =
            group.force_membership(term, last, Proposal::command(command), members).await.ok_or_else(changed)?;
        tracing::warn!(broker_group = %id, %term, %log_index, "rebuilt a broker group from this replica");
        Ok(())
    }
}
