//! The steps of a split that the parent's leader takes. A later leader can repeat each.
//!
//! ```text
//!  catalog:  Begin ──────────────────────────────────▶ Switch ─▶ the child elects a leader
//!  parent:     └─▶ replicas prepare ─▶ fence ─▶ Split ──┘
//! ```
//!
//! The child starts only after a leader has applied the split. The leases of all earlier leaders have ended by then.

use std::sync::Arc;
use std::time::Duration;

use duolog_state::command::{CatalogCommand, Command, SplitCommand};
use duolog_state::rows::RecoveryRow;
use duolog_state::{Response, reader};
use duolog_types::split::SplitIntent;
use duolog_types::{BrokerGroupId, LogIndex};
use tokio::time::sleep;

use crate::clock::{POLL_INTERVAL, deadline};
use crate::controller::{Controller, unexpected};
use crate::error::{BrokerError, ItemResult};
use crate::replica::term::LeaderTerm;

const SWITCH_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Runs until the term ends.
pub(crate) async fn run(controller: Controller, term: Arc<LeaderTerm>) {
    let mut topology = controller.replicas.cluster.watch_topology();
    let mut pause = POLL_INTERVAL;
    loop {
        let intent = topology.borrow_and_update().splits.intent.clone();
        let result = match intent.filter(|intent| intent.parent == term.replica.id()) {
            Some(intent) => split(&controller, &term, intent).await,
            None => Ok(()),
        };
        if let Err(error) = result {
            tracing::debug!(broker_group = %term.replica.id(), %error, "failed to split the broker group; retrying");
            sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(pause * 2);
        } else if topology.changed().await.is_ok() {
            pause = POLL_INTERVAL;
        } else {
            return;
        }
    }
}

async fn split(controller: &Controller, term: &LeaderTerm, intent: SplitIntent) -> ItemResult<()> {
    let child = intent.child;
    let last = reader::last_split(&*term.replica.tables())?;
    let index = match last {
        Some(last) if last.intent == intent => last.index,
        // The local catalog is behind.
        Some(last) if last.intent.child >= child => return Ok(()),
        // A later split would make the parent skip one that a recovery is about to repeat.
        last if lacks_earlier_split(controller, &intent, last.as_ref().map(|last| last.intent.child))? => {
            return Err(BrokerError::LeaderNotAvailable);
        }
        Some(_) | None => commit(controller, term, intent).await?,
    };
    match controller
        .propose(CatalogCommand::Split(SplitCommand::Switch { child, index }), deadline(SWITCH_TIMEOUT))
        .await?
    {
        Response::Ok => Ok(()),
        other => Err(unexpected(&other)),
    }
}

fn lacks_earlier_split(controller: &Controller, intent: &SplitIntent, last: Option<BrokerGroupId>) -> ItemResult<bool> {
    let is_recovering =
        reader::recovery(&*controller.replicas.system().tables())?.is_some_and(RecoveryRow::is_incomplete);
    let topology = controller.replicas.cluster.topology();
    let mut earlier = topology.splits.children.range(..intent.child);
    Ok(is_recovering && earlier.any(|(child, point)| point.parent == intent.parent && Some(*child) > last))
}

async fn commit(controller: &Controller, term: &LeaderTerm, intent: SplitIntent) -> ItemResult<LogIndex> {
    let replica = &term.replica;
    let child = intent.child;
    let partitions = intent.partitions.len();
    if !intent.partitions.iter().all(|partition| replica.is_fenced(*partition)) {
        controller.replicas.cluster.prepare_split(intent.parent).await;
        replica.fence(term.number, intent.partitions.clone()).await?;
    }
    let command = Command::Split(Box::new(intent));
    let Ok(Response::Split { index }) = term.propose(&command).await else { return Err(replica.not_leader()) };
    tracing::info!(broker_group = %replica.id(), %child, partitions, log_index = %index, "committed a split");
    Ok(index)
}
