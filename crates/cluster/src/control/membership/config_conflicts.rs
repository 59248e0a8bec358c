//! The rules by which a node's config contradicts those of the other members.
//!
//! A difference alone is no conflict, because configs differ during a rolling change.

use duolog_raft::types::raft_times::RaftTimes;
use duolog_raft::types::type_config::Member;
use duolog_types::{Endpoint, NodeId, Protocol, is_loopback};

/// The part of another member's config that concerns this node.
pub(crate) struct PeerConfig {
    pub(crate) node: NodeId,
    pub(crate) times: RaftTimes,
    /// The addresses that it advertises.
    pub(crate) advertised: Member,
    /// This node's entry in its `[[nodes]]`.
    pub(crate) expected: Option<Member>,
    /// Whether it has responded recently. The address of a stopped node may be reused.
    pub(crate) is_running: bool,
}

/// This node's config beside those of its peers.
pub(crate) struct Configs {
    pub(crate) own: Member,
    pub(crate) times: RaftTimes,
    /// The members that have responded since this node started.
    pub(crate) peers: Vec<PeerConfig>,
    /// All members, this node included.
    pub(crate) member_count: usize,
}

impl Configs {
    /// Describes the first conflict and its remedy.
    pub(crate) fn conflict(&self) -> Option<String> {
        self.timeouts()
            .or_else(|| self.heartbeat_interval())
            .or_else(|| self.loopback())
            .or_else(|| self.shared_address())
            .or_else(|| self.missing_listener())
    }

    /// A peer that lists this node at another inter-node address. Its config may just be outdated.
    pub(crate) fn disputed_node_address(&self) -> Option<(NodeId, &Member)> {
        self.expectations().find(|(_, listed)| listed.host != self.own.host || listed.grpc_port != self.own.grpc_port)
    }

    /// A peer that lists another address for one of this node's listeners.
    pub(crate) fn disputed_endpoint(&self, own: &Endpoint) -> Option<(NodeId, &Endpoint)> {
        self.expectations()
            .find_map(|(node, listed)| Some((node, same_listener(listed, own).filter(|listed| *listed != own)?)))
    }

    fn expectations(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.peers.iter().filter_map(|peer| Some((peer.node, peer.expected.as_ref()?)))
    }

    /// One of the peers that disagree, if they are a majority of the members.
    pub(crate) fn majority(&self, disagrees: impl Fn(&PeerConfig) -> bool) -> Option<&PeerConfig> {
        let peers: Vec<&PeerConfig> = self.peers.iter().filter(|peer| disagrees(peer)).collect();
        peers.first().copied().filter(|_| 2 * peers.len() > self.member_count)
    }

    fn timeouts(&self) -> Option<String> {
        let min = self.times.election_timeout_min_ms;
        let max = self.times.election_timeout_max_ms;
        let peer =
            self.majority(|peer| min > peer.times.election_timeout_max_ms || max < peer.times.election_timeout_min_ms)?;
        Some(format!(
            "its election timeouts of {min} to {max} ms do not overlap those of most nodes (node {}: {} to {} ms); set the same \
             values in [raft] on every node",
            peer.node, peer.times.election_timeout_min_ms, peer.times.election_timeout_max_ms
        ))
    }

    /// A lease is no longer than the followers' minimum election timeout.
    fn heartbeat_interval(&self) -> Option<String> {
        let interval = self.times.heartbeat_interval_ms;
        let peer = self.majority(|peer| 2 * interval > peer.times.election_timeout_min_ms)?;
        Some(format!(
            "its heartbeat interval of {interval} ms exceeds half the minimum election timeout of most nodes (node {}: {} ms); \
             raise raft.election_timeout_min_ms on every node first",
            peer.node, peer.times.election_timeout_min_ms
        ))
    }

    fn loopback(&self) -> Option<String> {
        let peer = self.majority(|peer| is_loopback(&self.own.host) && !is_loopback(&peer.advertised.host))?;
        Some(format!(
            "it advertises the loopback host {}, unlike most nodes (node {}: {}); correct its entry in [[nodes]]",
            self.own.host, peer.node, peer.advertised.host
        ))
    }

    /// Only Kafka's clients must reach one particular node. The other protocols may share a load balancer.
    fn shared_address(&self) -> Option<String> {
        let is_expected = |own: &Endpoint| self.expectations().any(|(_, listed)| listed.endpoints.contains(own));
        let mut unexpected =
            self.own.endpoints.iter().filter(|own| own.protocol == Protocol::Kafka && !is_expected(own));
        unexpected.find_map(|own| {
            let peer = self.peers.iter().find(|peer| peer.is_running && peer.advertised.endpoints.contains(own))?;
            Some(format!(
                "it advertises the Kafka address {}, as node {} does; give each node its own address in [[nodes]] or [[listeners]]",
                own.address(),
                peer.node
            ))
        })
    }

    fn missing_listener(&self) -> Option<String> {
        let theirs = self.peers.iter().flat_map(|peer| &peer.advertised.endpoints);
        theirs.filter(|theirs| same_listener(&self.own, theirs).is_none()).find_map(|missing| {
            let protocol = match missing.protocol {
                Protocol::Kafka => "Kafka",
                Protocol::Rocketmq => "RocketMQ",
                Protocol::Remoting => "remoting",
                // Any node serves any request.
                Protocol::Http => return None,
            };
            self.majority(|peer| same_listener(&peer.advertised, missing).is_some())?;
            Some(format!(
                "it lacks the {protocol} listener {:?} that most nodes have; set the same listeners in [listen] and [[listeners]] on \
                 every node",
                missing.listener
            ))
        })
    }
}

pub(crate) fn same_listener<'a>(member: &'a Member, endpoint: &Endpoint) -> Option<&'a Endpoint> {
    Endpoint::find(&member.endpoints, endpoint.protocol, &endpoint.listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Config = (Member, RaftTimes);

    fn times(min: u64, max: u64) -> RaftTimes {
        RaftTimes { heartbeat_interval_ms: 10, election_timeout_min_ms: min, election_timeout_max_ms: max }
    }

    fn usual(node: usize) -> Config {
        let host = format!("n{node}");
        let endpoints =
            [Protocol::Kafka, Protocol::Http].map(|protocol| Endpoint::of_default(protocol, &host, 1)).to_vec();
        (Member { host, endpoints, ..Member::default() }, times(250, 400))
    }

    /// The conflict of each node. All list the others at their usual addresses.
    fn conflicts(configs: &[Config; 3]) -> [Option<String>; 3] {
        [0, 1, 2].map(|node: usize| {
            let peers = (0..3).filter(|peer| *peer != node).map(|peer: usize| PeerConfig {
                node: NodeId(peer as u64),
                times: configs[peer].1,
                advertised: configs[peer].0.clone(),
                expected: Some(usual(node).0),
                is_running: true,
            });
            let (own, times) = configs[node].clone();
            Configs { own, times, peers: peers.collect(), member_count: 3 }.conflict()
        })
    }

    #[test]
    fn only_the_deviating_node_has_a_conflict() {
        let check = |change: fn(&mut Config), expected: &str| {
            let mut configs = [0, 1, 2].map(usual);
            change(&mut configs[2]);
            let found = conflicts(&configs);
            assert!(matches!(&found, [None, None, Some(text)] if text.contains(expected)), "{expected}: {found:?}");
        };
        check(|config| config.1 = times(401, 800), "401 to 800 ms");
        check(|config| config.1 = times(100, 249), "node 0: 250 to 400 ms");
        check(|config| config.1 = RaftTimes { heartbeat_interval_ms: 130, ..times(400, 800) }, "interval of 130 ms");
        check(|config| config.0.host = "127.0.0.1".to_owned(), "loopback host 127.0.0.1");
        check(|config| config.0.endpoints[0].host = "n1".to_owned(), "n1:1, as node 1 does");
        check(|config| config.0.endpoints[0].listener = "other".to_owned(), "lacks the Kafka listener \"default\"");
    }

    #[test]
    fn rolling_changes_cause_no_conflict() {
        let changes: [fn(&mut Config); 5] = [
            |config| config.1 = times(250, 1_200),
            |config| config.1 = times(750, 1_200),
            |config| config.0.endpoints[0].port = 2,
            |config| config.0.endpoints[1].host = "balancer".to_owned(),
            |config| config.0.endpoints.truncate(1),
        ];
        let mut configs = [0, 1, 2].map(usual);
        for change in changes {
            for node in [2, 0, 1] {
                change(&mut configs[node]);
                assert_eq!(conflicts(&configs), [None, None, None], "{configs:?}");
            }
        }
    }
}
