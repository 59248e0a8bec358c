//! Detection of this node's permanent removal from the cluster.
//!
//! A removed node may never receive the entry that removes it, and a follower cannot distinguish removal from a network
//! partition. Every node therefore polls its peers.

use std::sync::Arc;
use std::time::Duration;

use duolog_types::BrokerGroupId;
use tokio::time::MissedTickBehavior;

use crate::cluster::Shared;
use crate::cluster::{addresses, member_cache};
use crate::model::identity::NodeFile;
use crate::transport::codec::{member_to_wire, proto};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The error message for a node whose data directory is not the one that it joined with.
pub(crate) fn emptied(own: &NodeFile, known: &proto::Member) -> String {
    format!(
        "the cluster knows node {id} with a different data directory (incarnation {known}, found {own}): it was wiped or \
         replaced. The node must not rejoin under its old identity, because it has lost acknowledged entries. Give this \
         node a new node_id and an empty data_dir, start it, and run: duolog cluster replace --old {id} --new NEW_ID",
        id = own.node_id,
        known = known.incarnation,
        own = own.incarnation,
    )
}

/// Returns the fatal error message if this node bootstrapped a single-node cluster while it is a member of another
/// running cluster. That happens when the disk is empty and the config lists no other node. Restored clusters are
/// exempt, because they reuse addresses on purpose.
fn duplicate_cluster(shared: &Shared, peer: &proto::ProbeReply) -> Option<String> {
    let own = shared.identity.get();
    let is_alone = shared.group(BrokerGroupId::SYSTEM).is_some_and(|group| group.members().len() == 1)
        && own.restored_from.is_none();
    let is_other = peer.cluster_name == own.cluster_name
        && !peer.cluster_id.is_empty()
        && own.cluster_id.as_ref() != Some(&peer.cluster_id);
    let here = member_to_wire(own.node_id, shared.own_member());
    let is_this_node = |member: &&proto::Member| {
        member.node_id == here.node_id && member.host == here.host && member.grpc_port == here.grpc_port
    };
    let known = peer.members.iter().find(is_this_node).filter(|_| is_alone && is_other)?;
    Some(emptied(&own, known))
}

/// Polls the peers round-robin until shutdown.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut kept = member_cache::Members::new();
    for turn in 0.. {
        tick.tick().await;
        member_cache::keep(&shared, &mut kept);
        let peers = addresses::peers(&shared);
        shared.tls_mismatches.lock().retain(|address, _| peers.contains(address));
        // `bootstrap` handles a node that has never joined.
        if peers.is_empty() || !shared.is_initialized() {
            continue;
        }
        let (host, port) = &peers[turn % peers.len()];
        let Ok(reply) = shared.probe(host, *port).await else { continue };
        if shared.check_not_retired(&reply).is_err() {
            return;
        }
        if let Some(reason) = duplicate_cluster(&shared, &reply) {
            shared.fail(reason);
            return;
        }
    }
}
