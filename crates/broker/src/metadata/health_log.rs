//! The health log: it turns the results of the liveness probes into one log line per change.
//!
//! A problem is logged when it has lasted for some seconds, so an election or a busy node logs nothing. Its end is
//! logged only if its beginning was.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use duolog_types::{BrokerGroupId, NodeId, Term};
use tokio::time::Instant;

use crate::metadata::cache::MetadataCache;
use crate::replica::{PeerHealth, Replica};

/// How long a node or a quorum must be missing before it is logged.
const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// The same for one that this node has not seen since its start, because nodes do not start at the same moment.
const STARTUP_GRACE: Duration = Duration::from_secs(30);
/// A replica lags if it lacks an entry that the leader has had for this long. It has caught up within half of that.
const LAG_MAX: Duration = Duration::from_secs(10);

/// The beginning or the end of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Began,
    Ended,
}

/// The absence of a node or of a quorum.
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

/// A follower as its leader sees it. The lag is a time, so it depends on neither the size nor the rate of entries.
struct Follower {
    /// The leader's next log index at `target_time`.
    target: u64,
    target_time: Instant,
    is_in_sync: bool,
    is_logged: bool,
}

impl Follower {
    fn new(leader_next: u64, now: Instant) -> Self {
        Self { target: leader_next, target_time: now, is_in_sync: true, is_logged: false }
    }

    /// `next` is the first log index that the follower lacks, or `None` while its node is unreachable.
    fn update(&mut self, next: Option<u64>, leader_next: u64, now: Instant) -> Option<Change> {
        let waited = now - self.target_time;
        if next.is_some_and(|next| next < self.target) {
            if waited < LAG_MAX {
                return None;
            }
            self.is_in_sync = false;
            return (!mem::replace(&mut self.is_logged, true)).then_some(Change::Began);
        }
        (self.target, self.target_time) = (leader_next, now);
        // An unreachable node has its own log line.
        self.is_in_sync = next.is_some() && (self.is_in_sync || waited < LAG_MAX / 2);
        (self.is_in_sync && mem::take(&mut self.is_logged)).then_some(Change::Ended)
    }
}

#[derive(Default)]
struct GroupHealth {
    quorum: Outage,
    /// The term in which this node leads `followers`.
    term: Term,
    followers: BTreeMap<NodeId, Follower>,
}

/// What has been logged about the other nodes and the broker groups.
#[derive(Default)]
pub(super) struct HealthLog {
    peers: BTreeMap<NodeId, Outage>,
    groups: BTreeMap<BrokerGroupId, GroupHealth>,
}

impl HealthLog {
    /// Logs the changes of a round of probes, and updates [`PeerHealth::in_sync_replicas`].
    pub(super) fn update(&mut self, metadata: &MetadataCache) {
        if metadata.replicas.cluster.is_stopping() {
            return;
        }
        let now = Instant::now();
        self.update_peers(metadata, now);
        for replica in metadata.replicas.all() {
            let voters = replica.group().voters_by_preference();
            // A node that waits to join a cluster knows no voters.
            if voters.is_empty() {
                continue;
            }
            let group = self.groups.entry(replica.id()).or_default();
            group.update_quorum(metadata, replica, &voters, now);
            let in_sync_replicas = group.update_followers(metadata, replica, &voters, now);
            replica.set_peer_health(PeerHealth { in_sync_replicas, ..replica.peer_health() });
        }
    }

    fn update_peers(&mut self, metadata: &MetadataCache, now: Instant) {
        let members = metadata.replicas.system().group().members();
        self.peers.retain(|node, _| members.iter().any(|view| view.node_id == *node));
        for view in &members {
            let (peer, address) = (view.node_id, &view.member);
            match self.peers.entry(peer).or_default().update(metadata.is_alive(peer), now) {
                Some(Change::Began) if metadata.replicas.cluster.has_announced_stop(peer) => {
                    tracing::info!(%peer, %address, "peer has shut down");
                }
                Some(Change::Began) => tracing::warn!(%peer, %address, "peer is unreachable"),
                Some(Change::Ended) => tracing::info!(%peer, %address, "peer is reachable again"),
                None => {}
            }
        }
    }
}

impl GroupHealth {
    fn update_quorum(&mut self, metadata: &MetadataCache, replica: &Replica, voters: &[NodeId], now: Instant) {
        let broker_group = replica.id();
        match self.quorum.update(replica.peer_health().leader_missed == 0, now) {
            Some(Change::Began) => {
                let mut unreachable: Vec<u64> =
                    voters.iter().filter(|node| !metadata.is_alive(**node)).map(|node| node.0).collect();
                unreachable.sort_unstable();
                tracing::error!(
                    %broker_group, voters = voters.len(), ?unreachable,
                    "quorum lost: this node reaches no leader that a majority confirms"
                );
            }
            Some(Change::Ended) => {
                let leader = replica.leadership().leader.map(|node| node.0);
                tracing::info!(%broker_group, leader, "quorum regained");
            }
            None => {}
        }
    }

    /// Returns the number of voters that are in sync, this node included. `None` if this node does not lead.
    fn update_followers(
        &mut self,
        metadata: &MetadataCache,
        replica: &Replica,
        voters: &[NodeId],
        now: Instant,
    ) -> Option<usize> {
        let (broker_group, term) = (replica.id(), replica.leadership().term);
        let replicated = replica.group().replicated_next()?;
        let is_same_term = mem::replace(&mut self.term, term) == term;
        self.followers.retain(|node, _| is_same_term && voters.contains(node));
        let leader_next = replica.group().log().last().map_or(0, |(_, index)| index.0 + 1);
        for &peer in voters.iter().filter(|node| **node != metadata.replicas.node_id) {
            let next = replicated.get(&peer).map_or(0, |index| index.0);
            let follower = self.followers.entry(peer).or_insert_with(|| Follower::new(leader_next, now));
            match follower.update(metadata.is_reachable(peer).then_some(next), leader_next, now) {
                Some(Change::Began) => {
                    let entries_behind = leader_next.saturating_sub(next);
                    tracing::warn!(%broker_group, %peer, entries_behind, "replica is lagging");
                }
                Some(Change::Ended) => tracing::info!(%broker_group, %peer, "replica has caught up"),
                None => {}
            }
        }
        let own = usize::from(voters.contains(&metadata.replicas.node_id));
        Some(own + self.followers.values().filter(|follower| follower.is_in_sync).count())
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Began, Ended};
    use super::*;

    #[test]
    fn only_lasting_outages_are_logged_and_only_once() {
        let (mut outage, start) = (Outage::default(), Instant::now());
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
    fn follower_lags_by_time_and_recovers_with_hysteresis() {
        let start = Instant::now();
        let mut follower = Follower::new(0, start);
        // The leader appends 1,000 entries per second.
        for (second, next, expected, is_in_sync) in [
            // Always behind, but never for long.
            (1, Some(0), None, true),
            (2, Some(1_000), None, true),
            // Unreachable, and then quick to catch up.
            (60, None, None, false),
            (61, Some(1_000), None, false),
            (63, Some(60_000), None, true),
            // Stalled.
            (72, Some(60_000), None, true),
            (73, Some(60_000), Some(Began), false),
            (80, Some(60_000), None, false),
            // Moving, but still slowly.
            (81, Some(63_000), None, false),
            (88, Some(81_000), None, false),
            (89, Some(88_000), Some(Ended), true),
            (90, Some(89_000), None, true),
        ] {
            let change = follower.update(next, second * 1_000, start + Duration::from_secs(second));
            assert_eq!((change, follower.is_in_sync), (expected, is_in_sync), "{second}");
        }
    }
}
