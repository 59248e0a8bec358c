//! Detection of a data directory that went back in time.
//!
//! A node begins a new generation when its logs have changed, and its peers remember the newest one. The leaders know
//! what the node has flushed since. Probes carry both in each direction. A node that lacks either stops, and its next
//! start sets the directory aside.
//!
//! A log with a torn tail is exempt from the leaders' check, because a corrupt last write looks the same. So is a
//! member that may get a snapshot. See "Nodes" in `docs/design/membership.md`.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::blocking;
use duolog_node::generations::History;
use duolog_raft::storage::log_store::decode_vote;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{generation_from_wire, generation_to_wire, proto};
use duolog_types::{BrokerGroupId, NodeId};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::control::Shared;
use crate::control::membership::addresses;

/// The least time between two writes of `node.json`.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time by which an unreachable peer delays the shutdown.
const LAST_ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_millis(500);

/// Advances this node's generation and saves those of its peers, until shutdown. An idle node writes nothing.
pub(crate) async fn run(shared: Arc<Shared>) {
    let positions = || shared.groups().map(|group| (group.log().vote(), group.log().last())).collect::<Vec<_>>();
    let mut saved = positions();
    let mut has_failed = false;
    loop {
        sleep(SAVE_INTERVAL).await;
        let current = positions();
        let advances = current != saved && !addresses::peers(&shared).is_empty();
        let result = save(&shared, advances).await;
        match &result {
            Ok(()) if advances => {
                saved = current;
                shared.tasks.spawn("announcement", None, announce(shared.clone()));
            }
            Err(error) if !has_failed => tracing::warn!(%error, "failed to update node.json; retrying"),
            Ok(()) | Err(_) => {}
        }
        has_failed = result.is_err();
    }
}

/// Announces a generation before a clean shutdown, so that the peers remember the end of this run.
pub(crate) async fn finish(shared: &Arc<Shared>) {
    // A copy that was started by mistake, and that no leader has accepted, must not supersede its original.
    let advances = shared.groups().any(|group| group.has_caught_up());
    match save(shared, advances).await {
        Ok(()) => timeout(LAST_ANNOUNCEMENT_TIMEOUT, announce(shared.clone())).await.unwrap_or_default(),
        Err(error) => tracing::warn!(%error, "failed to update node.json"),
    }
}

async fn save(shared: &Shared, advances: bool) -> io::Result<()> {
    let identity = shared.identity.clone();
    if !advances && !identity.has_unsaved_peers() {
        return Ok(());
    }
    blocking(move || identity.save_generations(advances)).await
}

/// Only the voters of this node's groups count on its entries and votes, so the traffic does not grow with the cluster.
async fn announce(shared: Arc<Shared>) {
    let views = shared.groups().flat_map(|group| group.members());
    let voters: BTreeSet<NodeId> = views.filter(|view| view.voter).map(|view| view.node_id).collect();
    let probes = voters.into_iter().filter(|node| *node != shared.node_id()).filter_map(|node| {
        let member = shared.known_member(node)?;
        let request = shared.probe_request(Some(&member.incarnation));
        Some(client::probe(shared.dialer.connect_to((member.host, member.grpc_port)), request))
    });
    join_all(probes).await;
}

/// What this node knows of its own data directory, and of the incarnation `receiver`. `None` stands for all peers.
pub(crate) fn directories(shared: &Shared, receiver: Option<&str>) -> proto::Directories {
    let is_wanted = |incarnation: &str| receiver.is_none_or(|receiver| receiver == incarnation);
    let peers = shared.identity.peer_generations().into_iter().filter(|(incarnation, _)| is_wanted(incarnation));
    let peers = peers.map(|(incarnation, generation)| proto::PeerGeneration {
        incarnation,
        generation: Some(generation_to_wire(generation)),
    });
    let flushed = shared.groups().flat_map(|group| group.flushed_by_members());
    proto::Directories {
        history: shared.identity.get().history.0.into_iter().map(generation_to_wire).collect(),
        peers: peers.collect(),
        flushed: flushed.filter(|flushed| is_wanted(&flushed.incarnation)).collect(),
    }
}

/// Stops this node if the peer remembers more of it. Otherwise remembers the generation of a peer that is a member.
pub(crate) fn compare(shared: &Shared, peer: &proto::Member, directories: &proto::Directories) {
    let node = NodeId(peer.node_id);
    let own = shared.identity.get();
    if node == own.node_id {
        return;
    }
    let mut flushed = directories.flushed.iter().filter(|flushed| flushed.incarnation == own.incarnation.0);
    if client::remembers_more(&own, directories) || flushed.any(|flushed| has_lost(shared, flushed)) {
        stop(shared, node);
    } else if shared.known_member(node).is_some_and(|known| known.incarnation == peer.incarnation) {
        let history = History(directories.history.iter().copied().map(generation_from_wire).collect());
        shared.identity.remember(&peer.incarnation, &history);
    }
}

/// Whether this node lacks an entry that it has reported as flushed, and that no later leader can have truncated.
fn has_lost(shared: &Shared, flushed: &proto::PeerFlushed) -> bool {
    let group = shared.group(BrokerGroupId(flushed.group));
    let Some(group) = group.filter(|group| group.replica_id().0 == flushed.replica) else { return false };
    let log = group.log();
    // A snapshot can shorten the log while the probe is in flight, so only an unchanged log is compared.
    let last = group.recovered().last;
    let is_unchanged = log.last().or(log.purged()) == last;
    let last = last.map(|(term, index)| (term.0, index.0));
    // A snapshot reaches the state before the log.
    let applied = group.applied().borrow().map(|mark| (mark.term, mark.index));
    // Read last, because a vote precedes the truncations of its leader.
    let vote = log.vote().and_then(|vote| decode_vote(&vote).ok());
    // Recovery takes a corrupt last write for an incomplete one.
    group.recovered().torn.is_none()
        && is_unchanged
        && vote.is_none_or(|vote| vote.leader_id.term <= flushed.leader_term)
        && last.into_iter().chain(applied).all(|(term, index)| term <= flushed.leader_term && index < flushed.index)
}

/// Stops this node, because `witness` remembers more of its data directory. Returns the reason.
pub(crate) fn stop(shared: &Shared, witness: NodeId) -> String {
    shared.groups().for_each(|group| group.allow_elections(false));
    let reason = shared.identity.mark_rolled_back(witness).to_string();
    shared.fail(reason.clone());
    reason
}
