//! Detection that this node's data directory no longer belongs to the cluster.
//!
//! A removed node may never receive the entry that removes it, and a follower cannot distinguish removal from a network
//! partition. Every node therefore polls its peers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use duolog_node::identity::IdentityError;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::proto;
use duolog_raft::transport::dialer::Address;
use duolog_types::{NodeId, format_address};
use tokio::time::MissedTickBehavior;

use crate::control::Shared;
use crate::control::membership::{addresses, member_cache, rollback};

/// The time between two probes of a round.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Stops this node if a peer reports its data directory as departed.
pub(crate) fn stop_if_departed(shared: &Shared, peer: &proto::ProbeReply) {
    let own = shared.identity.get();
    if peer.lost.contains(&own.incarnation.0) {
        stop_as_lost(shared);
    } else if let Some(reason) = client::removal(&own, peer) {
        shared.is_removed.store(true, Ordering::Release);
        shared.fail(reason);
    } else if peer.superseded.contains(&own.incarnation.0) {
        rollback::stop(shared, NodeId(peer.node_id));
    }
}

/// A lost node gets no time to redirect its clients, because it may have a quorum of its own.
fn stop_as_lost(shared: &Shared) {
    // At its next start, it may reach only other lost nodes.
    if let Err(error) = shared.identity.fence(vec![shared.identity.get().incarnation.0]) {
        tracing::warn!(%error, "failed to record the fence in node.json");
    }
    shared.is_removed.store(false, Ordering::Release);
    shared.fail(IdentityError::Fenced(shared.node_id()).to_string());
}

/// Whether a recovery has lost the admission of this node. No survivor knew its data directory, so none has fenced it.
fn is_forgotten(shared: &Shared, peer: &proto::ProbeReply) -> bool {
    let own = shared.identity.get();
    let members = peer.members.iter().map(|member| &member.incarnation);
    let is_known = members.chain(&peer.removed).chain(&peer.superseded).any(|known| *known == own.incarnation.0);
    peer.leads_recovered_cluster && own.cluster_id.as_ref() == Some(&peer.cluster_id) && !is_known
}

/// Whether the peer's cluster has this node's cluster name, and a member with its id and address.
pub(crate) fn expects_this_node(shared: &Shared, peer: &proto::ProbeReply) -> bool {
    let own = shared.own_member();
    let is_this_node = |member: &proto::Member| {
        member.node_id == shared.node_id().0 && member.host == own.host && member.grpc_port == u32::from(own.grpc_port)
    };
    peer.cluster_name == shared.options.cluster_name && peer.members.iter().any(is_this_node)
}

/// Whether this node has founded a cluster while it is a member of the peer's. That happens when all founders have empty disks, and
/// no later member reaches them in time. Restored clusters are exempt, because they reuse addresses on purpose.
fn is_duplicate_cluster(shared: &Shared, peer: &proto::ProbeReply) -> bool {
    let own = shared.identity.get();
    let is_other = !peer.cluster_id.is_empty() && own.cluster_id.as_ref() != Some(&peer.cluster_id);
    // With the id of a member, the peer is a node of this cluster that runs on the wrong disk.
    let is_stranger = shared.is_initialized() && shared.known_member(NodeId(peer.node_id)).is_none();
    is_other && is_stranger && own.restored_from.is_none() && expects_this_node(shared, peer)
}

/// Polls the peers round-robin until shutdown.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut kept = member_cache::Members::new();
    for turn in 0..usize::MAX {
        tick.tick().await;
        member_cache::keep(&shared, &mut kept);
        let peers = addresses::peers(&shared);
        shared.peers.tls_mismatches.lock().retain(|address, _| peers.contains(address));
        // `bootstrap` handles a node that has never joined.
        if peers.is_empty() || !shared.is_initialized() {
            continue;
        }
        // A silent member may have lost its disk, and with it the addresses of the others. A node that only announces itself may
        // belong to an earlier cluster of this node.
        let reports = shared.reports();
        let mut silent = shared.dialer.announced();
        silent.extend(shared.members());
        silent.retain(|node, _| reports.get(node).is_none_or(|(_, at)| at.elapsed() > POLL_INTERVAL));
        let mut polled = addresses::of_others(&shared, silent);
        polled.extend(peers.iter().nth(turn % peers.len()).cloned());
        polled.into_iter().for_each(|address| poll(&shared, address));
    }
}

/// Probes an address in the background.
pub(crate) fn poll(shared: &Arc<Shared>, (host, port): Address) {
    let tasks = &shared.tasks;
    let shared = shared.clone();
    tasks.spawn("removal-watcher", None, async move {
        let was_admitted = shared.is_initialized();
        let Ok(reply) = shared.probe(&host, port).await else { return };
        if was_admitted && is_forgotten(&shared, &reply) {
            stop_as_lost(&shared);
        } else if is_duplicate_cluster(&shared, &reply) {
            let address = format_address(&host, port);
            shared.fail(format!(
                "node {} founded a new cluster in an empty data directory, but it is a member of the cluster of {address}. To \
                 refill it from there, move data_dir away, set join = [\"{address}\"] in node.toml, and start it again. To keep \
                 the new cluster, stop the nodes of the old one first",
                shared.node_id()
            ));
        }
    });
}
