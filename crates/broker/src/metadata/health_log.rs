//! The health log: it turns the results of the liveness probes into one log line per change, and into events.
//!
//! A problem is logged when it has lasted for some seconds, so an election or a busy node logs nothing. Its end is
//! logged only if its beginning was.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use duolog_types::events::Event;
use duolog_types::{BrokerGroupId, NodeId, list};
use tokio::time::Instant;

use crate::metadata::cache::MetadataCache;
use crate::replica::Replica;

/// How long a node or a quorum must be missing before it is logged.
const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// The same for one that this node has not seen since its start, because nodes do not start at the same moment.
const STARTUP_GRACE: Duration = Duration::from_secs(30);

/// The beginning or the end of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Began,
    Ended,
}

/// The absence of a node, of its DNS record or of a quorum.
#[derive(Default)]
struct Outage {
    since: Option<Instant>,
    was_present: bool,
    is_logged: bool,
}

impl Outage {
    fn update(&mut self, is_present: bool, now: Instant) -> Option<Change> {
        if is_present {
            (self.since, self.was_present) = (None, true);
            return mem::take(&mut self.is_logged).then_some(Change::Ended);
        }
        let limit = if self.was_present { OUTAGE_MIN } else { STARTUP_GRACE };
        let has_lasted = now - *self.since.get_or_insert(now) >= limit;
        (has_lasted && !mem::replace(&mut self.is_logged, true)).then_some(Change::Began)
    }
}

/// What has been logged about the other nodes and the broker groups.
#[derive(Default)]
pub(super) struct HealthLog {
    peers: BTreeMap<NodeId, Outage>,
    host_names: BTreeMap<NodeId, Outage>,
    quorums: BTreeMap<BrokerGroupId, Outage>,
}

impl HealthLog {
    /// Logs the changes of a round of probes.
    pub(super) fn update(&mut self, metadata: &MetadataCache) {
        if metadata.replicas.cluster.is_stopping() {
            return;
        }
        let now = Instant::now();
        self.update_peers(metadata, now);
        // No leader contacts a replica that waits to join or has been removed. The voters log for all other nodes.
        let voting: Vec<_> = metadata.replicas.all().filter(|replica| replica.group().is_voter()).collect();
        self.quorums.retain(|group, _| voting.iter().any(|replica| replica.id() == *group));
        for replica in &voting {
            update_quorum(self.quorums.entry(replica.id()).or_default(), metadata, replica, now);
        }
    }

    fn update_peers(&mut self, metadata: &MetadataCache, now: Instant) {
        let members = metadata.replicas.cluster.members();
        self.peers.retain(|node, _| members.contains_key(node));
        self.host_names.retain(|node, _| members.contains_key(node));
        let dns_failures = metadata.replicas.cluster.dns_failures();
        for (&peer, address) in &members {
            let cause = dns_failures.get(&peer);
            match self.host_names.entry(peer).or_default().update(cause.is_none(), now) {
                Some(Change::Began) => tracing::warn!(%peer, %address, cause, "DNS does not resolve a peer"),
                Some(Change::Ended) => tracing::info!(%peer, %address, "DNS resolves a peer again"),
                None => {}
            }
            let outage = self.peers.entry(peer).or_default();
            match outage.update(metadata.is_alive(peer), now) {
                Some(Change::Began) if metadata.replicas.cluster.has_announced_stop(peer) => {
                    tracing::info!(%peer, %address, "peer has shut down");
                    metadata.replicas.record(&Event::PeerStopped(peer));
                }
                Some(Change::Began) => {
                    tracing::warn!(%peer, %address, "peer is unreachable");
                    metadata.replicas.record(&Event::PeerUnreachable { peer, was_seen: outage.was_present });
                }
                Some(Change::Ended) => {
                    tracing::info!(%peer, %address, "peer is reachable again");
                    metadata.replicas.record(&Event::PeerReachable(peer));
                }
                None => {}
            }
        }
    }
}

fn update_quorum(quorum: &mut Outage, metadata: &MetadataCache, replica: &Replica, now: Instant) {
    let broker_group = replica.id();
    let leader = replica.leadership().leader;
    let own = metadata.replicas.node_id;
    match quorum.update(metadata.replicas.cluster.leader_missed(broker_group) == 0, now) {
        Some(Change::Began) => {
            let voters = replica.group().voters_by_preference();
            let mut unreachable: Vec<NodeId> =
                voters.iter().copied().filter(|node| !metadata.is_alive(*node)).collect();
            unreachable.sort_unstable();
            let is_guarded = metadata.replicas.cluster.guard().is_guarded(broker_group);
            let cause = quorum_loss_cause(own, leader, voters.len(), &unreachable, is_guarded);
            tracing::error!(%broker_group, "quorum lost: {cause}");
            metadata.replicas.record(&Event::QuorumLost { group: broker_group, cause });
        }
        Some(Change::Ended) => {
            tracing::info!(%broker_group, leader = leader.map(|node| node.0), "quorum regained");
            metadata.replicas.record(&Event::QuorumRegained(broker_group));
        }
        None => {}
    }
}

/// Why node `own` reaches no leader that a majority confirms, and what to check.
fn quorum_loss_cause(
    own: NodeId,
    leader: Option<NodeId>,
    voters: usize,
    unreachable: &[NodeId],
    is_guarded: bool,
) -> String {
    let missing = format!("of {voters} voters, these are unreachable: {}", list(unreachable));
    if 2 * unreachable.len() >= voters {
        return format!("{missing}; start them, or repair the network");
    }
    let cause = match leader.filter(|leader| !unreachable.contains(leader)) {
        Some(leader) if leader == own => {
            "this node leads, but no majority responds to its heartbeats in time; check the load and the network"
                .to_owned()
        }
        Some(leader) => {
            format!("node {leader} was the last leader, but does not confirm that it has a majority; see its log")
        }
        None if is_guarded => {
            "no leader is elected, and this node lost power and votes only if all voters respond".to_owned()
        }
        None => "a majority is reachable, but elects no leader; check for slow disks and guarded nodes".to_owned(),
    };
    if unreachable.is_empty() { cause } else { format!("{cause}; {missing}") }
}

#[cfg(test)]
mod tests {
    use super::Change::{Began, Ended};
    use super::*;

    #[test]
    fn only_lasting_outages_are_logged_and_only_once() {
        let mut outage = Outage::default();
        let start = Instant::now();
        for (second, is_present, expected) in [
            // The other node starts later.
            (0, false, None),
            (29, false, None),
            (30, true, None),
            // It is busy.
            (31, false, None),
            (33, false, None),
            (34, true, None),
            // It fails.
            (35, false, None),
            (38, false, Some(Began)),
            (99, false, None),
            (100, true, Some(Ended)),
            (101, true, None),
        ] {
            assert_eq!(outage.update(is_present, start + Duration::from_secs(second)), expected, "{second}");
        }
        let mut never_seen = Outage::default();
        assert_eq!([start, start + STARTUP_GRACE].map(|now| never_seen.update(false, now)), [None, Some(Began)]);
    }

    #[test]
    fn lost_quorum_always_has_a_cause() {
        for (leader, unreachable, is_guarded, expected) in [
            (Some(0), &[1, 2][..], false, "of 3 voters, these are unreachable: 1, 2; start them"),
            (Some(0), &[], false, "this node leads, but no majority responds"),
            (Some(1), &[], false, "node 1 was the last leader"),
            (Some(1), &[1], true, "no leader is elected, and this node lost power"),
            (None, &[], false, "a majority is reachable, but elects no leader"),
        ] {
            let unreachable: Vec<NodeId> = unreachable.iter().copied().map(NodeId).collect();
            let cause = quorum_loss_cause(NodeId(0), leader.map(NodeId), 3, &unreachable, is_guarded);
            assert!(cause.starts_with(expected), "{cause}");
            assert_eq!(cause.contains("unreachable"), !unreachable.is_empty(), "{cause}");
        }
    }
}
