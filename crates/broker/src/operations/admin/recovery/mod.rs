//! The recovery from a lost quorum. [`Rebuilder`] gives the broker groups a quorum. The steps between and after
//! repair what refers to lost entries.
//!
//! ```text
//!  plan ─▶ catalog ─▶ fence the transactional producers ─▶ data groups ─▶ topics ─▶ starts of share groups ─▶ complete
//! ```
//!
//! The catalog stores that a recovery is incomplete. Every step can be repeated.
//!
//! See "Recovery" in `docs/design/membership.md`.

mod share_starts;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::admin::{AdminError, AdminService, Rebuild, RebuildPlan, Rebuilder, find_coordinator};
use duolog_cluster::{Call, CallOptions, CallResult, CallService};
use duolog_node::Backoff;
use duolog_state::command::CatalogCommand;
use duolog_types::BrokerGroupId;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use self::topics::TopicRepair;
use crate::clock::deadline;
use crate::error::{BrokerError, ItemResult};
use crate::operations::Operations;
use crate::partition::leader_query;
use crate::transaction::rebuilds::FenceProducers;

/// How long a step waits for a leader.
const STEP_LIMIT: Duration = Duration::from_secs(15);

/// The result of a recovery, or of its dry run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Recovery {
    /// What the survivors had.
    pub plan: RebuildPlan,
    /// The changes of topics that only a data group had.
    pub topics: Vec<TopicRepair>,
}

impl Operations {
    /// Plans a recovery. With `accept_loss`, it rebuilds the broker groups without a quorum. Works on any survivor.
    ///
    /// # Errors
    /// `Rejected` if it is not safe, and nothing was changed. After `TimedOut`, the same request completes it.
    pub fn recover(&self, request: Rebuild) -> BoxFuture<'_, Result<Recovery, AdminError>> {
        Box::pin(async move {
            let (node, member) = find_coordinator(self.calls()).await?;
            self.calls().call_member(node, member, Recover(request)).await
        })
    }
}

pub(super) fn register_calls(operations: &Operations) {
    operations.calls().register::<Recover>(&Arc::new(RecoveryService(operations.clone())));
    let partitions = Arc::new(operations.partitions().clone());
    leader_query::register::<topics::ListNewerTopics>(&partitions);
    leader_query::register::<share_starts::ListAssigned>(&partitions);
    leader_query::register::<share_starts::SetLostStarts>(&partitions);
}

struct RecoveryService(Operations);

impl CallService for RecoveryService {
    const OPTIONS: CallOptions = AdminService::OPTIONS;
    type Error = AdminError;

    fn is_transient(error: &AdminError) -> bool {
        AdminService::is_transient(error)
    }
}

/// Runs a recovery on the survivor with the newest catalog.
#[derive(Serialize, Deserialize)]
struct Recover(Rebuild);

impl Call for Recover {
    const NAME: &'static str = "admin.recover_cluster";
    type Service = RecoveryService;
    type Response = Recovery;

    async fn serve(self, RecoveryService(operations): &RecoveryService) -> CallResult<Self> {
        let rebuilder = Rebuilder::new(operations.calls(), &self.0).await?;
        let mut topics = Vec::new();
        if self.0.accept_loss && rebuilder.plan.is_needed {
            let incomplete =
                |error| AdminError::TimedOut(format!("{error}. The recovery is incomplete: repeat the command"));
            topics = run(operations, &rebuilder).await.map_err(incomplete)?;
        }
        Ok(Recovery { plan: rebuilder.plan, topics })
    }
}

async fn run(operations: &Operations, rebuilder: &Rebuilder<'_>) -> Result<Vec<TopicRepair>, AdminError> {
    let failed =
        |step: &'static str| move |error: BrokerError| AdminError::Unavailable(format!("failed to {step}: {error}"));
    let groups = rebuilder.rebuild_catalog().await?;
    fence_producers(operations, &groups).await.map_err(failed("fence the transactional producers"))?;
    rebuilder.rebuild_data_groups(&groups).await?;
    let topics = topics::repair(operations).await.map_err(failed("repair the topics"))?;
    let repaired = operations.controller().propose(CatalogCommand::CompleteCatalogRepair, deadline(STEP_LIMIT)).await;
    repaired.map_err(failed("repair the topics"))?;
    share_starts::repair(operations).await.map_err(failed("set the starts of the share groups"))?;
    let completed = operations.controller().propose(CatalogCommand::CompleteRecovery, deadline(STEP_LIMIT)).await;
    completed.map_err(failed("record the end of the recovery"))?;
    Ok(topics)
}

/// Any producer may have records in a lost group. The rebuild of a coordinator fences its own producers.
async fn fence_producers(operations: &Operations, lost: &[BrokerGroupId]) -> ItemResult<()> {
    if lost.is_empty() || operations.replication().system().injected_bugs().unfenced_producers() {
        return Ok(());
    }
    await_catalog(operations).await?;
    for group in operations.metadata().coordinating_groups() {
        if !lost.contains(&group) {
            let fence = || operations.calls().call_leader(group, FenceProducers(group));
            Backoff::until(deadline(STEP_LIMIT)).retry(fence, |_| true).await?;
        }
    }
    Ok(())
}

/// Waits until the metadata cache is current. This node may not have noticed yet that the catalog has a quorum again.
async fn await_catalog(operations: &Operations) -> ItemResult<()> {
    let deadline = deadline(STEP_LIMIT);
    Backoff::until(deadline).retry(|| operations.metadata().catch_up_catalog(deadline), |_| true).await.map(drop)
}
