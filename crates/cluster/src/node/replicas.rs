//! Creates and deletes this node's data replicas as the topology demands.
//!
//! ```text
//!  create:  files ─▶ list ─▶ Raft core and tasks
//!  delete:  list ─▶ tasks and Raft core ─▶ last handle ─▶ files
//! ```
//!
//! A listed replica therefore always has its files. After a crash, the files of an unlisted one are deleted: it has never
//! voted, or its group has removed it. Only a complete fork is kept, until the split's child adopts it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use duolog_node::blocking;
use duolog_raft::group::RaftGroup;
use duolog_raft::group::election::VoteKind;
use duolog_raft::storage::fork::Fork;
use duolog_raft::storage::snapshot::SnapshotSource;
use duolog_types::BrokerGroupId;
use duolog_types::topology::{Member, ReplicaId, Topology};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::RwLockReadGuard;
use tokio::time::{Instant, sleep, timeout};

use crate::control::Shared;
use crate::node::opener::Opener;
use crate::replica_list::{ReplicaList, remove_files};

/// The pause after a step has failed, for example on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often the preferred leader of a new group asks whether the other replicas exist.
const FOUNDER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often the founder of a child checks a parent that applies nothing.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a node that must delete a replica checks whether its group has a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The data replicas of a running node.
pub(super) struct Replicas {
    pub(super) shared: Arc<Shared>,
    pub(super) opener: Opener,
    pub(super) list: ReplicaList,
    /// The start of the heartbeat timers.
    pub(super) epoch: Instant,
}

impl Replicas {
    /// Runs until the node stops. Each data group gets a task, so that a slow deletion delays no other group.
    pub(super) async fn run(self: Arc<Self>) {
        let mut changes = self.shared.watch_topology();
        let mut known = BTreeSet::new();
        loop {
            let topology = changes.borrow_and_update().clone();
            for id in topology.data_groups().filter(|id| known.insert(*id)) {
                self.shared.tasks.spawn("replica-placement", Some(id), self.clone().follow_placement(id));
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn follow_placement(self: Arc<Self>, id: BrokerGroupId) {
        let node = self.shared.node_id();
        let incarnation = self.shared.identity.get().incarnation.0;
        let mut changes = self.shared.watch_topology();
        let mut is_cleared = false;
        loop {
            let topology = changes.borrow_and_update().clone();
            if topology.is_member(node, &incarnation) {
                let local = self.shared.group(id).map(|group| group.replica_id());
                let is_early = |replica| {
                    self.shared.system().injected_bugs().early_deletion()
                        && topology.groups[&id].removing().any(|old| old == replica)
                };
                match (local, topology.replica_on(id, node)) {
                    (Some(replica), _) if topology.has_removed(id, replica) || is_early(replica) => {
                        if self.is_served_elsewhere(id, &topology).await {
                            self.delete(id, replica).await;
                        }
                        continue;
                    }
                    (None, Some(replica)) if self.list.is_new(id, replica) => {
                        if self.wait_for_parent(&topology, id, replica).await {
                            continue;
                        }
                        self.create(id, replica, &topology).await;
                    }
                    // The child has left this node before it adopted its fork.
                    (None, None) if topology.splits.children.contains_key(&id) && !is_cleared => {
                        is_cleared = self.is_served_elsewhere(id, &topology).await;
                        if !is_cleared {
                            continue;
                        }
                        let remove = || {
                            self.blocking(move |this| {
                                this.shared.forks.claim(id);
                                remove_files(&this.shared.options, id)
                            })
                        };
                        drop(self.step("delete an unused fork", remove).await);
                    }
                    _ => {}
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether a group has a leader, and `topology` is still current afterwards. If not, it waits a little. What this node has of
    /// the group may then be its last copy, from which a recovery rebuilds it.
    async fn is_served_elsewhere(&self, id: BrokerGroupId, topology: &Topology) -> bool {
        let is_same = |current: Arc<Topology>| current.groups.get(&id) == topology.groups.get(&id);
        let is_served =
            self.shared.leader_last(id).await.is_some() && self.shared.current_topology().await.is_ok_and(is_same);
        if !is_served {
            sleep(LEADER_POLL_INTERVAL).await;
        }
        is_served
    }

    /// If the local replica of a child's parent may still fork for `replica`, waits a little for it and returns `true`.
    async fn wait_for_parent(&self, topology: &Topology, id: BrokerGroupId, replica: ReplicaId) -> bool {
        let Some(parent) = topology.splits.children.get(&id).map(|point| point.parent) else { return false };
        if !topology.groups[&id].replicas.contains(&replica) || self.shared.forks.exists(id) {
            return false;
        }
        let mut applied = match self.shared.group(parent) {
            Some(group) => {
                let applied = group.applied();
                if matches!(group.cell.files().last_split(), Ok(Some((child, _))) if child >= id) {
                    return false;
                }
                applied
            }
            // The parent is a new child itself.
            None if topology.replica_on(parent, replica.node()).is_some() => self.shared.system().applied(),
            None => return false,
        };
        let _ = timeout(PARENT_POLL_INTERVAL, applied.changed()).await;
        true
    }

    /// Returns the fork for a new replica, or else empties its directory. Blocks.
    fn claim(&self, id: BrokerGroupId, replica: ReplicaId) -> io::Result<Option<Fork>> {
        self.shared.forks.claim(id);
        let parent = self.shared.topology().splits.children.get(&id).map(|point| point.parent);
        match self.shared.forks.read(id)? {
            Some(fork) if Some(fork.intent.parent) != parent => Err(io::Error::other(format!(
                "the directory of broker group {id} holds a split of broker group {} that the catalog has lost",
                fork.intent.parent
            ))),
            Some(fork) if fork.intent.placement.founders.contains_key(&replica) => Ok(Some(fork)),
            Some(_) | None => remove_files(&self.shared.options, id).map(|()| None),
        }
    }

    async fn create(self: &Arc<Self>, id: BrokerGroupId, replica: ReplicaId, topology: &Topology) {
        let shared = &self.shared;
        let placement = &topology.groups[&id];
        let is_founder = placement.founders.contains_key(&replica);
        let is_child = topology.splits.children.contains_key(&id);
        let open = || async move {
            let fork = self.blocking(move |this| this.claim(id, replica)).await?;
            // A child's founder without a fork has no membership. It votes, but cannot stand until it has a snapshot.
            let founders = if is_founder && !is_child { placement.founders.clone() } else { Default::default() };
            self.opener.open(&shared.options, id, replica, founders, fork).await
        };
        let opened = self.step("create a replica", open).await.0;
        let add = || self.blocking(move |this| this.list.add(id, replica));
        let ((), _running) = self.step("add a replica to replicas.json", add).await;
        let group = opened.group.clone();
        group.allow_elections(!is_founder);
        opened.launch(shared, self.epoch);
        if is_founder {
            // Producers wait for a child, so it does not wait for a founder that is down or slow.
            let is_skipped = |other: &ReplicaId| is_child && shared.reports.silent.borrow().contains(&other.node());
            let is_preferred = placement.replicas.iter().find(|other| !is_skipped(other)) == Some(&replica);
            let awaited = if is_child { placement.founders.len() / 2 + 1 } else { placement.founders.len() };
            group.tasks().spawn(
                "first-election",
                Some(id),
                first_election(shared.clone(), group.clone(), placement.founders.clone(), is_preferred, awaited),
            );
        }
        tracing::info!(broker_group = %id, %replica, "created a replica");
    }

    async fn delete(self: &Arc<Self>, id: BrokerGroupId, replica: ReplicaId) {
        self.shared.group(id).expect("only this task removes the replica").save_tail().await;
        let unlist = || {
            self.blocking(move |this| {
                this.list.delete(id, replica)?;
                this.shared.guard.release(id)
            })
        };
        let ((), running) = self.step("remove a replica from replicas.json", unlist).await;
        let group = self.shared.set_group(id, None).expect("only this task removes the replica");
        drop(running);
        group.discard().await;
        let remove = || self.blocking(move |this| remove_files(&this.shared.options, id));
        drop(self.step("delete the files of a replica", remove).await);
        tracing::info!(broker_group = %id, %replica, "deleted a replica that has moved away");
    }

    /// Repeats an attempt until it succeeds. A shutdown waits for the attempt and for the returned guard. After a shutdown,
    /// this never returns.
    async fn step<T, F: Future<Output = io::Result<T>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> (T, RwLockReadGuard<'_, bool>) {
        let mut has_failed = false;
        loop {
            let is_closed = self.shared.is_closed.read().await;
            if !*is_closed {
                match attempt().await {
                    Ok(done) => return (done, is_closed),
                    Err(error) if !has_failed => {
                        tracing::error!(%error, "failed to {what}; retrying. Check the data directory and its disk")
                    }
                    Err(_) => {}
                }
                has_failed = true;
            }
            drop(is_closed);
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        run: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let this = self.clone();
        blocking(move || run(&this)).await
    }
}

/// Lets the preferred founder stand as soon as `awaited` founders can vote. The others stand only if it takes too long.
///
/// The group itself reports no members until its shard has run the Raft core.
async fn first_election(
    shared: Arc<Shared>,
    group: Arc<RaftGroup>,
    founders: BTreeMap<ReplicaId, Member>,
    is_preferred: bool,
    awaited: usize,
) {
    let limit = Duration::from_millis(shared.options.times.election_timeout_max_ms);
    if is_preferred {
        let opening: FuturesUnordered<_> =
            founders.iter().map(|(replica, member)| until_open(&shared, group.id(), *replica, member)).collect();
        // Without a founder, a quorum may still exist.
        let _ = timeout(limit, opening.take(awaited).count()).await;
        // A late founder must not depose a leader, hence the pre-vote.
        // The election timer of a sole founder stands at once.
        if founders.len() > 1 {
            group.stand(VoteKind::PreVote).await;
        }
    } else {
        let mut leadership = group.leadership();
        let _ = timeout(2 * limit, leadership.wait_for(|now| now.leader.is_some())).await;
    }
    group.allow_elections(true);
}

async fn until_open(shared: &Shared, group: BrokerGroupId, replica: ReplicaId, member: &Member) {
    while shared.query_status(group, replica.node(), member).await.is_none() {
        sleep(FOUNDER_POLL_INTERVAL).await;
    }
}
