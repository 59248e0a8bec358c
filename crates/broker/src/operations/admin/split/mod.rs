//! The decision to split a broker group.

pub(crate) mod automatic;
mod halves;
pub(crate) mod measure;

use std::time::Duration;

use duolog_cluster::admin::AdminError;
use duolog_node::Backoff;
use duolog_types::BrokerGroupId;
use duolog_types::split::SplitReason;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

pub use self::halves::Load;
use crate::clock::deadline;
use crate::operations::Operations;

/// How long a request waits until all live nodes report that they run no backup and no collection.
const TURN_WAIT: Duration = Duration::from_secs(3);
/// How long a request measures again after changes of the topology.
const REPLAN_TIME: Duration = Duration::from_secs(4);

/// How a broker group is divided. It does not count the partitions of the offsets topic, which stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitPlan {
    /// The group that splits.
    pub parent: BrokerGroupId,
    /// The new group.
    pub child: BrokerGroupId,
    /// What the parent keeps.
    pub kept: Load,
    /// What the child takes.
    pub moved: Load,
}

impl Operations {
    /// Measures a broker group for a second, and begins its split unless `dry_run` is set. It does not wait for the end.
    ///
    /// # Errors
    /// `Rejected` has the cause and the remedy. `Busy` during a backup, a garbage collection or changes of the topology.
    /// After `TimedOut`, the split may have begun.
    pub fn split(&self, parent: BrokerGroupId, dry_run: bool) -> BoxFuture<'_, Result<SplitPlan, AdminError>> {
        Box::pin(async move {
            let child = self.replication().check_split(parent).await?;
            let _turn = if dry_run {
                None
            } else {
                let turn = timeout(TURN_WAIT, self.bucket().take_turn_for_split()).await;
                Some(turn.map_err(|_| {
                    AdminError::Busy(format!(
                        "cannot split broker group {parent}: a backup or a garbage collection is in progress, \
                         or a node responds slowly. Repeat the request: no backup or collection begins meanwhile"
                    ))
                })?)
            };
            let mut backoff = Backoff::until(deadline(REPLAN_TIME));
            loop {
                match self.measure_and_split(parent, child, dry_run).await {
                    Err(AdminError::Busy(_)) if backoff.wait().await => {}
                    result => return result,
                }
            }
        })
    }

    async fn measure_and_split(
        &self,
        parent: BrokerGroupId,
        child: BrokerGroupId,
        dry_run: bool,
    ) -> Result<SplitPlan, AdminError> {
        let rejected = |reason: &str| AdminError::Rejected(format!("cannot split broker group {parent}: {reason}"));
        let version = self.replication().topology().version;
        let loads = measure::measure(&self.replicas, parent).await?;
        let loads = loads.ok_or_else(|| rejected("it has light message queues, which span its partitions"))?;
        if loads.len() < 2 {
            return Err(rejected("it has a single partition, or none. Add partitions first"));
        }
        let [kept, moved] = halves::divide(loads);
        let mut plan = SplitPlan { parent, child, kept: Load::sum(kept.values()), moved: Load::sum(moved.values()) };
        if !dry_run {
            let partitions = moved.into_keys().collect();
            plan.child = self.replication().begin_split(parent, partitions, SplitReason::Manual, Some(version)).await?;
        }
        Ok(plan)
    }
}
