//! What a node with an empty data directory does: it founds a cluster, or asks a member to admit it.
//!
//! The listed node with the lowest id initializes the system group, and only when *every* listed node reports that it may
//! found a cluster. The first leader then places the data groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{level_from_wire, member_from_wire, member_to_wire, proto};
use duolog_raft::transport::dialer::Address;
use duolog_types::topology::ReplicaId;
use duolog_types::{FeatureLevel, NodeId, format_address};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tonic::{Code, Request};

use crate::control::Shared;
use crate::control::membership::{addresses, decommission, member_cache, set_aside};
use crate::options::NodeAddress;

/// The pause between two attempts, per four peers.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const ADOPT_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the founders wait for a cluster that has grown from them. Its members call each of them twice per second, but may
/// have to resolve a new address first.
const FOUNDING_DELAY: Duration = Duration::from_secs(5);
/// The same on loopback. A single node there does not wait.
const LOCAL_FOUNDING_DELAY: Duration = Duration::from_secs(1);

/// The reply of each peer, or why there is none.
type Replies = BTreeMap<Address, Result<proto::ProbeReply, String>>;

/// Runs until this node's replica of the system group has a vote or an entry.
pub(crate) async fn run(shared: Arc<Shared>, skip_founding_delay: bool) {
    let started = (!skip_founding_delay).then(Instant::now);
    let mut last_reason = String::new();
    for attempt in 0.. {
        let log = shared.system().log();
        if log.vote().is_some() || log.last().is_some() {
            return;
        }
        let replies = probe_peers(&shared).await;
        if shared.tasks.fatal().borrow().is_some() {
            return;
        }
        match step(&shared, &replies, attempt, started).await {
            Ok(()) => return,
            Err(reason) if reason == last_reason => {}
            Err(reason) => {
                tracing::info!(%reason, "waiting to form or join a cluster");
                last_reason = reason;
            }
        }
        sleep(PROBE_INTERVAL * (1 + replies.len() as u32 / 4)).await;
    }
}

/// Whether nothing in this node's config or data directory points to an existing cluster.
pub(crate) fn may_found(shared: &Shared) -> bool {
    let dir = &shared.options.data_dir;
    let names_cluster = !shared.options.join.is_empty() || shared.options.restore.is_some();
    !shared.is_initialized() && !names_cluster && !member_cache::exists(dir) && !set_aside::exists(dir)
}

async fn probe_peers(shared: &Shared) -> Replies {
    let mut peers = addresses::peers(shared);
    let known = member_cache::nodes_to_probe(&shared.options).into_iter().filter(|(id, _)| *id != shared.node_id());
    peers.extend(known.map(|(_, member)| (member.host, member.grpc_port)));
    let replies = join_all(peers.iter().map(|(host, port)| shared.probe(host, *port))).await;
    peers.into_iter().zip(replies).collect()
}

/// Runs one attempt. `Err` is the reason to keep waiting. The founding delay counts from `started`.
async fn step(shared: &Shared, replies: &Replies, attempt: usize, started: Option<Instant>) -> Result<(), String> {
    let own = shared.identity.get();
    let mut members = Vec::new();
    for (address, reply) in replies {
        let Ok(reply) = reply else { continue };
        let is_configured = shared.dialer.configured.contains(address);
        if reply.cluster_name != own.cluster_name && is_configured {
            return Err(format!(
                "node {} belongs to cluster {:?}, this node to {:?}; check cluster_name",
                reply.node_id, reply.cluster_name, own.cluster_name
            ));
        }
        let is_ours = is_configured
            || own.cluster_id.as_ref() == Some(&reply.cluster_id)
            || decommission::expects_this_node(shared, reply);
        if is_ours && reply.initialized && reply.incarnation != own.incarnation.0 {
            members.push((address, reply));
        }
    }
    let is_listed = |reply: &proto::ProbeReply| reply.members.iter().any(|of| of.incarnation == own.incarnation.0);
    // An operator can admit this node before it has stored the cluster id. Without that id, it rejects the leaders.
    if own.cluster_id.is_some() && members.iter().any(|(_, reply)| is_listed(reply)) {
        return Err("already a member; waiting for the leaders to contact this node".to_owned());
    }
    if !members.is_empty() {
        // One of them may be cut off from the leaders.
        let (address, reply) = members[attempt % members.len()];
        join(shared, address, reply).await?;
        return Err("admitted; waiting for the leaders to contact this node".to_owned());
    }
    if shared.options.restore.is_some() {
        return Err("this node has used its restore or is not part of it, and no member responds. Start a member. If all nodes \
            have lost their data, run duolog backup restore again, and start them empty with the new bucket.restore"
            .to_owned());
    }
    if !may_found(shared) {
        let failure = replies.values().find_map(|reply| reply.as_ref().err());
        return Err(format!(
            "this node has `join` in its config or was a member before, so it founds no cluster, and no member responds{}. \
             Start a member, or set `join` to the address of one",
            failure.map(|failure| format!(" ({failure})")).unwrap_or_default()
        ));
    }
    if shared.options.nodes.iter().map(|node| node.id).min() != Some(shared.node_id()) {
        return Err("the node with the lowest id has not initialized the cluster yet".to_owned());
    }
    let is_local = matches!(shared.own_member().host.as_str(), "localhost" | "127.0.0.1" | "::1");
    let delay = match (is_local, shared.options.nodes.len()) {
        (true, 1) => Duration::ZERO,
        (true, _) => LOCAL_FOUNDING_DELAY,
        (false, _) => FOUNDING_DELAY,
    };
    if started.is_some_and(|started| started.elapsed() < delay) {
        return Err("listening for a cluster that knows this node, before it founds a new one".to_owned());
    }
    found(shared, replies).await
}

/// Asks a member to admit this node.
async fn join(shared: &Shared, address: &Address, peer: &proto::ProbeReply) -> Result<(), String> {
    let level = level_from_wire(peer.stored_level);
    // With the id of a cluster that runs below level 5, this node would stop its members by its higher level.
    level
        .check_peer("the cluster")
        .map_err(|error| error.to_string())
        .inspect_err(|reason| shared.fail(reason.clone()))?;
    shared.identity.adopt(&peer.cluster_id).map_err(|error| error.to_string())?;
    shared.accept_level(level)?;
    let mut client = shared.dialer.connect_to(address.clone());
    if !member_cache::exists(&shared.options.data_dir) {
        // The node may have to repair a replica before it has recorded a membership. Only an anonymous probe lists all members.
        let reply =
            client::probe(client.clone(), Default::default()).await.map_err(|status| status.message().to_owned())?;
        let members = reply.members.iter().map(|member| (member.node_id, member_from_wire(member))).collect();
        member_cache::write(&shared.options.data_dir, &members)
            .map_err(|error| format!("failed to write members.json: {error}"))?;
    }
    let mut request = Request::new(member_to_wire(shared.node_id(), shared.own_member()));
    shared.identity.sign(&mut request, NodeId(peer.node_id), &peer.incarnation);
    let Err(status) = client::within(JOIN_TIMEOUT, request, |request| client.join(request)).await else {
        return Ok(());
    };
    // If this node waited, it would take the other one's place at that one's next restart.
    if status.code() == Code::AlreadyExists {
        shared.fail(status.message().to_owned());
    }
    Err(status.message().to_owned())
}

async fn found(shared: &Shared, replies: &Replies) -> Result<(), String> {
    let mut founders = vec![(shared.node_id(), shared.own_member())];
    let mut cluster_id = shared.identity.get().cluster_id;
    let mut supported = FeatureLevel::highest();
    let mut stored = shared.identity.level();
    let others: Vec<_> = shared.options.nodes.iter().filter(|node| node.id != shared.node_id()).collect();
    for node in &others {
        let reply = replies[&(node.host.clone(), node.grpc_port)].as_ref();
        let reply = reply.map_err(|reason| format!("node {}: {reason}", node.id))?;
        check_founder(shared, node, reply)?;
        let member = reply.own.as_ref().ok_or_else(|| format!("node {} runs a different Duolog version", node.id))?;
        supported = supported.min(level_from_wire(reply.highest_level));
        stored = stored.max(level_from_wire(reply.stored_level));
        founders.push((node.id, member_from_wire(member)));
        cluster_id = cluster_id.or_else(|| Some(reply.cluster_id.clone()).filter(|id| !id.is_empty()));
    }
    let cluster_id = cluster_id.unwrap_or_else(new_cluster_id);
    shared.identity.adopt(&cluster_id).map_err(|error| error.to_string())?;
    // An interrupted attempt may have stored a level. The first leader takes the level of its own directory.
    shared.accept_level(supported.max(stored))?;
    for node in others {
        adopt(shared, node, &cluster_id).await?;
    }
    let voters: BTreeMap<_, _> =
        founders.into_iter().map(|(id, member)| (ReplicaId::system(id, &member.incarnation).0, member)).collect();
    shared.system().initialize(voters).await.map_err(|error| error.to_string())?;
    tracing::info!(%cluster_id, nodes = shared.options.nodes.len(), "initialized the cluster");
    Ok(())
}

fn check_founder(shared: &Shared, node: &NodeAddress, reply: &proto::ProbeReply) -> Result<(), String> {
    let NodeAddress { id, host, grpc_port, .. } = node;
    if reply.node_id != id.0 {
        let address = format_address(host, grpc_port);
        return Err(format!("{address} is node {}, but [[nodes]] lists it as node {id}", reply.node_id));
    }
    if !reply.may_found {
        return Err(format!(
            "node {id} has `join` or `bucket.restore` in its config or was a member before, so it founds no cluster"
        ));
    }
    // Any founder may become the first leader, which stores its own values.
    for (key, ours, theirs) in [
        ("broker_groups", shared.options.broker_groups, reply.broker_groups),
        ("replication_factor", shared.options.replication_factor, reply.replication_factor),
    ] {
        if ours != theirs {
            return Err(format!("{key} = {ours}, but node {id} has {theirs}: set the same value and restart"));
        }
    }
    Ok(())
}

/// A random id in Kafka's form: 16 bytes in base64. Older clusters have a UUID of 36 characters, so nothing may parse an id.
pub(crate) fn new_cluster_id() -> String {
    let mut bytes = uuid::Uuid::new_v4().into_bytes();
    // The id then starts with a letter. Command lines would take a leading dash for an option.
    bytes[0] &= 0x7f;
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

async fn adopt(shared: &Shared, node: &NodeAddress, cluster_id: &str) -> Result<(), String> {
    let mut client = shared.dialer.open((node.host.clone(), node.grpc_port));
    let message = proto::AdoptRequest {
        cluster_id: cluster_id.to_owned(),
        cluster_name: shared.identity.get().cluster_name,
        feature_level: shared.identity.level().0.into(),
    };
    let mut request = Request::new(message);
    request.set_timeout(ADOPT_TIMEOUT);
    let reply = client.adopt(request).await.map_err(|status| status.message().to_owned())?.into_inner();
    if reply.rejection.is_empty() {
        Ok(())
    } else {
        Err(format!("node {} rejected the cluster id: {}", node.id, reply.rejection))
    }
}
