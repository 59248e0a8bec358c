//! Address changes of members (ADR 0035). A node announces its addresses in every probe, and the leader of each broker
//! group writes those that have changed into the membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use duolog_types::NodeId;
use futures_util::future::{join, join_all};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::Precondition;
use tokio::time::{sleep, timeout};

use crate::cluster::Shared;
use crate::model::type_config::Member;
use crate::raft::group::RaftGroup;
use crate::transport::dialer::Address;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a broker group that cannot commit delays the next check.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Announces this node to all peers. The probes that detect a removal repeat the announcement.
pub(crate) async fn announce(shared: Arc<Shared>) {
    let peers = peers(&shared);
    join(stop_if_copy(&shared), join_all(peers.iter().map(|(host, port)| shared.probe(host, *port)))).await;
}

/// Stops this node if it also runs at its address in the membership. Two logs under one id can lose committed entries.
async fn stop_if_copy(shared: &Shared) {
    let (node, own) = (shared.node_id(), shared.own_member());
    if let Some(known) = shared.known_member(node)
        && shared.dialer.has_twin(node, &own, &known).await
    {
        shared.fail(format!(
            "node {node} already runs at {known}, and this data directory is a copy of its own. To move the node, stop it first \
             and move its current directory. To start a separate cluster, use `duolog cluster backup` and `duolog restore`"
        ));
    }
}

/// Updates the memberships of the broker groups that this node leads, until shutdown.
pub(crate) async fn update_members(shared: Arc<Shared>) {
    let mut seen = BTreeMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        for group in shared.groups() {
            for view in group.members() {
                if seen.insert((group.id(), view.node_id), view.member.clone()).is_some_and(|old| old != view.member) {
                    shared.dialer.forget(view.node_id, Some(&view.member));
                }
            }
        }
        for node in shared.dialer.announced().into_keys() {
            if shared.known_member(node).is_none() && shared.retired_nodes().contains(&node) {
                shared.dialer.forget(node, None);
            }
        }
        let mut announced = shared.dialer.announced();
        announced.insert(shared.node_id(), shared.own_member());
        join_all(shared.groups().map(|group| update(group, &announced))).await;
    }
}

async fn update(group: &RaftGroup, announced: &BTreeMap<NodeId, Member>) {
    let stored = group.raft.server_metrics().borrow_watched().membership_config.clone();
    // Any change would complete a joint configuration, without the checks of the admin command.
    if !group.leadership().borrow().is_self || stored.membership().get_joint_config().len() > 1 {
        return;
    }
    let mut moved = BTreeMap::new();
    for (id, member) in stored.membership().nodes() {
        let is_moved = |new: &&Member| new.incarnation == member.incarnation && *new != member;
        moved.extend(announced.get(&NodeId(*id)).filter(is_moved).map(|new| (*id, new.clone())));
    }
    if moved.is_empty() {
        return;
    }
    let nodes = duolog_types::list(moved.keys());
    // Applied to a later membership, the change would bring back a removed node.
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
    let change = group.raft.change_membership_if(ChangeMembers::SetNodes(moved), true, [unchanged]);
    // A wrong address cannot split the group, because every RPC names its target's id and incarnation. The next check
    // repeats a change that has failed.
    if let Ok(Ok(_)) = timeout(COMMIT_TIMEOUT, change).await {
        tracing::info!(broker_group = %group.id(), nodes, "updated the addresses of members");
    }
}

/// Addresses of the configured nodes, the known members and the nodes that have probed this node.
pub(crate) fn peers(shared: &Shared) -> Vec<Address> {
    let members = shared.groups().flat_map(|group| group.members()).map(|view| (view.node_id, view.member));
    let others = members.chain(shared.dialer.announced()).filter(|(id, _)| *id != shared.node_id());
    let mut peers: Vec<Address> = others.map(|(_, member)| (member.host, member.grpc_port)).collect();
    peers.extend_from_slice(&shared.dialer.configured);
    peers.sort_unstable();
    peers.dedup();
    peers
}
