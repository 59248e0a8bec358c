//! What the configured peers say before an empty node starts. A node that they can refill must not depend on the bucket.

use duolog_raft::transport::client;
use duolog_raft::transport::codec::proto::{ProbeReply, ProbeRequest};
use duolog_raft::transport::dialer::Dialer;
use duolog_raft::transport::hooks::Hooks;
use futures_util::future::join_all;

use crate::options::ClusterOptions;

/// Whether a configured peer responds as a member of an existing cluster with this node's cluster name.
pub async fn reaches_member(options: &ClusterOptions) -> bool {
    !probe_members(options, &dialer(options, Hooks::default())).await.is_empty()
}

/// The dialer of a node, on the current runtime.
pub(crate) fn dialer(options: &ClusterOptions, hooks: Hooks) -> Dialer {
    let others = options.nodes.iter().filter(|node| node.id != options.node_id);
    let configured = others.map(|node| (node.host.clone(), node.grpc_port)).chain(options.join.clone()).collect();
    Dialer::new(hooks, options.tls.as_ref().map(|tls| tls.connector.clone()), configured)
}

/// The replies of the configured peers that are members.
pub(crate) async fn probe_members(options: &ClusterOptions, dialer: &Dialer) -> Vec<ProbeReply> {
    let probes =
        dialer.configured.iter().map(|address| client::probe(dialer.open(address.clone()), ProbeRequest::default()));
    let replies = join_all(Vec::from_iter(probes)).await.into_iter().flatten();
    replies.filter(|reply| reply.initialized && reply.cluster_name == options.cluster_name).collect()
}
