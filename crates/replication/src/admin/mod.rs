//! Admin API: cluster status, membership changes, log cleaning and recovery after an accepted loss.
//!
//! Requests and replies are JSON inside one gRPC method, so that scripts can use them.

pub(crate) mod backup;
pub(crate) mod membership;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duolog_security::audit;
use duolog_security::tls::Connector;
use duolog_state::Command;
use duolog_state::command::CatalogCommand;
use duolog_types::{AclOperation, Action, BrokerGroupId, FlushPolicy, NodeId, Principal, Session};
use serde::{Deserialize, Serialize};
use tonic::{Code, Request, Status};

use crate::cluster::Shared;
use crate::cluster::guard_release;
use crate::cluster::leader_balancer;
use crate::model::type_config::Member;
use crate::raft::cleaner::CleanerStatus;
use crate::raft::group::{MemberView, RaftGroup};
use crate::transport::client::{self, Client};
use crate::transport::codec::{self, proto};
use crate::transport::tls;
use crate::util::disk_space::DiskState;

/// Timeout for the catalog update.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// An admin request to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum AdminRequest {
    /// The cluster as this node sees it.
    Status,
    /// Add a learner to a broker group that this node leads.
    AddLearner {
        /// The broker group.
        broker_group: u32,
        /// The node; it must be running and waiting to join.
        node: u64,
        /// Its addresses and incarnation, as it announced them.
        member: Member,
    },
    /// Change the voters of a broker group that this node leads. Rejected unless a quorum of the new voters is ready.
    ChangeVoters {
        /// The broker group.
        broker_group: u32,
        /// A learner that has caught up.
        add: Option<u64>,
        /// A member to remove.
        remove: Option<u64>,
    },
    /// Retire a node id permanently.
    Retire {
        /// The node.
        node: u64,
    },
    /// Write a backup of everything that this node has applied.
    Backup {
        /// A new or empty directory below the node's `backup_dir`, or relative to it.
        path: PathBuf,
        /// Whether to include unapplied entries as if they were committed.
        #[serde(default)]
        with_uncommitted: bool,
    },
    /// Start a full cleaning of this node's logs. It has ended in a broker group when [`CleanerStatus::completed`] reaches the
    /// reply's [`CleanerStatus::requested`]. A restart forgets the request and resets both numbers.
    Clean,
    /// The status of this node's log cleaners.
    CleanerStatus,
    /// Start or stop draining. A drained node leads a group only if no other node can.
    Drain {
        /// Whether this node is drained from now on.
        on: bool,
    },
    /// Look up a node that is waiting to join.
    Announced {
        /// The waiting node.
        node: u64,
    },
    /// List the data at risk if this guarded node votes again. Empty if the node is not guarded.
    RecoverPreview,
    /// Release the power-loss guard and accept the loss.
    RecoverAcceptLoss,
    /// Transfer leadership of a broker group that this node leads to its preferred leader.
    HandToPreferred {
        /// The broker group.
        broker_group: u32,
    },
}

impl AdminRequest {
    /// The request's name in the audit log, and the operation on the cluster that a user needs for it.
    pub(crate) fn permission(&self) -> (&'static str, AclOperation) {
        use AclOperation::{Alter, Describe};
        match self {
            Self::Status => ("Status", Describe),
            Self::CleanerStatus => ("CleanerStatus", Describe),
            Self::Announced { .. } => ("Announced", Describe),
            Self::RecoverPreview => ("RecoverPreview", Describe),
            Self::AddLearner { .. } => ("AddLearner", Alter),
            Self::ChangeVoters { .. } => ("ChangeVoters", Alter),
            Self::Retire { .. } => ("Retire", Alter),
            Self::Backup { .. } => ("Backup", Alter),
            Self::Clean => ("Clean", Alter),
            Self::Drain { .. } => ("Drain", Alter),
            Self::RecoverAcceptLoss => ("RecoverAcceptLoss", Alter),
            Self::HandToPreferred { .. } => ("HandToPreferred", Alter),
        }
    }
}

/// The reply to an admin request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum AdminReply {
    /// To `Status`.
    Status(StatusReply),
    /// The request succeeded.
    Done {
        /// One line per step.
        lines: Vec<String>,
    },
    /// To `Announced`.
    Announced {
        /// The node, if it is known.
        member: Option<Member>,
    },
    /// To `Clean` and `CleanerStatus`.
    Cleaners {
        /// Each broker group's id and cleaner.
        groups: Vec<(u32, CleanerStatus)>,
    },
    /// Retry at the leader of the broker group.
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// A node or a quorum is missing. The request is idempotent, and may succeed later.
    Unavailable {
        /// The cause.
        reason: String,
    },
    /// The request failed.
    Failed {
        /// The cause and the remedy.
        reason: String,
    },
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    /// Its name.
    pub cluster_name: String,
    /// Its id.
    pub cluster_id: Option<String>,
    /// The node that replied.
    pub node_id: u64,
    /// Every broker group.
    pub groups: Vec<GroupStatus>,
}

/// A broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// Its id.
    pub id: u32,
    /// Its term.
    pub term: u64,
    /// Its leader, if known.
    pub leader: Option<u64>,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
}

/// A replica of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// Its node.
    pub node_id: u64,
    /// Address for inter-node RPCs.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it responded.
    pub reachable: bool,
    /// Whether the power-loss guard is active.
    pub guarded: bool,
    /// Whether the node is drained.
    pub drained: bool,
    /// State of its disk.
    pub disk: DiskState,
    /// Its last log index, if it responded.
    pub last_index: Option<u64>,
    /// Its last flushed log index.
    pub flushed_index: Option<u64>,
    /// Next log index that it will apply.
    pub applied_next: u64,
    /// Its [`CleanerStatus::live_bytes`], if it responded and has measured them.
    pub live_bytes: Option<u64>,
    /// Its [`CleanerStatus::reclaimable_bytes`], if it responded and has measured them.
    pub reclaimable_bytes: Option<u64>,
    /// Its [`RaftGroup::log_damage`]. Also `None` if it did not respond.
    pub log_damage: Option<String>,
}

/// Sends an admin request to a node. A node with `[tls]` requires a connector for HTTP/2 that has a certificate.
///
/// # Errors
/// The node is unreachable or rejects the caller, or its reply cannot be parsed.
pub async fn call(address: &str, tls: Option<&Connector>, request: &AdminRequest) -> Result<AdminReply, String> {
    let (host, port) = address.rsplit_once(':').ok_or_else(|| format!("{address:?}: expected HOST:PORT"))?;
    let port = port.parse().map_err(|_| format!("{address:?}: expected HOST:PORT, {port:?} is not a valid port"))?;
    let timeout = match request {
        // A backup copies all data.
        AdminRequest::Backup { .. } => Duration::from_secs(86_400),
        _ => Duration::from_secs(600),
    };
    let (own_host, own_tls) = (host.to_owned(), tls.cloned());
    let client = client::over(client::channel(move || client::dial(own_host.clone(), port, own_tls.clone())));
    let reply = call_within(client, address, request, Instant::now() + timeout).await;
    if reply.is_err()
        && let Some(found) = tls::mismatch(host, port, tls).await
    {
        return Err(format!("{address} {found}: check --tls-ca, --tls-cert and --tls-key"));
    }
    reply
}

/// Sends an admin request with a deadline. `address` names the node in errors.
pub(crate) async fn call_within(
    mut client: Client,
    address: &str,
    request: &AdminRequest,
    deadline: Instant,
) -> Result<AdminReply, String> {
    let json = serde_json::to_string(request).map_err(|error| error.to_string())?;
    let mut message = Request::new(proto::AdminRequest { json });
    message.set_timeout(deadline.saturating_duration_since(Instant::now()));
    let reply = client.admin(message).await.map_err(|status| format!("{address} {}", fault(&status)))?;
    serde_json::from_str(&reply.into_inner().json).map_err(|error| {
        format!("failed to parse the response of {address} ({error}): it runs a different Duolog version")
    })
}

/// Describes a failed RPC. A status sent by the peer has no source. For other errors tonic reports little more than
/// "tcp connect error", so the root cause is appended.
fn fault(status: &Status) -> String {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    let mut root = None;
    while let Some(error) = cause {
        root = Some(error.to_string());
        cause = error.source();
    }
    match root {
        None if status.code() == Code::Unimplemented => {
            "does not implement the admin API: is this the inter-node port (listen.grpc)?".to_owned()
        }
        None => format!("rejected the request: {}", status.message()),
        Some(root) if root == status.message() => format!("is unreachable: {root}"),
        Some(root) => format!("is unreachable: {}: {root}", status.message()),
    }
}

/// Handles a JSON admin request. `session` is `None` without TLS.
///
/// # Errors
/// The caller lacks the permission, or this node cannot check it yet.
pub(crate) async fn handle(shared: &Arc<Shared>, session: Option<&Session>, json: &str) -> Result<String, Status> {
    let reply = match serde_json::from_str::<AdminRequest>(json) {
        Ok(request) => {
            session.map_or(Ok(()), |session| authorize(shared, session, &request))?;
            let change = (request.permission().1 != AclOperation::Describe).then(|| format!("{request:?}"));
            let reply = dispatch(shared, request).await.unwrap_or_else(|reason| AdminReply::Failed { reason });
            if let (Some(session), Some(change), AdminReply::Done { .. }) = (session, change, &reply) {
                audit::changed(session, change);
            }
            reply
        }
        Err(error) => AdminReply::Failed {
            reason: format!("failed to parse the request ({error}): the node runs a different Duolog version"),
        },
    };
    Ok(serde_json::to_string(&reply).expect("a reply is plain data"))
}

fn authorize(shared: &Shared, session: &Session, request: &AdminRequest) -> Result<(), Status> {
    let (name, operation) = request.permission();
    let action = Action::on_cluster(operation);
    // The node certificate must work when the users cannot be loaded.
    if session.principal == Principal::Node {
        audit::decision(session, action, name, true);
        return Ok(());
    }
    match shared.authorizer.get().and_then(|authorize| authorize(session, action, name)) {
        Some(true) => Ok(()),
        Some(false) => Err(Status::permission_denied(format!("user {:?} lacks {action}", session.principal.name()))),
        None => Err(Status::unavailable("the node has not loaded users and ACLs: retry, or use the node certificate")),
    }
}

pub(crate) async fn dispatch(shared: &Arc<Shared>, request: AdminRequest) -> Result<AdminReply, String> {
    match request {
        AdminRequest::Status => Ok(AdminReply::Status(status(shared).await)),
        AdminRequest::AddLearner { broker_group, node, member } => {
            Ok(membership::add_learner(shared, BrokerGroupId(broker_group), NodeId(node), member).await)
        }
        AdminRequest::ChangeVoters { broker_group, add, remove } => {
            Ok(membership::change(shared, BrokerGroupId(broker_group), add.map(NodeId), remove.map(NodeId)).await)
        }
        AdminRequest::Retire { node } => retire(shared, NodeId(node)).await,
        AdminRequest::Backup { path, with_uncommitted } => {
            let lines = backup::write(shared, &path, with_uncommitted).await;
            let lines = lines.map_err(|error| format!("backup failed: {error}"))?;
            Ok(AdminReply::Done { lines })
        }
        AdminRequest::Clean => clean(shared),
        AdminRequest::CleanerStatus => Ok(cleaners(shared)),
        AdminRequest::Drain { on } => drain(shared, on).await,
        AdminRequest::Announced { node } => {
            let known = shared.known_member(NodeId(node)).or_else(|| shared.dialer.announced().remove(&NodeId(node)));
            Ok(AdminReply::Announced { member: known })
        }
        AdminRequest::RecoverPreview => Ok(AdminReply::Done { lines: describe_loss(shared).await }),
        AdminRequest::RecoverAcceptLoss => {
            let lines = describe_loss(shared).await;
            let guarded = shared.guard.guarded();
            shared.guard.release_all().map_err(|error| error.to_string())?;
            for group in guarded.into_iter().filter_map(|id| shared.group(id)) {
                guard_release::update_election_flag(&group, true);
            }
            Ok(AdminReply::Done { lines })
        }
        AdminRequest::HandToPreferred { broker_group } => {
            let group = shared.group(BrokerGroupId(broker_group));
            let group = group.ok_or_else(|| format!("this node has no replica of broker group {broker_group}"))?;
            leader_balancer::transfer_to_preferred(shared, &group).await?;
            Ok(AdminReply::Done { lines: Vec::new() })
        }
    }
}

async fn status(shared: &Arc<Shared>) -> StatusReply {
    let file = shared.identity.get();
    let groups = futures_util::future::join_all(shared.groups().map(|group| group_status(shared, group))).await;
    StatusReply { cluster_name: file.cluster_name, cluster_id: file.cluster_id, node_id: file.node_id.0, groups }
}

/// Queries the members of a broker group concurrently.
pub(crate) async fn group_status(shared: &Shared, group: &RaftGroup) -> GroupStatus {
    let leadership = *group.leadership().borrow();
    let members = group.members();
    let requested = members.iter().map(|view| replica_status(shared, group, view));
    GroupStatus {
        id: group.id().0,
        term: leadership.term.0,
        leader: leadership.leader.map(|id| id.0),
        replicas: futures_util::future::join_all(requested).await,
    }
}

async fn replica_status(shared: &Shared, group: &RaftGroup, view: &MemberView) -> ReplicaStatus {
    let status = shared.query_status(group.id(), view.node_id, &view.member).await;
    ReplicaStatus {
        node_id: view.node_id.0,
        address: view.member.to_string(),
        voter: view.voter,
        reachable: status.is_some(),
        guarded: status.as_ref().is_some_and(|status| status.guarded),
        drained: status.as_ref().is_some_and(|status| status.drained),
        disk: status.as_ref().map_or(DiskState::Writable, |status| codec::disk_from_wire(status.disk())),
        last_index: status.as_ref().and_then(|status| status.last).map(|id| id.index),
        flushed_index: status.as_ref().and_then(|status| status.flushed).map(|id| id.index),
        applied_next: status.as_ref().map_or(0, |status| status.applied_next),
        live_bytes: status.as_ref().and_then(|status| status.live_bytes),
        reclaimable_bytes: status.as_ref().and_then(|status| status.reclaimable_bytes),
        log_damage: status.and_then(|status| status.log_damage),
    }
}

/// A replica that has just started may have no leader and unapplied segments, so its cleaning would be incomplete. A node that is
/// short of space may be unable to catch up.
fn clean(shared: &Shared) -> Result<AdminReply, String> {
    if shared.disk_space().state == DiskState::Writable
        && let Some(group) = shared.groups().find(|group| !group.has_caught_up())
    {
        return Err(format!("broker group {} has not caught up since the node started", group.id()));
    }
    for group in shared.groups() {
        group.request_cleaning();
    }
    Ok(cleaners(shared))
}

fn cleaners(shared: &Shared) -> AdminReply {
    let groups = shared.groups().map(|group| (group.id().0, group.cleaner_status().borrow().clone()));
    AdminReply::Cleaners { groups: groups.collect() }
}

/// Describes, per guarded group, the local log, the other members' logs and the possible loss.
async fn describe_loss(shared: &Arc<Shared>) -> Vec<String> {
    let mut lines = Vec::new();
    for group in shared.guard.guarded().into_iter().filter_map(|id| shared.group(id)) {
        let own = group.log().last().map_or(0, |(_, index)| index.0 + 1);
        let mut unreachable = BTreeSet::new();
        let mut best = own;
        for view in group.members().into_iter().filter(|view| view.voter && view.node_id != shared.node_id()) {
            match shared.query_status(group.id(), view.node_id, &view.member).await {
                Some(status) => best = best.max(status.last.map_or(0, |id| id.index + 1)),
                None => {
                    unreachable.insert(view.node_id.0);
                }
            }
        }
        lines.push(format!(
            "broker group {}: this node lost power and has {own} entries; reachable members have up to {best}. Unreachable \
             members: {unreachable:?}. Accepting the loss discards each record of a flush=async topic that was \
             acknowledged in the last flush interval before the power loss and that no reachable member holds. With \
             replication=async it also discards records that only an unreachable member holds",
            group.id()
        ));
    }
    lines
}

/// Proposes the retirement to the leader of the system group.
async fn retire(shared: &Shared, node: NodeId) -> Result<AdminReply, String> {
    let command = Command::Catalog(CatalogCommand::RetireNode { node }).encode();
    let deadline = Instant::now() + RETIRE_TIMEOUT;
    let retired = shared.propose(BrokerGroupId::SYSTEM, command, FlushPolicy::Now, deadline).await;
    retired.map_err(|error| format!("failed to retire node id {node}: {error}"))?;
    Ok(AdminReply::Done { lines: vec![format!("node id {node} is retired and cannot be reused")] })
}

async fn drain(shared: &Arc<Shared>, on: bool) -> Result<AdminReply, String> {
    shared.drain.set(on).map_err(|error| format!("failed to update drain.json: {error}"))?;
    if on {
        leader_balancer::transfer_all_leaderships(shared).await;
    }
    let led: Vec<String> = shared
        .groups()
        .filter(|group| group.leadership().borrow().is_self)
        .map(|group| group.id().to_string())
        .collect();
    let node = shared.node_id();
    let line = match (on, led.is_empty()) {
        (true, true) => format!("node {node} is drained: it leads no broker groups"),
        (true, false) => {
            let led = led.join(", ");
            return Err(format!(
                "node {node} still leads broker groups {led}: no other node is ready. It will transfer leadership as soon as one is"
            ));
        }
        (false, _) => format!("node {node} is no longer drained: it resumes leadership once it has caught up"),
    };
    Ok(AdminReply::Done { lines: vec![line] })
}
