//! The monitor that makes this node unfit while its config contradicts the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::fitness::UnfitReason;
use duolog_raft::transport::client;
use duolog_raft::transport::codec::{member_from_wire, proto, times_from_wire};
use duolog_types::{Endpoint, NodeId};
use tokio::time::{Instant, sleep};

use crate::control::Shared;
use crate::control::membership::config_conflicts::{Configs, PeerConfig, same_listener};
use crate::control::membership::decommission;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive checks that must fail to reach an address. The client ports open after the node has caught up.
const FAILED_CHECKS_MIN: u32 = 3;
/// A peer counts as running for a round of probes after a response, and for this long beyond it.
const RUNNING_MARGIN: Duration = Duration::from_secs(14);

/// The latest probe reply of each peer, and when it arrived.
pub(crate) type ProbeReplies = BTreeMap<NodeId, (proto::ProbeReply, Instant)>;

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut reached = Reached::default();
    let mut failed_checks = 0_u32;
    loop {
        sleep(CHECK_INTERVAL).await;
        let configs = configs(&shared);
        let mut conflict = configs.conflict();
        if conflict.is_none() {
            let unreachable = reached.find_unreachable(&shared, &configs).await;
            failed_checks = if unreachable.is_some() { failed_checks.saturating_add(1) } else { 0 };
            conflict = unreachable.filter(|_| failed_checks >= FAILED_CHECKS_MIN);
        }
        match conflict {
            Some(conflict) => shared.fitness.set(UnfitReason::Config, conflict),
            None => shared.fitness.clear(UnfitReason::Config),
        }
    }
}

fn configs(shared: &Shared) -> Configs {
    let members = shared.members();
    let running_time = decommission::POLL_INTERVAL * members.len() as u32 + RUNNING_MARGIN;
    let replies = shared.peers.probe_replies.lock();
    let peers = members.iter().filter(|(node, _)| **node != shared.node_id()).filter_map(|(node, member)| {
        let (reply, at) = replies.get(node).filter(|(reply, _)| reply.incarnation == member.incarnation)?;
        Some(PeerConfig {
            node: *node,
            times: times_from_wire(reply.times?),
            advertised: member_from_wire(reply.own.as_ref()?),
            expected: reply.configured.iter().find(|node| node.node_id == shared.node_id().0).map(member_from_wire),
            is_running: at.elapsed() < running_time,
        })
    });
    Configs {
        own: shared.own_member(),
        times: shared.options.times,
        peers: peers.collect(),
        member_count: members.len(),
    }
}

/// The advertised addresses that need no further attempt.
#[derive(Default)]
struct Reached {
    node_address: bool,
    endpoints: BTreeSet<Endpoint>,
}

impl Reached {
    /// Tries the addresses that a peer's config disputes, which tells a mistake from a move. Then tries the mapped ports.
    async fn find_unreachable(&mut self, shared: &Shared, configs: &Configs) -> Option<String> {
        let own = &configs.own;
        if !self.node_address
            && let Some((peer, listed)) = configs.disputed_node_address()
        {
            let connection = shared.dialer.connect_to((own.host.clone(), own.grpc_port));
            let reply = client::probe(connection, proto::ProbeRequest::default()).await;
            self.node_address = reply.is_ok_and(|reply| reply.incarnation == own.incarnation);
            if !self.node_address {
                return Some(describe(&own.to_string(), peer, &listed.to_string()));
            }
        }
        if !shared.groups().all(|group| group.has_caught_up()) {
            return None;
        }
        for endpoint in &own.endpoints {
            if !self.endpoints.contains(endpoint)
                && let Some((peer, listed)) = configs.disputed_endpoint(endpoint)
            {
                if shared.dialer.network().connect(&endpoint.host, endpoint.port).await.is_err() {
                    return Some(describe(&endpoint.address(), peer, &listed.address()));
                }
                self.endpoints.insert(endpoint.clone());
            }
        }
        self.find_missing_mapping(shared, configs).await
    }

    /// A node behind NAT may be unable to reach a right address. So only a refused connection counts, and only if the node reaches
    /// the same listener of a majority.
    async fn find_missing_mapping(&mut self, shared: &Shared, configs: &Configs) -> Option<String> {
        for own in &shared.options.mapped_endpoints {
            if self.endpoints.contains(own) {
                continue;
            }
            if !shared
                .dialer
                .network()
                .connect(&own.host, own.port)
                .await
                .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            {
                self.endpoints.insert(own.clone());
                continue;
            }
            for theirs in configs.peers.iter().filter_map(|peer| same_listener(&peer.advertised, own)) {
                if !self.endpoints.contains(theirs)
                    && shared.dialer.network().connect(&theirs.host, theirs.port).await.is_ok()
                {
                    self.endpoints.insert(theirs.clone());
                }
            }
            let is_reached = |peer: &PeerConfig| {
                same_listener(&peer.advertised, own).is_some_and(|theirs| self.endpoints.contains(theirs))
            };
            if configs.majority(is_reached).is_some() {
                return Some(format!(
                    "it cannot reach itself at its advertised address {}, and listens on another port; correct the listener or its port mapping",
                    own.address()
                ));
            }
        }
        None
    }
}

fn describe(advertised: &str, peer: NodeId, listed: &str) -> String {
    format!(
        "it cannot reach itself at its advertised address {advertised}, and node {peer} lists it at {listed}; correct its entry in \
         [[nodes]], on this node or on the others"
    )
}
