//! The replicas of this node, one per broker group, and proposals to their leaders.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use duolog_replication::{Cluster, ClusterClock, ProposeError};
use duolog_state::Response;
use duolog_state::command::Command;
use duolog_types::{BrokerGroupId, FlushPolicy, NodeId, Term, TopicEnvironment};
use tokio::time::{Instant, sleep};

use crate::api::ItemResult;
use crate::clock::POLL_INTERVAL;
use crate::error::BrokerError;
use crate::replica::Replica;

pub(crate) struct ReplicaManager {
    pub(crate) node_id: NodeId,
    pub(crate) data_dir: PathBuf,
    pub(crate) cluster: Cluster,
    pub(crate) by_group: BTreeMap<BrokerGroupId, Arc<Replica>>,
}

impl ReplicaManager {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.by_group.values()
    }

    /// Whether a broker group holds partitions and coordinators. The system group does so only if it is the only group.
    pub(crate) fn is_data_group(&self, id: BrokerGroupId) -> bool {
        !id.is_system() || self.all().count() == 1
    }

    pub(crate) fn get(&self, id: BrokerGroupId) -> ItemResult<Arc<Replica>> {
        self.by_group.get(&id).cloned().ok_or(BrokerError::LeaderNotAvailable)
    }

    pub(crate) fn clock(&self) -> &ClusterClock {
        self.cluster.clock()
    }

    pub(crate) fn system(&self) -> Arc<Replica> {
        self.by_group[&BrokerGroupId::SYSTEM].clone()
    }

    /// Proposes a command to a group's leader, wherever it is.
    pub(crate) async fn propose(
        &self,
        group: BrokerGroupId,
        command: &Command,
        flush: FlushPolicy,
        deadline: Instant,
    ) -> ItemResult<Response> {
        match self.cluster.propose(group, command.encode(), flush, deadline.into_std()).await {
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
            let mut applied = replica.group().applied();
            let reached = applied.wait_for(|mark| mark.is_some_and(|mark| mark.index >= last.0)).await;
            reached.is_ok().then_some(term)
        };
        tokio::time::timeout_at(deadline, caught_up).await.ok().flatten()
    }

    /// All broker groups have the same voters and log options, except during a membership change.
    pub(crate) fn topic_environment(&self) -> TopicEnvironment {
        let system = self.system();
        TopicEnvironment {
            replicas: system.group().voter_count(),
            flush_ms_max: system.group().log().flush_delay_ms_max(),
        }
    }
}
