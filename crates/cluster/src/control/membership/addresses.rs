//! Address changes of members. A node announces its addresses in every probe, and the leader of each broker
//! group writes those that have changed into the membership. The topology follows the system group's membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_node::clock::until_tick;
use duolog_raft::group::RaftGroup;
use duolog_raft::transport::dialer::Address;
use duolog_raft::types::type_config::{Member, MembershipChange, RaftMembership};
use duolog_types::NodeId;
use duolog_types::topology::{ReplicaId, Topology};
use futures_util::future::{join, join_all};
use tokio::time::{sleep, timeout};

use crate::control::Shared;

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
    let node = shared.node_id();
    let own = shared.own_member();
    if let Some(known) = shared.known_member(node)
        && shared.dialer.has_twin(node, &own, &known).await
    {
        shared.fail(format!(
            "node {node} already runs at {known}, and this data directory is a copy of its own. To move the node, stop it first \
             and move its current directory. To start a separate cluster, use `duolog backup create` and `duolog backup restore`"
        ));
    }
}

/// Updates the memberships of the broker groups that this node leads, until shutdown.
pub(crate) async fn update_members(shared: Arc<Shared>) {
    let mut seen = BTreeMap::new();
    // The announcements that all memberships in `seen` agree with.
    let mut agreed: Option<BTreeMap<NodeId, Member>> = None;
    loop {
        sleep(until_tick(CHECK_INTERVAL)).await;
        let groups: Vec<_> = shared.groups().collect();
        let before = std::mem::take(&mut seen);
        for group in &groups {
            let stored = group.membership();
            seen.insert(group.id(), stored.clone());
            let old = before.get(&group.id());
            if old.is_some_and(|old| Arc::ptr_eq(old, &stored)) {
                continue;
            }
            agreed = None;
            let Some(old) = old else { continue };
            for (id, member) in stored.nodes() {
                if old.get_node(id).is_some_and(|old| old != member) {
                    shared.dialer.forget_outdated(ReplicaId(*id).node(), member);
                }
            }
        }
        shared.dialer.forget_departed(&shared.topology());
        let mut announced = shared.dialer.announced();
        announced.insert(shared.node_id(), shared.own_member());
        if agreed.as_ref() != Some(&announced) {
            let led: Vec<_> = groups.into_iter().filter(|group| group.current_leadership().is_self).collect();
            join_all(led.iter().map(|group| update(group, &announced))).await;
            let all_agree = seen.values().all(|stored| moved_members(stored.membership(), &announced).is_empty());
            agreed = all_agree.then_some(announced);
        }
        update_topology(&shared).await;
    }
}

async fn update_topology(shared: &Shared) {
    let changed = |topology: &Topology| {
        let mut members = shared.members();
        members.retain(|id, new| topology.is_member(*id, &new.incarnation) && topology.nodes[id].member != *new);
        members
    };
    let is_leader = shared.system().leadership().borrow().is_self;
    if is_leader && !changed(&shared.topology()).is_empty() {
        let register = |topology: &mut Topology| {
            changed(topology).into_iter().for_each(|(id, member)| topology.register(id, member));
            Ok(())
        };
        // The next check repeats a change that has failed.
        let _ = timeout(COMMIT_TIMEOUT, shared.update_topology(register)).await;
    }
}

async fn update(group: &RaftGroup, announced: &BTreeMap<NodeId, Member>) {
    let stored = group.membership();
    // Any change would complete a joint configuration, without the checks of the mover.
    if stored.membership().get_joint_config().len() > 1 {
        return;
    }
    let moved = moved_members(stored.membership(), announced);
    if moved.is_empty() {
        return;
    }
    let nodes = duolog_types::list(moved.keys().map(|id| ReplicaId(*id).node()));
    let change = group.change_membership(group.current_leadership().term, &stored, MembershipChange::SetNodes(moved));
    // A wrong address cannot split the group, because every RPC names its target's id and incarnation. The next check
    // repeats a change that has failed.
    if let Ok(Ok(())) = timeout(COMMIT_TIMEOUT, change).await {
        tracing::info!(broker_group = %group.id(), nodes, "updated the addresses of members");
    }
}

fn moved_members(membership: &RaftMembership, announced: &BTreeMap<NodeId, Member>) -> BTreeMap<u64, Arc<Member>> {
    let mut moved = BTreeMap::new();
    for (id, member) in membership.nodes() {
        let is_moved = |new: &&Member| new.incarnation == member.incarnation && **new != **member;
        moved.extend(announced.get(&ReplicaId(*id).node()).filter(is_moved).map(|new| (*id, Arc::new(new.clone()))));
    }
    moved
}

/// Addresses of the configured nodes, the known members and the nodes that have probed this node.
pub(crate) fn peers(shared: &Shared) -> BTreeSet<Address> {
    let mut peers = of_others(shared, shared.members().into_iter().chain(shared.dialer.announced()));
    peers.extend(shared.dialer.configured.iter().cloned());
    peers
}

/// The addresses of these nodes, without this one.
pub(crate) fn of_others(shared: &Shared, nodes: impl IntoIterator<Item = (NodeId, Member)>) -> BTreeSet<Address> {
    let others = nodes.into_iter().filter(|(id, _)| *id != shared.node_id());
    others.map(|(_, member)| (member.host, member.grpc_port)).collect()
}
