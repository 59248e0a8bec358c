//! Stop notices. A node tells its peers before it shuts down, so that they do not log its absence as a failure.

use std::collections::BTreeSet;
use std::time::Duration;

use duolog_raft::transport::client;
use duolog_raft::transport::codec::proto;
use duolog_types::NodeId;
use futures_util::future::join_all;
use tonic::Request;

use crate::control::Shared;

/// Longest time by which an unreachable peer delays the shutdown.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);
/// The peer has stopped by then, and a leader without a quorum cannot unseal its term.
const SEAL_TIME: Duration = Duration::from_secs(5);

/// Sends the notice to all other members. A peer that misses it logs a warning.
pub(crate) async fn send(shared: &Shared) {
    let others = shared.members().into_iter().filter(|(node, _)| *node != shared.node_id());
    let notices = others.map(|(node, member)| async move {
        let mut client = shared.dialer.connect(node, &member);
        let mut request = Request::new(proto::StopNotice {});
        shared.identity.sign(&mut request, node, &member.incarnation);
        if let Err(status) = client::within(NOTICE_TIMEOUT, request, |request| client.announce_stop(request)).await {
            tracing::debug!(peer = %node, reason = status.message(), "failed to announce the shutdown");
        }
    });
    join_all(notices).await;
}

/// Notes a peer's notice. Seals the terms that will lose their quorum, while the peer can still confirm the seal.
pub(crate) async fn receive(shared: &Shared, peer: NodeId) {
    shared.peers.stopping.lock().insert(peer);
    let mut absent = shared.peers.stopping.lock().clone();
    absent.extend(shared.reports.silent.borrow().iter());
    let loses_quorum = |voters: &BTreeSet<NodeId>| 2 * voters.difference(&absent).count() <= voters.len();
    let groups: Vec<_> = shared.groups().filter(|group| group.voter_sets().iter().any(loses_quorum)).collect();
    let holds = join_all(groups.iter().map(|group| group.seal())).await;
    shared.tasks.spawn("seal-hold", None, async move {
        tokio::time::sleep(SEAL_TIME).await;
        drop(holds);
    });
}
