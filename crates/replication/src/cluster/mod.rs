//! A node's options and shared state, and the tasks that span all its broker groups.

pub(crate) mod addresses;
pub(crate) mod bootstrap;
pub(crate) mod calls;
pub(crate) mod clock_monitor;
pub(crate) mod config_check;
pub(crate) mod decommission;
pub(crate) mod group_count;
pub(crate) mod guard_release;
pub(crate) mod leader_balancer;
pub(crate) mod member_cache;
pub(crate) mod peer_client;
pub(crate) mod rollback;
pub(crate) mod stop_notice;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use duolog_commit_log::{Disk, LogOptions};
use duolog_types::{BrokerGroupId, Endpoint, LogIndex, NodeId, Term};
use parking_lot::Mutex;

use crate::cluster::calls::CallRegistry;
use crate::cluster::guard_release::PeerLogIds;
use crate::model::clock::ClusterClock;
use crate::model::disk_space::{DiskMonitor, DiskSpace};
use crate::model::drain::Drain;
use crate::model::fitness::Fitness;
use crate::model::identity::{Identity, IdentityError};
use crate::model::power_loss_guard::PowerLossGuard;
use crate::model::raft_times::RaftTimes;
use crate::model::type_config::{Member, RaftLogId};
use crate::model::watermarks::Mark;
use crate::raft::group::RaftGroup;
use crate::storage::cleaning::CleanerOptions;
use crate::storage::scrub::ScrubOptions;
use crate::transport::client;
use crate::transport::codec::{self, proto};
use crate::transport::connector::Incoming;
use crate::transport::dialer::{Address, Dialer};
use crate::transport::hooks::Hooks;
use crate::transport::tls::NodeTls;
use crate::util::tasks::Tasks;

/// A configured node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its id.
    pub id: NodeId,
    /// Host for inter-node RPCs.
    pub host: String,
    /// Port for inter-node RPCs.
    pub grpc_port: u16,
    /// The addresses of its client listeners. Those of another node matter only until it announces its own.
    pub endpoints: Vec<Endpoint>,
}

impl NodeAddress {
    /// The node as a member, with the incarnation of its data directory.
    pub(crate) fn member(&self, incarnation: String) -> Member {
        Member { host: self.host.clone(), grpc_port: self.grpc_port, endpoints: self.endpoints.clone(), incarnation }
    }
}

/// The options with which a node starts.
pub struct ClusterOptions {
    /// Name of the cluster.
    pub cluster_name: String,
    /// This node.
    pub node_id: NodeId,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Number of broker groups, the system group included.
    pub broker_groups: u32,
    /// Where the boot id is read.
    pub boot_id_path: PathBuf,
    /// Listen address for inter-node RPCs.
    pub grpc_listen: SocketAddr,
    /// Mutual TLS for inter-node RPCs. Without it, anyone who reaches the port can act as a node.
    pub tls: Option<NodeTls>,
    /// The directory below which backups may be written. Without it, backups are rejected.
    pub backup_dir: Option<PathBuf>,
    /// All configured nodes, this one included.
    pub nodes: Vec<NodeAddress>,
    /// The commit logs' options.
    pub log: LogOptions,
    /// The advertised endpoints whose listener has another port, and which therefore need a port mapping.
    pub mapped_endpoints: Vec<Endpoint>,
    /// The file layer.
    pub disk: Arc<dyn Disk>,
    /// The node is read-only while the data directory's disk has fewer free bytes.
    pub disk_free_bytes_min: u64,
    /// Scrubber options.
    pub scrub: ScrubOptions,
    /// Log cleaner options.
    pub cleaner: CleanerOptions,
    /// Raft timeouts.
    pub times: RaftTimes,
    /// Test only: do not send *received* marks.
    pub drop_received_marks: bool,
}

/// A startup failure.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses the data directory.
    #[error("{0} is in use by another process; stop it first, or choose another data_dir")]
    InUse(PathBuf),
    /// The data directory belongs to another node or cluster, or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// This node is not in its own list of nodes.
    #[error("node {0} is not in the list of [[nodes]]")]
    NotListed(NodeId),
    /// The data directory has more broker groups than the config.
    #[error(
        "broker_groups = {configured}, but the data directory has {found}: the number cannot be changed; correct node.toml"
    )]
    GroupCount {
        /// In the data directory.
        found: u32,
        /// In the config.
        configured: u32,
    },
    /// The inter-node address cannot be bound.
    #[error(
        "cannot listen on {address} (listen.grpc in node.toml): check that the port is free and the address is local"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// An I/O error in the data directory, the log or the state.
    #[error("{context}")]
    Io {
        /// The failed operation.
        context: String,
        /// The cause.
        source: io::Error,
    },
}

/// State shared by the node's background tasks and its gRPC service.
pub(crate) struct Shared {
    pub(crate) identity: Arc<Identity>,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) call_registry: CallRegistry,
    /// The connections that carry calls, until the call server takes them.
    pub(crate) call_connections: Mutex<Option<Incoming>>,
    pub(crate) guard: Arc<PowerLossGuard>,
    pub(crate) options: ClusterOptions,
    pub(crate) drop_received_marks: bool,
    pub(crate) hooks: Hooks,
    pub(crate) drain: Drain,
    pub(crate) fitness: Fitness,
    /// The rounds in which the leader balancer has checked every broker group.
    pub(crate) balancer_rounds: AtomicU32,
    pub(crate) groups: BTreeMap<BrokerGroupId, Arc<RaftGroup>>,
    pub(crate) started: Instant,
    pub(crate) had_data: bool,
    /// Whether a peer has reported this node as removed.
    pub(crate) is_removed: AtomicBool,
    pub(crate) peer_log_ids: Mutex<PeerLogIds>,
    pub(crate) probe_replies: Mutex<config_check::ProbeReplies>,
    pub(crate) dialer: Arc<Dialer>,
    /// Why TLS fails with a peer, by its address.
    pub(crate) tls_mismatches: Mutex<BTreeMap<Address, String>>,
    /// The peers that have announced their shutdown and not returned since.
    pub(crate) stopping_peers: Mutex<BTreeSet<NodeId>>,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    pub(crate) tasks: Tasks,
}

pub(crate) fn context(what: impl Into<String>) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Io { context: what.into(), source }
}

impl Shared {
    pub(crate) fn group(&self, id: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        self.groups.get(&id).cloned()
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Arc<RaftGroup>> {
        self.groups.values()
    }

    pub(crate) fn group_dir(&self, id: BrokerGroupId) -> PathBuf {
        self.options.data_dir.join("groups").join(id.to_string())
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.options.node_id
    }

    /// Reports a fatal error.
    pub(crate) fn fail(&self, reason: String) {
        self.tasks.fail(reason);
    }

    /// Whether a lease that this node granted before its restart may still be valid.
    pub(crate) fn pre_restart_lease_may_be_valid(&self) -> bool {
        self.had_data && self.started.elapsed() < Duration::from_millis(self.options.times.election_timeout_max_ms)
    }

    /// A member of any group, if this node knows it.
    pub(crate) fn known_member(&self, node: NodeId) -> Option<Member> {
        self.groups
            .values()
            .find_map(|group| group.members().into_iter().find(|member| member.node_id == node))
            .map(|view| view.member)
    }

    pub(crate) fn known_incarnation(&self, node: NodeId) -> Option<String> {
        self.known_member(node).map(|member| member.incarnation)
    }

    /// This node as a member.
    pub(crate) fn own_member(&self) -> Member {
        let own = self.options.nodes.iter().find(|node| node.id == self.node_id()).expect("checked at the start");
        own.member(self.identity.get().incarnation.0)
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.groups.values().any(|group| group.log().vote().is_some() || group.log().last().is_some())
    }

    pub(crate) fn probe_request(&self) -> proto::ProbeRequest {
        proto::ProbeRequest {
            announced: Some(codec::member_to_wire(self.node_id(), self.own_member())),
            directories: Some(rollback::directories(self)),
        }
    }

    pub(crate) fn probe_reply(&self) -> proto::ProbeReply {
        let file = self.identity.get();
        let members = self.groups.get(&BrokerGroupId::SYSTEM).map(|group| group.members()).unwrap_or_default();
        let configured = |node: &NodeAddress| codec::member_to_wire(node.id, node.member(String::new()));
        proto::ProbeReply {
            cluster_name: file.cluster_name,
            cluster_id: file.cluster_id.unwrap_or_default(),
            node_id: file.node_id.0,
            incarnation: file.incarnation.0,
            initialized: self.is_initialized(),
            members: members.into_iter().map(|view| codec::member_to_wire(view.node_id, view.member)).collect(),
            broker_groups: self.options.broker_groups,
            own: Some(codec::member_to_wire(self.node_id(), self.own_member())),
            directories: Some(rollback::directories(self)),
            times: Some(codec::times_to_wire(self.options.times)),
            configured: self.options.nodes.iter().map(configured).collect(),
            retired: self.retired_nodes().into_iter().map(|node| node.0).collect(),
        }
    }

    pub(crate) fn replica_status(&self, group: &RaftGroup) -> proto::ReplicaStatusReply {
        let leadership = *group.leadership().borrow();
        let applied = *group.applied().borrow();
        let wire = |mark: Mark| proto::LogId { term: mark.term, index: mark.index };
        let last = group.log().last().or(group.log().purged());
        let cleaner = group.cleaner_status().borrow().clone();
        proto::ReplicaStatusReply {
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
            room_bytes: self.disk_monitor.room_bytes(),
            flushes_slowly: false,
            recovering: !group.has_caught_up(),
            purge_limit: leadership.is_self.then(|| group.purge_limit().0),
            live_bytes: cleaner.is_measured.then_some(cleaner.live_bytes),
            reclaimable_bytes: cleaner.is_measured.then_some(cleaner.reclaimable_bytes),
            log_corruption: group.log_corruption(),
            stopping: self.drain.is_stopping(),
        }
    }

    /// The term and last log index of the leader, if it responds and has a valid lease.
    pub(crate) async fn leader_last(&self, group: &RaftGroup) -> Option<(Term, LogIndex)> {
        let leader = group.leadership().borrow().leader?;
        let member = group.members().into_iter().find(|view| view.node_id == leader)?.member;
        let status = self.query_status(group.id(), leader, &member).await.filter(|status| status.is_leader)?;
        Some((Term(status.vote?.term), LogIndex(status.last?.index)))
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        self.disk_monitor.space()
    }

    /// Whether a guarded node may vote for this candidate: every voter responded recently, and none has a newer log.
    pub(crate) fn guarded_may_grant(&self, group: BrokerGroupId, candidate_last: Option<&RaftLogId>) -> bool {
        let members = self.groups.get(&group).map(|group| group.members()).unwrap_or_default();
        self.peer_log_ids.lock().candidate_has_everything(group, &members, candidate_last)
    }

    /// The retired node ids in the local replica of the catalog.
    pub(crate) fn retired_nodes(&self) -> Vec<NodeId> {
        self.group(BrokerGroupId::SYSTEM).map(|group| group.cell.retired_nodes()).unwrap_or_default()
    }

    /// Stops this node if a peer reports it as removed.
    ///
    /// # Errors
    /// The node was removed. The message includes the remedy.
    pub(crate) fn check_not_retired(&self, peer: &proto::ProbeReply) -> Result<(), String> {
        match client::removal(&self.identity.get(), peer) {
            None => Ok(()),
            Some(reason) => {
                self.is_removed.store(true, Ordering::Release);
                self.fail(reason.clone());
                Err(reason)
            }
        }
    }
}
