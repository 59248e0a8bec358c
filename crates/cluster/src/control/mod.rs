//! The tasks that span all broker groups of a node, and the state that they share.

pub(crate) mod calls;
pub(crate) mod clock_monitor;
pub(crate) mod flush_monitor;
pub(crate) mod guard_release;
pub(crate) mod membership;
pub(crate) mod peers;
pub(crate) mod placement;
pub(crate) mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Instant;

use duolog_bucket::Objects;
use duolog_node::Tasks;
use duolog_node::clock::ClusterClock;
use duolog_node::disk_space::{DiskMonitor, DiskSpace};
use duolog_node::fitness::Fitness;
use duolog_node::identity::Identity;
use duolog_node::power_loss_guard::PowerLossGuard;
use duolog_raft::group::RaftGroup;
use duolog_raft::group::seal::SealHold;
use duolog_raft::storage::discarded::DiscardedEntries;
use duolog_raft::storage::fork::Forks;
use duolog_raft::transport::codec::{self, proto};
use duolog_raft::transport::dialer::{Address, Dialer};
use duolog_raft::types::type_config::Member;
use duolog_raft::types::watermarks::Mark;
use duolog_types::topology::Departure;
use duolog_types::{BrokerGroupId, FeatureLevel, LogIndex, NodeId, Term};
use parking_lot::{Mutex, RwLock};

use crate::control::calls::CallRegistry;
use crate::control::membership::{bootstrap, config_check, rollback};
use crate::control::peers::{reports, routes};
use crate::control::placement::drain::Drain;
use crate::control::placement::replica_balancer;
use crate::options::ClusterOptions;

/// State shared by the node's background tasks and its gRPC service.
pub(crate) struct Shared {
    pub(crate) identity: Arc<Identity>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) call_registry: CallRegistry,
    pub(crate) guard: Arc<PowerLossGuard>,
    pub(crate) forks: Arc<Forks>,
    pub(crate) options: ClusterOptions,
    pub(crate) discarded: Arc<DiscardedEntries>,
    /// A node that is stopping keeps them until it exits.
    pub(crate) seal_holds: Mutex<Vec<SealHold>>,
    pub(crate) drain: Drain,
    pub(crate) fitness: Fitness,
    /// A permit for each object of a backup that is in memory.
    pub(crate) backup_turns: Arc<tokio::sync::Semaphore>,
    /// The rounds in which the leader balancer has checked every broker group.
    pub(crate) balancer_rounds: AtomicU32,
    pub(crate) balancer: Mutex<replica_balancer::Observations>,
    pub(crate) system: Arc<RaftGroup>,
    /// The local replicas, that of the system group included.
    pub(crate) groups: RwLock<BTreeMap<BrokerGroupId, Arc<RaftGroup>>>,
    /// Whether a shutdown closes the replicas. Each step that creates or deletes one holds the read lock.
    pub(crate) is_closed: tokio::sync::RwLock<bool>,
    pub(crate) started: Instant,
    pub(crate) had_data: bool,
    /// Whether a peer has reported this node as removed.
    pub(crate) is_removed: AtomicBool,
    pub(crate) peers: PeerStates,
    pub(crate) routes: routes::Routes,
    pub(crate) reports: reports::Reports,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    pub(crate) tasks: Tasks,
}

/// What the last exchanges with the other nodes have shown.
#[derive(Default)]
pub(crate) struct PeerStates {
    pub(crate) probe_replies: Mutex<config_check::ProbeReplies>,
    /// Why TLS fails with a peer, by its address.
    pub(crate) tls_mismatches: Mutex<BTreeMap<Address, String>>,
    /// The peers that have announced their shutdown and not returned since.
    pub(crate) stopping: Mutex<BTreeSet<NodeId>>,
}

impl Shared {
    pub(crate) fn system(&self) -> &Arc<RaftGroup> {
        &self.system
    }

    pub(crate) fn group(&self, id: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        self.groups.read().get(&id).cloned()
    }

    pub(crate) fn groups(&self) -> std::vec::IntoIter<Arc<RaftGroup>> {
        Vec::from_iter(self.groups.read().values().cloned()).into_iter()
    }

    /// Adds or removes a local replica, and divides the node's budgets again. Returns the previous replica.
    pub(crate) fn set_group(&self, id: BrokerGroupId, group: Option<Arc<RaftGroup>>) -> Option<Arc<RaftGroup>> {
        let mut groups = self.groups.write();
        let previous = match group {
            Some(group) => groups.insert(id, group),
            None => groups.remove(&id),
        };
        self.disk_monitor.set_replica_count(groups.len() as u64);
        for group in groups.values() {
            group.log().resize_tail_cache(self.options.log.tail_cache_bytes / groups.len());
        }
        previous
    }

    pub(crate) fn group_dir(&self, id: BrokerGroupId) -> PathBuf {
        self.options.group_dir(id)
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.options.node_id
    }

    /// This cluster's objects; `None` without a bucket, or before the cluster has an id.
    pub(crate) fn objects(&self) -> Option<Objects> {
        Some(self.options.bucket.as_ref()?.objects(&self.identity.get().cluster_id?))
    }

    /// Reports a fatal error.
    pub(crate) fn fail(&self, reason: String) {
        self.tasks.fail(reason);
    }

    /// Stores the level of a peer of this cluster, before anything from that peer. Stops this node if its build is too old.
    pub(crate) fn accept_level(&self, level: FeatureLevel) -> Result<(), String> {
        self.identity.raise_level(level).map_err(|error| {
            if level > FeatureLevel::highest() {
                self.fail(error.to_string());
            }
            error.to_string()
        })
    }

    /// This node as a member.
    pub(crate) fn own_member(&self) -> Member {
        let own = self.options.nodes.iter().find(|node| node.id == self.node_id()).expect("checked at the start");
        Member { rack: self.options.rack.clone(), ..own.member(self.identity.get().incarnation.0) }
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.groups().any(|group| group.log().vote().is_some() || group.log().last().is_some())
    }

    /// `receiver` is the incarnation of the probed node, if it is known.
    pub(crate) fn probe_request(&self, receiver: Option<&str>) -> proto::ProbeRequest {
        proto::ProbeRequest {
            announced: Some(codec::member_to_wire(self.node_id(), self.own_member())),
            directories: Some(rollback::directories(self, receiver)),
        }
    }

    /// A caller that announces itself gets only its own entry of each list, so the reply does not grow with the cluster.
    pub(crate) fn probe_reply(&self, caller: Option<&proto::Member>) -> proto::ProbeReply {
        // It is read first, so that the members are at least as new.
        let leads_recovered_cluster = self.leads_recovered_cluster();
        let file = self.identity.get();
        let topology = self.topology();
        let incarnation = caller.map(|caller| caller.incarnation.as_str());
        let members = match caller.map(|caller| NodeId(caller.node_id)) {
            Some(node) => self.known_member(node).map(|member| (node, member)).into_iter().collect(),
            None => self.members(),
        };
        let configured = self.options.nodes.iter().filter(|node| caller.is_none_or(|from| from.node_id == node.id.0));
        let is_wanted = |name: &&String| incarnation.is_none_or(|own| own == name.as_str());
        let departed = |kind: Departure| -> Vec<String> {
            let of_kind = topology.departed.iter().filter(|(_, known)| **known == kind).map(|(name, _)| name);
            of_kind.filter(is_wanted).cloned().collect()
        };
        proto::ProbeReply {
            cluster_name: file.cluster_name,
            cluster_id: file.cluster_id.unwrap_or_default(),
            node_id: file.node_id.0,
            incarnation: file.incarnation.0,
            initialized: self.is_initialized(),
            stored_level: file.feature_level.0.into(),
            highest_level: FeatureLevel::highest().0.into(),
            knows_all_leaders: caller.is_none()
                && !topology.groups.is_empty()
                && topology.groups.keys().all(|group| self.leader_of(*group).1.is_some()),
            leads_recovered_cluster,
            may_found: bootstrap::may_found(self),
            members: members.into_iter().map(|(node, member)| codec::member_to_wire(node, member)).collect(),
            broker_groups: self.options.broker_groups,
            replication_factor: self.options.replication_factor,
            own: Some(codec::member_to_wire(self.node_id(), self.own_member())),
            directories: Some(rollback::directories(self, incarnation)),
            times: Some(codec::times_to_wire(self.options.times)),
            configured: configured.map(|node| codec::member_to_wire(node.id, node.member(String::new()))).collect(),
            removed: departed(Departure::Removed),
            superseded: departed(Departure::Superseded),
            lost: file.fenced.into_iter().filter(|name| is_wanted(&name)).chain(departed(Departure::Lost)).collect(),
        }
    }

    fn leads_recovered_cluster(&self) -> bool {
        let leadership = self.system().current_leadership();
        let is_applied = self.system().applied().borrow().is_some_and(|mark| mark.term == leadership.term.0);
        let is_leading = leadership.is_self && is_applied && self.system().lease_is_valid(leadership.term);
        is_leading && self.topology().has_lost_nodes()
    }

    pub(crate) fn replica_status(&self, group: &RaftGroup) -> proto::ReplicaStatusReply {
        let leadership = *group.leadership().borrow();
        let applied = *group.applied().borrow();
        let wire = |mark: Mark| proto::LogId { term: mark.term, index: mark.index };
        let last = group.last_entry();
        let cleaner = group.maintenance.cleaner_status().borrow().clone();
        let purge_limits = leadership.is_self.then(|| group.purge_limits());
        proto::ReplicaStatusReply {
            replica: group.replica_id().0,
            vote: Some(codec::vote_to_wire(&group.current_vote())),
            last: last.map(|(term, index)| proto::LogId { term: term.0, index: index.0 }),
            flushed: group.progress.flushed.borrow().map(wire),
            applied_next: applied.map_or(0, |mark| mark.index + 1),
            is_leader: leadership.is_self && group.lease_is_valid(leadership.term),
            guarded: self.guard.is_guarded(group.id()),
            applied: applied.map(wire),
            boot: self.guard.boot(),
            clocks: Some(codec::clocks_to_wire(self.clock.report())),
            drained: self.drain.avoids_leadership(),
            unfit: codec::unfit_to_wire(self.fitness.reasons()),
            disk: codec::disk_to_wire(self.disk_space().state).into(),
            flushes_slowly: false,
            recovering: !group.has_caught_up(),
            purge_limit: purge_limits.map(|limits| limits.with_room.0),
            purge_limit_without_room: purge_limits.map(|limits| limits.without_room.0),
            live_bytes: cleaner.is_measured.then_some(cleaner.live_bytes),
            reclaimable_bytes: cleaner.is_measured.then_some(cleaner.reclaimable_bytes),
            log_corruption: group.maintenance.log_corruption(),
            scrub_overdue: group.maintenance.scrub_schedule().is_overdue(),
            stopping: self.drain.is_stopping(),
        }
    }

    /// The term and last log index of the leader, if it responds and has a valid lease.
    pub(crate) async fn leader_last(&self, group: BrokerGroupId) -> Option<(Term, LogIndex)> {
        let leader = self.leader_of(group).1?;
        let member = self.leader_member(group, leader)?;
        let status = self.query_status(group, leader, &member).await.filter(|status| status.is_leader)?;
        Some((Term(status.vote?.term), LogIndex(status.last?.index)))
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        self.disk_monitor.space()
    }
}
