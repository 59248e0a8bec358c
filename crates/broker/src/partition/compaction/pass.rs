//! One pass of compaction over a partition.
//!
//! [`duolog_leader::compaction`] makes the decisions. A failed compaction starts again at the next check.

use std::hash::RandomState;
use std::time::Duration;

use duolog_commit_log::Activity;
use duolog_leader::compaction::{Compaction, Plan};
use duolog_node::disk_space::DiskState;
use duolog_record::RecordBatch;
use duolog_scheduler::Work;
use duolog_state::command::{Command, Rewrite};
use duolog_state::{Response, StateError, reader};
use duolog_types::TopicPartition;
use tokio::time::Instant;

use crate::error::BrokerError;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read, read};

/// After this time, a broker group without a quorum stops delaying the others.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the compaction of a partition stopped.
#[derive(Debug, thiserror::Error)]
enum Stopped {
    /// The state or a batch is unreadable.
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// The topic was deleted or reconfigured, or the term ended.
    #[error("the rewrite was not applied: {0}")]
    NotApplied(Response),
}

/// The resources of a pass.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) key_map_bytes: usize,
    /// All passes of the node share this rate.
    pub(super) bytes_per_second: u64,
}

/// Runs a pass, if one is due.
pub(super) async fn run(replicas: &ReplicaManager, replica: &Replica, partition: TopicPartition, limits: Limits) {
    match compact(replicas, replica, partition, limits).await {
        Ok(()) | Err(Stopped::NotApplied(Response::Unchanged | Response::NoSuchTopic)) => {}
        Err(error @ (Stopped::State(_) | Stopped::NotApplied(_) | Stopped::Broker(BrokerError::Storage(_)))) => {
            tracing::warn!(broker_group = %replica.id(), %partition, %error, "failed to compact a partition");
        }
        Err(error) => tracing::debug!(broker_group = %replica.id(), %partition, %error, "interrupted compaction"),
    }
}

/// A rewrite takes space before the log cleaner frees any. Tombstones and the compaction lag expire by time.
fn may_rewrite(replicas: &ReplicaManager, replica: &Replica) -> bool {
    let has_space = replicas.cluster.disk_space().state == DiskState::Writable && !replica.quorum_lacks_disk();
    has_space && replicas.expiry_time().is_some()
}

async fn compact(
    replicas: &ReplicaManager,
    replica: &Replica,
    partition: TopicPartition,
    limits: Limits,
) -> Result<(), Stopped> {
    let term = replica.served_term(Instant::now()).await?;
    // Without a quorum, each partition would hold a worker until its proposal times out.
    if !term.has_lease() || !may_rewrite(replicas, replica) {
        return Ok(());
    }
    let Some((high_watermark, _)) = replica.ends(partition)? else { return Ok(()) };
    let stable_end = match replica.group().injected_bugs().unstable_compaction() {
        false => replica.last_stable_offset(partition, high_watermark)?,
        true => high_watermark,
    };
    let Some(now) = replica.clock().confirmed() else { return Ok(()) };
    let scheduler = replica.group().scheduler();
    let start = disk_read::cold(|| -> Result<_, StateError> {
        let plan = Plan::of(&*replica.unchecked_tables(), partition, stable_end, now)?;
        Ok(plan.map(|plan| Compaction::new(plan, term.number, limits.key_map_bytes, RandomState::new())))
    });
    let Some(mut compaction) = scheduler.step(Work::Compaction, start).await? else { return Ok(()) };
    let _activity = Activity::begin("compaction");
    let read = |batch: &reader::Batch| -> Result<RecordBatch, Stopped> {
        Ok(read::read(replica, read::BatchRef::of_row(partition, batch))?)
    };
    let counts = &replica.counters.compaction;
    while may_rewrite(replicas, replica) && replica.served_term(Instant::now()).await?.number == term.number {
        let Some(now) = replica.clock().confirmed() else { break };
        let step = disk_read::cold(|| compaction.step(&*replica.unchecked_tables(), now, read));
        let step = scheduler.step(Work::Compaction, step).await?;
        let completes_pass = step.rewrite.as_ref().is_some_and(|rewrite| rewrite.progress.is_some());
        counts.read_bytes.inc_by(step.read_bytes);
        counts.skipped_batches.inc_by(step.skipped_batches);
        if let Some(rewrite) = step.rewrite {
            propose(&term, rewrite).await?;
            counts.removed_bytes.inc_by(step.removed_bytes);
            counts.passes.inc_by(u64::from(completes_pass));
        }
        scheduler.pace(Work::Compaction, step.read_bytes, || limits.bytes_per_second).await;
        // If the key map was full, the partition queues again behind the others.
        if completes_pass {
            break;
        }
    }
    Ok(())
}

async fn propose(term: &LeaderTerm, rewrite: Rewrite) -> Result<(), Stopped> {
    match tokio::time::timeout(PROPOSAL_TIMEOUT, term.propose(&Command::Rewrite(rewrite))).await {
        Ok(Ok(Response::Ok)) => Ok(()),
        Ok(Ok(response)) => Err(Stopped::NotApplied(response)),
        Ok(Err(_)) => Err(term.replica.not_leader().into()),
        Err(_) => Err(BrokerError::RequestTimedOut("a rewrite was not committed".to_owned()).into()),
    }
}
