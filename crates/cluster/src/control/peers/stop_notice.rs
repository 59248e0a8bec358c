//! Stop notices. A node tells its peers before it shuts down, so that they do not log its absence as a failure.

use std::time::Duration;

use duolog_raft::transport::client;
use duolog_raft::transport::codec::proto;
use futures_util::future::join_all;
use tonic::Request;

use crate::control::Shared;

/// Longest time by which an unreachable peer delays the shutdown.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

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
