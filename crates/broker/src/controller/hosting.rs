//! The wait until the broker groups of a topic have applied a change of the catalog.
//!
//! Until then, their leaders may accept records for a deleted topic of the same name. "Already exists" also waits,
//! because a client that retries after a timeout treats it as success.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_cluster::{Call, CallResult, CallService};
use duolog_node::disk_space::DiskState;
use duolog_state::reader;
use duolog_state::rows::TopicRow;
use duolog_types::{BrokerGroupId, TopicId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::clock::POLL_INTERVAL;
use crate::controller::Controller;
use crate::error::{BrokerError, ItemResult};
use crate::replica::Replica;

/// The longest wait for one replica. It may begin to lag, or lose its leadership.
const REPLICA_WAIT: Duration = Duration::from_millis(200);

/// The catalog version that each data group is known to have reached, in all its topics.
#[derive(Default)]
pub(crate) struct ReconciledVersions(watch::Sender<BTreeMap<BrokerGroupId, u64>>);

impl ReconciledVersions {
    fn get(&self, group: BrokerGroupId) -> u64 {
        self.0.borrow().get(&group).copied().unwrap_or(0)
    }

    pub(super) fn raise(&self, group: BrokerGroupId, version: u64) {
        self.0.send_modify(|versions| {
            let known = versions.entry(group).or_default();
            *known = version.max(*known);
        });
    }
}

/// Waits until all hosting groups have a topic at this version.
pub(crate) async fn wait_hosted(
    controller: &Controller,
    id: TopicId,
    version: u64,
    deadline: Instant,
) -> ItemResult<()> {
    controller.metadata.wait_catalog(version, deadline).await?;
    // A split may add a group meanwhile.
    let mut confirmed = BTreeSet::new();
    loop {
        let Some(group) = hosts(controller, id)?.into_iter().find(|group| !confirmed.contains(group)) else {
            return Ok(());
        };
        wait_hosted_in(controller, group, id, version, deadline).await?;
        confirmed.insert(group);
    }
}

fn hosts(controller: &Controller, id: TopicId) -> ItemResult<BTreeSet<BrokerGroupId>> {
    Ok(match controller.metadata.catalog().by_id(id) {
        Some(topic) => topic.partition_counts().map(|(group, _)| group).collect(),
        None => {
            let deleted = reader::deleted_topic(&*controller.replicas.system().tables(), id)?;
            deleted.into_iter().flat_map(|deleted| deleted.partitions).collect()
        }
    })
}

/// Waits until the local replica of a group has a topic at this version. If there is none, or it may lag for long, this asks
/// the leader. One response covers all topics up to its version.
pub(super) async fn wait_hosted_in(
    controller: &Controller,
    group: BrokerGroupId,
    id: TopicId,
    version: u64,
    deadline: Instant,
) -> ItemResult<()> {
    let cluster = &controller.replicas.cluster;
    let lags =
        |replica: &Replica| cluster.disk_space().state == DiskState::Exhausted || replica.group().is_out_of_sync();
    let hosted = async {
        loop {
            if let Some(replica) = controller.replicas.voter(group).filter(|replica| !lags(replica)) {
                let mut topics = replica.subscribe_topics();
                if has_applied(controller, &replica, id, version)? {
                    return Ok(());
                }
                let _ = timeout(REPLICA_WAIT, topics.changed()).await;
            } else if controller.reconciled.get(group) >= version {
                return Ok(());
            } else {
                match cluster.calls().call_leader_once(group, WaitReconciled { group, version }).await {
                    Ok(reached) => controller.reconciled.raise(group, reached),
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        }
    };
    timeout_at(deadline, hosted).await.unwrap_or_else(|_| {
        Err(BrokerError::RequestTimedOut(format!("broker group {group} has not applied the topic change yet")))
    })
}

fn has_applied(controller: &Controller, replica: &Replica, id: TopicId, version: u64) -> ItemResult<bool> {
    Ok(match reader::hosted_topic(&*replica.tables(), id)? {
        Some(TopicRow::Live { catalog_version, .. }) => catalog_version >= version,
        // Deletion is final.
        Some(TopicRow::Deleted { .. }) => true,
        None => controller.metadata.catalog().by_id(id).is_none_or(|topic| topic.hosted_by(replica.id()).is_none()),
    })
}

/// Waits briefly until a data group has reached a catalog version. Returns the version that it has reached.
#[derive(Serialize, Deserialize)]
pub(crate) struct WaitReconciled {
    group: BrokerGroupId,
    version: u64,
}

impl Call for WaitReconciled {
    const NAME: &'static str = "controller.wait_reconciled";
    type Service = Controller;
    type Response = u64;

    async fn serve(self, controller: &Controller) -> CallResult<Self> {
        let mut versions = controller.reconciled.0.subscribe();
        let reached = versions.wait_for(|versions| versions.get(&self.group) >= Some(&self.version));
        drop(timeout(REPLICA_WAIT, reached).await);
        Ok(controller.reconciled.get(self.group))
    }
}

impl CallService for Controller {
    type Error = BrokerError;

    /// [`wait_hosted`] retries by itself.
    fn is_transient(_: &BrokerError) -> bool {
        false
    }
}
