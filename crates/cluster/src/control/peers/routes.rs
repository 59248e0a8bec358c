//! The routes of all broker groups, whether or not this node has a replica.
//!
//! A route combines the local replica with the leader table. The replica learns of a change first, but it may be new, cut off
//! or removed. So it names the leader only in the highest known term, and the voters only while it is one of them.

use std::sync::Arc;
use std::time::Duration;

use duolog_raft::group::RaftGroup;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::proto;
use duolog_types::{BrokerGroupId, NodeId, Term};
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Request;

use crate::control::Shared;
use crate::control::peers::leader_table::{Announcement, GroupRoute, LEADER_MISSED_MAX, LeaderTable};

/// How often a new leader checks whether a quorum has confirmed it.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The leader table, and the signal of its changes.
#[derive(Default)]
pub(crate) struct Routes {
    table: RwLock<LeaderTable>,
    changed: watch::Sender<()>,
}

impl Routes {
    /// See [`LeaderTable::learn`].
    fn learn(&self, node: NodeId, wire: proto::Leaderships, at: Instant) {
        let ids = |nodes: Vec<u64>| nodes.into_iter().map(NodeId).collect();
        let announcements = wire.groups.into_iter().map(|led| {
            let replicas = ids(led.replicas);
            let in_sync = ids(led.in_sync);
            let route = GroupRoute { term: Term(led.term), leader: Some(node), replicas, in_sync };
            Announcement { group: BrokerGroupId(led.group), route, has_quorum: led.has_quorum }
        });
        if self.table.write().learn(node, announcements.collect(), at) {
            self.changed.send_replace(());
        }
    }

    /// See [`LeaderTable::end_round`].
    pub(crate) fn end_round(&self, groups: &[BrokerGroupId], started_at: Instant) {
        if self.table.write().end_round(groups, started_at) {
            self.changed.send_replace(());
        }
    }

    pub(crate) fn missed_rounds(&self, group: BrokerGroupId) -> u32 {
        self.table.read().missed_rounds(group)
    }
}

impl Shared {
    /// All broker groups of the cluster, ascending. Those with a local replica count while the catalog is still replayed.
    pub(crate) fn group_ids(&self) -> Vec<BrokerGroupId> {
        let local = self.groups().map(|group| group.id());
        let last = local.chain(self.topology().groups.keys().next_back().copied()).max();
        (0..=last.map_or(0, |id| id.0)).map(BrokerGroupId).collect()
    }

    /// Takes the announcements of a node. See [`LeaderTable::learn`].
    pub(crate) fn learn_leaders(&self, node: NodeId, wire: proto::Leaderships, at: Instant) {
        let terms: Vec<_> = wire.groups.iter().filter(|led| led.has_quorum).map(|led| (led.group, led.term)).collect();
        // The table is first, so that a suspended leader can name its successor.
        self.routes.learn(node, wire, at);
        for (group, term) in terms {
            self.group(BrokerGroupId(group)).inspect(|local| local.note_announced_term(Term(term)));
        }
    }

    /// Signals that a route may have changed.
    pub(crate) fn watch_routes(&self) -> watch::Receiver<()> {
        self.routes.changed.subscribe()
    }

    /// The term and the leader of [`Self::route`]. It does not allocate.
    pub(crate) fn leader_of(&self, group: BrokerGroupId) -> (Term, Option<NodeId>) {
        let replica = self.group(group);
        let local = replica.as_ref().map(|replica| replica.current_leadership()).unwrap_or_default();
        let (term, announced) =
            self.routes.table.read().route(group).map(|route| (route.term, route.leader)).unwrap_or_default();
        if local.leader.is_none() || local.term < term {
            let term =
                if announced.is_none() && self.system().injected_bugs().stale_routes() { local.term } else { term };
            // Only the local replica knows whether this node still leads.
            return (term, announced.filter(|leader| *leader != self.node_id()));
        }
        if local.term > term {
            self.routes.table.write().raise_term(group, local.term);
        }
        let is_suspended = local.is_self && replica.is_some_and(|replica| replica.is_suspended());
        (local.term, local.leader.filter(|_| !is_suspended))
    }

    /// See [`crate::Cluster::has_lost_quorum`].
    pub(crate) fn has_lost_quorum(&self, group: BrokerGroupId) -> bool {
        if self.routes.missed_rounds(group) < LEADER_MISSED_MAX {
            return false;
        }
        let topology = self.topology();
        let silent = self.reports.silent.borrow();
        // The topology of a starting node may lack the group.
        let is_only_starting = silent.is_empty() && !topology.groups.contains_key(&group);
        !is_only_starting && !topology.has_quorum(group, |node| !silent.contains(&node))
    }

    /// The leader and the voters of a broker group.
    pub(crate) fn route(&self, group: BrokerGroupId) -> GroupRoute {
        let (term, leader) = self.leader_of(group);
        if let Some(local) = self.current_voter(group) {
            return GroupRoute {
                term,
                leader,
                replicas: local.voters_by_preference(),
                in_sync: local.in_sync_replicas(),
            };
        }
        let mut route =
            GroupRoute { term, leader, ..self.routes.table.read().route(group).cloned().unwrap_or_default() };
        if route.replicas.is_empty()
            && let Some(placement) = self.topology().groups.get(&group)
        {
            route.replicas = placement.replicas.iter().map(|replica| replica.node()).collect();
        }
        route
    }

    /// The local replica, if it votes and no announcement is more recent than what it knows.
    pub(crate) fn current_voter(&self, group: BrokerGroupId) -> Option<Arc<RaftGroup>> {
        let local = self.group(group)?;
        let leadership = local.current_leadership();
        let hears_leader = leadership.is_self || local.hears_leader();
        let is_outdated = self.routes.table.read().route(group).is_some_and(|announced| {
            let is_left_out = !hears_leader || !announced.replicas.contains(&self.node_id());
            announced.term > leadership.term
                || announced.leader.is_some_and(|node| node != self.node_id()) && is_left_out
        });
        (!is_outdated && local.is_voter()).then_some(local)
    }

    /// This node's announcements: one for each broker group that it leads.
    pub(crate) fn leaderships(&self) -> proto::Leaderships {
        let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect();
        let groups = self.groups().filter_map(|group| {
            let leadership = group.current_leadership();
            leadership.is_self.then(|| proto::LedGroup {
                group: group.id().0,
                term: leadership.term.0,
                replicas: ids(group.voters_by_preference()),
                in_sync: ids(group.in_sync_replicas()),
                has_quorum: group.lease_is_valid(leadership.term),
            })
        });
        proto::Leaderships { groups: groups.collect() }
    }
}

/// Signals each leader change of a local replica, and tells all nodes when it has won an election or has resumed. Ends with the
/// replica.
pub(crate) async fn announce(shared: Arc<Shared>, group: Arc<RaftGroup>) {
    let mut leadership = group.leadership();
    let mut suspension = group.suspension();
    loop {
        let current = *leadership.borrow_and_update();
        shared.routes.changed.send_replace(());
        let announcing = async {
            while !group.lease_is_valid(current.term) {
                sleep(LEASE_POLL_INTERVAL).await;
            }
            push(&shared).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = suspension.changed() => {}
            () = announcing, if current.is_self && !group.is_suspended() => {}
        }
    }
}

async fn push(shared: &Shared) {
    let leaderships = &shared.leaderships();
    shared.routes.learn(shared.node_id(), leaderships.clone(), Instant::now());
    let mut peers = shared.members();
    peers.remove(&shared.node_id());
    let pushes = peers.into_iter().map(|(node, member)| async move {
        let mut client = shared.dialer.connect(node, &member);
        let mut request = Request::new(leaderships.clone());
        shared.identity.sign(&mut request, node, &member.incarnation);
        let limit = shared.options.times.query_timeout();
        if let Err(status) = client::within(limit, request, |request| client.announce_leader(request)).await {
            tracing::debug!(peer = %node, reason = status.message(), "failed to announce a leader");
        }
    });
    join_all(pushes).await;
}
