//! The replicas of this node, and proposals to the leaders of all broker groups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use duolog_cluster::Cluster;
use duolog_events::EventHistory;
use duolog_node::clock::ClusterClock;
use duolog_raft::group::proposals::ProposeError;
use duolog_state::Response;
use duolog_state::command::Command;
use duolog_types::bucket::ObjectRef;
use duolog_types::events::Event;
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId, Term, TopicEnvironment};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock::POLL_INTERVAL;
use crate::error::{BrokerError, ItemResult, NotLeaderCause};
use crate::replica::Replica;
use crate::replica::term::LeaderTerm;

pub(crate) struct ReplicaManager {
    pub(crate) node_id: NodeId,
    pub(crate) data_dir: PathBuf,
    pub(crate) cluster: Cluster,
    pub(crate) events: Arc<EventHistory>,
    /// The marker that the other nodes have found in their buckets, and when.
    pub(crate) confirmed_marker: Mutex<Option<(ObjectRef, Instant)>>,
    /// Nothing is deleted below this bucket epoch, because the last check has found another writer. Otherwise 0.
    pub(crate) stop_epoch: AtomicU64,
    /// Uploads take turns, so that a node has one object in memory at a time.
    pub(crate) upload_turn: tokio::sync::Mutex<()>,
    system: Arc<Replica>,
    by_group: watch::Sender<BTreeMap<BrokerGroupId, Arc<Replica>>>,
}

/// Removes a replica from the manager when it is dropped.
struct Registration(Arc<ReplicaManager>, BrokerGroupId);

impl Drop for Registration {
    fn drop(&mut self) {
        let mut removed = None;
        self.0.by_group.send_modify(|all| removed = all.remove(&self.1));
        // Freeing its memory must not hold the lock.
        drop(removed);
    }
}

impl ReplicaManager {
    pub(crate) fn new(data_dir: PathBuf, cluster: Cluster, events: Arc<EventHistory>, system: Arc<Replica>) -> Self {
        assert!(system.id().is_system(), "the first replica is of broker group {}", system.id());
        Self {
            node_id: system.node_id,
            data_dir,
            cluster,
            events,
            confirmed_marker: Mutex::default(),
            stop_epoch: AtomicU64::new(0),
            upload_turn: tokio::sync::Mutex::default(),
            system,
            by_group: watch::Sender::default(),
        }
    }

    /// Holds a replica until its tasks end. The group's next replica on this node opens only after this one is freed.
    pub(crate) fn add(self: &Arc<Self>, replica: &Arc<Replica>) {
        self.by_group.send_modify(|all| drop(all.insert(replica.id(), replica.clone())));
        let registration = Registration(self.clone(), replica.id());
        replica.group().tasks().spawn("replica-registration", Some(replica.id()), async move {
            let _registration = registration;
            std::future::pending::<()>().await;
        });
    }

    /// Resolves when a replica is added or removed after this call. A long wait on [`Self::all`] must end then.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.by_group.subscribe();
        async move {
            // The channel closes only with the node.
            let _ = changes.changed().await;
        }
    }

    /// The replicas that this node has now, learners included.
    pub(crate) fn all(&self) -> std::vec::IntoIter<Arc<Replica>> {
        Vec::from_iter(self.by_group.borrow().values().cloned()).into_iter()
    }

    /// The terms that this node serves now.
    pub(crate) fn terms(&self) -> std::vec::IntoIter<Arc<LeaderTerm>> {
        Vec::from_iter(self.all().filter_map(|replica| replica.term())).into_iter()
    }

    /// This node's replica of a broker group, if it has one.
    pub(crate) fn local(&self, id: BrokerGroupId) -> Option<Arc<Replica>> {
        self.by_group.borrow().get(&id).cloned()
    }

    /// Like [`Self::local`], for a read of state that may lag. It leaves out a replica that is still being filled, or was removed.
    pub(crate) fn voter(&self, id: BrokerGroupId) -> Option<Arc<Replica>> {
        let replica = self.local(id)?;
        let topology = self.cluster.topology();
        let is_placed =
            topology.groups.get(&id).is_some_and(|group| group.replicas.contains(&replica.group().replica_id()));
        (is_placed || replica.leadership().is_self).then_some(replica)
    }

    /// Like [`Self::local`], for a request that needs the leader.
    pub(crate) fn get(&self, id: BrokerGroupId) -> ItemResult<Arc<Replica>> {
        self.local(id).ok_or_else(|| self.not_leader(id))
    }

    /// The error that sends a client to the leader of any broker group.
    pub(crate) fn not_leader(&self, id: BrokerGroupId) -> BrokerError {
        self.with_leader(id, BrokerError::NotLeader { leader: None, epoch: None, cause: NotLeaderCause::NotElected })
    }

    /// Names the group's leader in a `NotLeader`, because a new or removed replica does not know it. Other errors are unchanged.
    pub(crate) fn with_leader(&self, id: BrokerGroupId, error: BrokerError) -> BrokerError {
        let BrokerError::NotLeader { cause, .. } = error else { return error };
        let (term, leader) = self.cluster.leader_of(id);
        let leader = leader.filter(|leader| *leader != self.node_id);
        BrokerError::NotLeader { leader, epoch: leader.map(|_| term.leader_epoch()), cause }
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        self.cluster.clock()
    }

    /// Adds an observation of this node to the event history.
    pub(crate) fn record(&self, event: &Event) {
        self.events.record(self.clock().now(), event);
    }

    pub(crate) fn system(&self) -> Arc<Replica> {
        self.system.clone()
    }

    /// Proposes a command to a group's leader, wherever it is.
    pub(crate) async fn propose(
        &self,
        group: BrokerGroupId,
        command: &Command,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> ItemResult<Response> {
        match self
            .cluster
            .propose(group, command.encode(self.cluster.feature_level(group)), flush, deadline.into_std())
            .await
        {
            Ok((_, response)) if matches!(response.0, Response::Moved) => Err(BrokerError::LeaderNotAvailable),
            Ok((_, response)) => Ok(response.0),
            Err(ProposeError::NotLeader { .. }) => Err(BrokerError::LeaderNotAvailable),
            Err(ProposeError::Unknown(reason)) => Err(BrokerError::RequestTimedOut(reason)),
        }
    }

    /// Waits until the local replica has applied the leader's current log, and returns the leader's term. `None` on
    /// timeout or if the replica is closed.
    pub(crate) async fn catch_up(&self, replica: &Replica, deadline: Instant) -> Option<Term> {
        let caught_up = async {
            let (term, last) = loop {
                match self.cluster.leader_last(replica.id()).await {
                    Some(response) => break response,
                    None => sleep(POLL_INTERVAL).await,
                }
            };
            replica.group().wait_applied(last).await.then_some(term)
        };
        tokio::time::timeout_at(deadline, caught_up).await.ok().flatten()
    }

    /// All broker groups have the same log options, and the same number of voters except during a move.
    pub(crate) fn topic_environment(&self) -> TopicEnvironment {
        let system = self.system();
        TopicEnvironment {
            replicas: self.cluster.topology().replica_count().max(1),
            flush_ms_max: system.group().log().flush_delay_ms_max(),
        }
    }
}
