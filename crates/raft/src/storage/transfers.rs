//! The copies to new replicas, and their throttle.
//!
//! ```text
//!  the leader's log   ──── backlog: throttled ────┤ the entry that adds the learner ├──── not throttled ────▶
//! ```
//!
//! The backlog does not grow, so a move ends even if producers write faster than the throttle. Voters and the system group are never
//! throttled.
//!
//! After a crash, a data group may have a leader before the node has replayed the catalog. The backlog waits until the rate is known.
//!
//! The receiver keeps its packs in the log, because staged ones would need their own recovery and accounting. If a new
//! leader sends entries instead of a snapshot, those packs are duplicates until the cleaner merges them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use duolog_scheduler::{Scheduler, Work};
use duolog_types::BrokerGroupId;
use duolog_types::topology::{ReplicaId, Topology};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::type_config::StoredMembership;

/// A copy checks a stale topology this often.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Limits the rate at which a node sends backlogs, over all its broker groups.
#[derive(Default)]
pub struct Throttle {
    /// Set before the first Raft core runs.
    pub(crate) topology: OnceLock<watch::Receiver<Arc<Topology>>>,
    /// Whether the topology is as new as before the restart. Set when the system group starts.
    pub(crate) catalog_caught_up: OnceLock<watch::Receiver<bool>>,
    scheduler: Arc<Scheduler>,
}

impl Throttle {
    /// A throttle that paces with the scheduler of its node.
    pub fn new(scheduler: Arc<Scheduler>) -> Self {
        Self { topology: OnceLock::new(), catalog_caught_up: OnceLock::new(), scheduler }
    }

    /// Whether the topology may lack the rate for the copy to `target`.
    fn is_stale(&self, target: u64) -> bool {
        self.catalog_caught_up.get().is_some_and(|caught_up| !*caught_up.borrow()) || predates(&self.topology(), target)
    }

    fn topology(&self) -> Arc<Topology> {
        self.topology.get().map(|topology| topology.borrow().clone()).unwrap_or_default()
    }
}

/// The copies that one replica sends and receives. Other replicas are named by their Raft ids.
pub struct Transfers {
    group: BrokerGroupId,
    pub(crate) throttle: Arc<Throttle>,
    /// The effective membership, while this replica leads.
    membership: Mutex<Option<Arc<StoredMembership>>>,
    /// The log index of the last snapshot that this leader began to send to each replica.
    snapshots: Mutex<BTreeMap<u64, u64>>,
    /// The received bytes of packs that are not complete yet.
    pub staged_bytes: AtomicU64,
}

impl Transfers {
    pub(crate) fn new(group: BrokerGroupId, throttle: Arc<Throttle>) -> Self {
        let (membership, snapshots, staged_bytes) = Default::default();
        Self { group, throttle, membership, snapshots, staged_bytes }
    }

    /// Records the effective membership; `None` unless this replica leads.
    pub(crate) fn lead(&self, membership: Option<Arc<StoredMembership>>) {
        self.snapshots.lock().retain(|id, _| membership.as_ref().is_some_and(|known| has_member(known, *id)));
        *self.membership.lock() = membership;
    }

    /// Whether `target` votes in the membership that this replica leads.
    pub(crate) fn is_voter(&self, target: u64) -> bool {
        self.membership.lock().as_ref().is_some_and(|known| known.voter_ids().any(|voter| voter == target))
    }

    /// Whether the data directory of `target` is known to be gone.
    pub(crate) fn is_lost(&self, target: u64) -> bool {
        let topology = self.throttle.topology();
        let target = ReplicaId(target);
        // An old topology does not know the newer replicas, which are not lost.
        topology.groups.get(&self.group).is_some_and(|placement| placement.all().any(|known| known == target))
            && topology.is_lost(self.group, target)
    }

    /// Records that `target` gets a snapshot, and needs only the entries after `index`.
    pub(crate) fn begin_snapshot(&self, target: u64, index: u64) {
        self.snapshots.lock().insert(target, index);
    }

    /// See [`Transfers::begin_snapshot`].
    pub(crate) fn snapshot_index(&self, target: u64) -> Option<u64> {
        self.snapshots.lock().get(&target).copied()
    }

    /// The pacer of the copy to `target`; `None` if it is never throttled.
    pub(crate) fn pacer(self: &Arc<Self>, target: u64) -> Option<Pacer> {
        (!self.group.is_system() && !self.is_voter(target)).then(|| Pacer { transfers: self.clone(), target })
    }

    /// The end of the entries that are throttled for `target`; `None` if none are.
    fn backlog_end(&self, target: u64) -> Option<u64> {
        let topology = self.throttle.topology();
        // The replica of a cancelled move stays throttled until it is removed.
        let is_added = predates(&topology, target)
            || topology.groups.get(&self.group).is_some_and(|placement| {
                placement.all().any(|new| new.0 == target && !placement.replicas.contains(&new))
            });
        if !is_added || self.is_voter(target) {
            return None;
        }
        let membership = self.membership.lock().clone()?;
        // openraft may begin to replicate before it reports the new membership.
        let added_at = membership.log_id().as_ref().filter(|_| has_member(&membership, target));
        Some(added_at.map_or(u64::MAX, |id| id.index))
    }
}

/// Whether the topology is older than this replica of a data group.
fn predates(topology: &Topology, id: u64) -> bool {
    ReplicaId(id).number() >= topology.next_replica_number
}

fn has_member(membership: &StoredMembership, id: u64) -> bool {
    membership.nodes().any(|(known, _)| *known == id)
}

/// Applies the throttle to the copy to one replica.
#[derive(Clone)]
pub struct Pacer {
    transfers: Arc<Transfers>,
    target: u64,
}

impl Pacer {
    /// Waits until these parts may be sent. Each has the index of its log entry, and its bytes.
    pub(crate) async fn wait(&self, parts: Vec<(u64, usize)>) {
        let Some(end) = self.transfers.backlog_end(self.target) else { return };
        let bytes: usize = parts.into_iter().filter(|(index, _)| *index < end).map(|(_, bytes)| bytes).sum();
        if bytes > 0 {
            let throttle = &self.transfers.throttle;
            while throttle.is_stale(self.target) && self.transfers.backlog_end(self.target).is_some() {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
            let rate = || match self.transfers.backlog_end(self.target) {
                Some(_) => throttle.topology().balancer.throttle_bytes_per_second,
                None => 0,
            };
            throttle.scheduler.pace(Work::Transfer, bytes as u64, rate).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::NodeId;
    use duolog_types::topology::{Member, MoveReason};
    use futures_util::FutureExt;

    use super::*;
    use crate::types::type_config::{RaftMembership, raft_log_id};

    /// The index of the entry that adds the learner.
    const ADDED_AT: u64 = 50;

    /// Node 0 leads three groups, and each gets a learner on node 1.
    struct Leader {
        topology: watch::Sender<Arc<Topology>>,
        groups: [Arc<Transfers>; 3],
    }

    impl Leader {
        fn new() -> Self {
            let mut topology = Topology::default();
            topology.balancer.throttle_bytes_per_second = 1;
            (0..2).for_each(|node| topology.register(NodeId(node), Member::default()));
            for group in 0..3 {
                topology.add_group(&[NodeId(0)]);
                topology.set_target(BrokerGroupId(group), &[NodeId(0), NodeId(1)], MoveReason::Manual);
            }
            let (topology, watched) = watch::channel(Arc::new(topology));
            let throttle = Arc::new(Throttle { topology: watched.into(), ..Throttle::default() });
            let groups = [0, 1, 2].map(|group| Arc::new(Transfers::new(BrokerGroupId(group), throttle.clone())));
            let leader = Self { topology, groups };
            (0..3).for_each(|group| leader.set_voters(group, 1));
            leader
        }

        fn replica(&self, group: usize, node: u64) -> u64 {
            self.topology.borrow().replica_on(BrokerGroupId(group as u32), NodeId(node)).unwrap().0
        }

        fn set_voters(&self, group: usize, count: u64) {
            let voters = (0..count).map(|node| self.replica(group, node)).collect();
            let members = BTreeMap::from([0, 1].map(|node| (self.replica(group, node), Arc::new(Member::default()))));
            let membership = RaftMembership::new(vec![voters], members).unwrap();
            self.groups[group].lead(Some(Arc::new(StoredMembership::new(Some(raft_log_id(1, ADDED_AT)), membership))));
        }

        fn change(&self, change: impl FnOnce(&mut Topology)) {
            self.topology.send_modify(|topology| change(Arc::make_mut(topology)));
        }

        /// If the entry is throttled, this takes days.
        async fn send(&self, group: usize, index: u64) {
            if let Some(pacer) = self.groups[group].pacer(self.replica(group, 1)) {
                pacer.wait(vec![(index, 1 << 20)]).await;
            }
        }
    }

    #[tokio::test]
    async fn only_the_backlog_of_a_data_group_is_throttled() {
        let leader = Leader::new();
        for (group, index, waits) in [(1, 0, true), (2, ADDED_AT - 1, true), (1, ADDED_AT, false), (0, 0, false)] {
            assert_eq!(leader.send(group, index).now_or_never().is_none(), waits, "group {group}, entry {index}");
        }
    }

    #[tokio::test]
    async fn a_waiting_copy_follows_the_rate_and_the_membership() {
        let changes: [fn(&Leader); 4] = [
            |leader| leader.change(|topology| topology.balancer.throttle_bytes_per_second = 0),
            |leader| {
                leader.change(|topology| topology.set_target(BrokerGroupId(1), &[NodeId(0)], MoveReason::Cancellation));
                leader.change(|topology| topology.groups.get_mut(&BrokerGroupId(1)).unwrap().complete());
            },
            |leader| leader.set_voters(1, 2),
            |leader| leader.groups[1].lead(None),
        ];
        for (case, change) in changes.into_iter().enumerate() {
            let leader = Leader::new();
            let mut sending = Box::pin(leader.send(1, 0));
            assert!(sending.as_mut().now_or_never().is_none());
            change(&leader);
            assert!(tokio::time::timeout(Duration::from_secs(60), sending).await.is_ok(), "case {case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_waits_while_the_topology_is_stale() {
        for knows_move in [false, true] {
            let leader = Leader::new();
            let pacer = leader.groups[1].pacer(leader.replica(1, 1)).unwrap();
            let current = leader.topology.borrow().clone();
            let caught_up = watch::Sender::new(!knows_move);
            leader.groups[1].throttle.catalog_caught_up.get_or_init(|| caught_up.subscribe());
            if knows_move {
                leader.change(|topology| topology.balancer.throttle_bytes_per_second = 0);
            } else {
                leader.topology.send_replace(Arc::default());
            }
            let mut sending = Box::pin(pacer.wait(vec![(0, 3)]));
            tokio::time::timeout(Duration::from_secs(10), &mut sending).await.unwrap_err();
            leader.topology.send_replace(current);
            caught_up.send_replace(true);
            let start = tokio::time::Instant::now();
            sending.await;
            assert_eq!(start.elapsed().as_secs_f64().round() as u64, 3);
        }
    }

    #[tokio::test]
    async fn a_cancelled_copy_stays_throttled() {
        let leader = Leader::new();
        leader.change(|topology| topology.set_target(BrokerGroupId(1), &[NodeId(0)], MoveReason::Cancellation));
        assert_eq!(leader.send(1, 0).now_or_never(), None);
    }
}
