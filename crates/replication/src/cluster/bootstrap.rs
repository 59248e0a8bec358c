//! Cluster bootstrap, and the wait of a new node until it is added.
//!
//! The listed node with the lowest id initializes every group, and only when *every* listed node reports an empty
//! directory and the same cluster name. A node with an empty directory never initializes a cluster while a configured
//! peer has data.
//!
//! Groups are initialized one by one, so a node that stops midway restarts into an existing cluster. The initial
//! membership is therefore persisted first, and the same data directory resumes the initialization.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use duolog_types::{BrokerGroupId, NodeId};
use openraft::errors::{InitializeError, RaftError};
use tonic::Request;

use crate::cluster::decommission;
use crate::cluster::{NodeAddress, Shared};
use crate::model::type_config::Member;
use crate::raft::error_text;
use crate::raft::group::RaftGroup;
use crate::transport::codec::{member_from_wire, proto};
use crate::util::files;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_000);
/// File in the data directory with the initial membership. Deleted once every group is initialized.
const INITIALIZING_FILE: &str = "initializing.json";

/// The initial members, by node id.
type InitialMembers = BTreeMap<u64, Member>;

/// Runs until this node has joined a cluster.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut tick = tokio::time::interval(PROBE_INTERVAL);
    let mut last_reason = String::new();
    loop {
        tick.tick().await;
        if !shared.groups().any(|group| is_empty(group)) {
            return;
        }
        let outcome = step(&shared).await;
        if let Err(waiting) = outcome
            && waiting != last_reason
        {
            tracing::info!(reason = %waiting, "waiting to form or join a cluster");
            last_reason = waiting;
        }
    }
}

/// Whether the local replica is uninitialized.
fn is_empty(group: &RaftGroup) -> bool {
    group.log().vote().is_none() && group.log().last().is_none()
}

async fn probe(shared: &Shared, node: &NodeAddress) -> Result<proto::ProbeReply, String> {
    if node.id == shared.node_id() {
        return Ok(shared.probe_reply());
    }
    shared.probe(&node.host, node.grpc_port).await.map_err(|reason| format!("node {}: {reason}", node.id))
}

/// Runs one bootstrap attempt. `Err` is the reason to keep waiting.
async fn step(shared: &Arc<Shared>) -> Result<(), String> {
    if let Some(founders) = unfinished(shared)? {
        tracing::info!("resuming cluster initialization: some broker groups are not initialized");
        return initialize_groups(shared, &founders).await;
    }
    let mut replies = BTreeMap::new();
    // Nodes that respond with a different id than configured. They can add this node, but cannot bootstrap with it.
    let mut mismatched = Vec::new();
    let mut unreachable = None;
    for node in &shared.options.nodes {
        match probe(shared, node).await {
            Ok(reply) if reply.node_id == node.id.0 => {
                replies.insert(node.id, reply);
            }
            Ok(reply) => {
                let (host, port, found) = (&node.host, node.grpc_port, reply.node_id);
                unreachable =
                    Some(format!("{host}:{port} is node {found}, but [[nodes]] lists it as node {}", node.id));
                mismatched.push(reply);
            }
            Err(reason) => unreachable = Some(reason),
        }
    }
    let own = shared.identity.get();
    for reply in replies.values() {
        if reply.cluster_name != own.cluster_name {
            return Err(format!(
                "node {} belongs to cluster {:?}, this node to {:?}; check cluster_name",
                reply.node_id, reply.cluster_name, own.cluster_name
            ));
        }
    }
    mismatched.retain(|reply| reply.cluster_name == own.cluster_name);
    let others = replies.values().chain(&mismatched);
    if let Some(member) = others.into_iter().find(|reply| reply.initialized && reply.node_id != own.node_id.0) {
        return join(shared, member);
    }
    if shared.options.nodes.iter().map(|node| node.id).min() != Some(shared.node_id()) {
        return Err("the node with the lowest id has not initialized the cluster yet".to_owned());
    }
    if let Some(reason) = unreachable {
        return Err(reason);
    }
    if shared.is_initialized() {
        return Err(
            "some broker groups of this node have lost their data; restore groups/, or replace this node with a \
                    new one"
                .to_owned(),
        );
    }
    initialize(shared, &replies).await
}

/// Handles an existing cluster: this node is a member not yet contacted, is waiting to be added, or must not rejoin.
fn join(shared: &Arc<Shared>, peer: &proto::ProbeReply) -> Result<(), String> {
    let own = shared.identity.get();
    shared.check_not_retired(peer)?;
    let (ours, theirs) = (shared.options.broker_groups, peer.broker_groups);
    if ours != theirs {
        return Err(format!("broker_groups = {ours}, but the cluster has {theirs}: correct node.toml and restart"));
    }
    if let Some(known) = peer.members.iter().find(|member| member.node_id == own.node_id.0)
        && known.incarnation != own.incarnation.0
        && !shared.is_initialized()
    {
        shared.fail(decommission::emptied(&own, known));
        return Err("rejected by the cluster".to_owned());
    }
    if !peer.cluster_id.is_empty() && own.cluster_id.is_none() {
        shared.identity.adopt(&peer.cluster_id)?;
    }
    if peer.members.iter().any(|member| member.node_id == own.node_id.0) {
        Err("already a member; waiting for the leaders to contact this node".to_owned())
    } else {
        Err(format!(
            "not a member yet; add this node with: duolog cluster add-node --id {id}, or replace another node with: duolog cluster \
             replace --old OLD_ID --new {id}",
            id = own.node_id
        ))
    }
}

async fn initialize(shared: &Arc<Shared>, replies: &BTreeMap<NodeId, proto::ProbeReply>) -> Result<(), String> {
    let ours = shared.options.broker_groups;
    if let Some(other) = replies.values().find(|reply| reply.broker_groups != ours) {
        let (node, theirs) = (other.node_id, other.broker_groups);
        return Err(format!("broker_groups = {ours}, but node {node} has {theirs}: set the same value and restart"));
    }
    let known = replies.values().map(|reply| reply.cluster_id.clone()).find(|id| !id.is_empty());
    let cluster_id = known.unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    shared.identity.adopt(&cluster_id)?;
    let mut founders = InitialMembers::new();
    for node in &shared.options.nodes {
        if node.id != shared.node_id() {
            adopt(shared, node, &cluster_id).await?;
        }
        let own = replies.get(&node.id).and_then(|reply| reply.own.as_ref());
        let own = own.ok_or_else(|| format!("node {} runs a different Duolog version", node.id))?;
        founders.insert(node.id.0, member_from_wire(own));
    }
    files::write_json(&initializing_file(shared), &founders).map_err(|error| error.to_string())?;
    initialize_groups(shared, &founders).await?;
    tracing::info!(%cluster_id, nodes = founders.len(), "initialized the cluster");
    Ok(())
}

fn initializing_file(shared: &Shared) -> PathBuf {
    shared.options.data_dir.join(INITIALIZING_FILE)
}

/// Returns the initial members of an interrupted bootstrap. The file is valid only if the system group, which is
/// initialized first, still has these members.
fn unfinished(shared: &Shared) -> Result<Option<InitialMembers>, String> {
    let Some(system) = shared.group(BrokerGroupId::SYSTEM) else { return Ok(None) };
    let members: InitialMembers = system.members().into_iter().map(|view| (view.node_id.0, view.member)).collect();
    if members.is_empty() {
        return Ok(None);
    }
    let stored: Option<InitialMembers> =
        files::read_json(&initializing_file(shared)).map_err(|error| error.to_string())?;
    // Others may have joined meanwhile.
    let is_member =
        |(id, founder): (&u64, &Member)| members.get(id).is_some_and(|now| now.incarnation == founder.incarnation);
    Ok(stored.filter(|founders| founders.iter().all(is_member)))
}

/// Initializes every uninitialized group.
async fn initialize_groups(shared: &Shared, founders: &InitialMembers) -> Result<(), String> {
    for (initialized, group) in shared.groups().enumerate() {
        if shared.hooks.initialized_groups_max == Some(initialized) {
            std::future::pending::<()>().await;
        }
        if is_empty(group) {
            group.raft.initialize(founders.clone()).await.map_err(|error| match error {
                RaftError::APIError(InitializeError::NotAllowed(_)) => {
                    format!("broker group {} is already initialized", group.id())
                }
                RaftError::APIError(InitializeError::NotInMembers(_)) => {
                    "this node is not an initial member".to_owned()
                }
                RaftError::Fatal(error) => error_text::fatal(&error),
            })?;
        }
    }
    match std::fs::remove_file(initializing_file(shared)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.to_string()),
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn adopt(shared: &Shared, node: &NodeAddress, cluster_id: &str) -> Result<(), String> {
    let mut client = shared.dialer.open((node.host.clone(), node.grpc_port));
    let message =
        proto::AdoptRequest { cluster_id: cluster_id.to_owned(), cluster_name: shared.identity.get().cluster_name };
    let mut request = Request::new(message);
    request.set_timeout(PROBE_TIMEOUT);
    let reply = client.adopt(request).await.map_err(|status| status.message().to_owned())?.into_inner();
    if reply.rejection.is_empty() {
        Ok(())
    } else {
        Err(format!("node {} rejected the cluster id: {}", node.id, reply.rejection))
    }
}
