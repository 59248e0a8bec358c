//! The compaction task. It compacts the partitions that this node leads, one at a time, so a node has one key map.
//!
//! [`duolog_leader::compaction`] makes the decisions. A failed compaction starts again at the next check.

use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

use duolog_cluster::DiskState;
use duolog_leader::compaction::{Compaction, Plan};
use duolog_rate_limiter::RateLimiter;
use duolog_record::RecordBatch;
use duolog_state::command::{Command, Rewrite};
use duolog_state::rows::TopicRow;
use duolog_state::{Response, StateError, reader};
use duolog_types::TopicPartition;
use tokio::time::{Instant, MissedTickBehavior};

use crate::error::BrokerError;
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read, read};

/// The size of the key map. It holds 1.25 million keys.
const KEY_MAP_BYTES: usize = 32 << 20;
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

/// Runs until the node stops.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, interval: Duration, bytes_per_second: u64) {
    let limiter = RateLimiter::default();
    let mut tick = tokio::time::interval(interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        // A pass can be long. It holds one replica at a time, so that it does not delay the deletion of another.
        for id in replicas.cluster.group_ids() {
            let Some(replica) = replicas.local(id).filter(|replica| replica.serves()) else { continue };
            // A rewrite takes space before the log cleaner frees any.
            let has_space =
                || replicas.cluster.disk_space().state == DiskState::Writable && !replica.quorum_lacks_disk();
            // Tombstones and the compaction lag expire by time.
            let may_rewrite = || has_space() && replicas.expiry_time().is_some();
            if let Err(error) = compact_group(&replica, &limiter, bytes_per_second, may_rewrite).await {
                tracing::debug!(broker_group = %replica.id(), %error, "interrupted compaction");
            }
        }
    }
}

/// Fails if no further partition of the broker group can be compacted now.
async fn compact_group(
    replica: &Replica,
    limiter: &RateLimiter,
    bytes_per_second: u64,
    may_rewrite: impl Fn() -> bool,
) -> Result<(), Stopped> {
    for (topic, row) in disk_read::cold(|| reader::hosted_topics(&*replica.tables())).await? {
        let TopicRow::Live { partitions, config, .. } = row else { continue };
        for partition in partitions.into_iter().filter(|_| config.compacts()) {
            let partition = TopicPartition { topic, partition };
            match compact(replica, partition, limiter, bytes_per_second, &may_rewrite).await {
                Ok(()) | Err(Stopped::NotApplied(Response::Unchanged | Response::NoSuchTopic)) => {}
                Err(
                    error @ (Stopped::State(_) | Stopped::NotApplied(_) | Stopped::Broker(BrokerError::Storage(_))),
                ) => {
                    tracing::warn!(broker_group = %replica.id(), %partition, %error, "failed to compact a partition");
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

async fn compact(
    replica: &Replica,
    partition: TopicPartition,
    limiter: &RateLimiter,
    bytes_per_second: u64,
    may_rewrite: impl Fn() -> bool,
) -> Result<(), Stopped> {
    let term = replica.served_term(Instant::now()).await?;
    let Some((high_watermark, _)) = replica.ends(partition)? else { return Ok(()) };
    let stable_end = match replica.group().injected_bugs().unstable_compaction() {
        false => replica.last_stable_offset(partition, high_watermark)?,
        true => high_watermark,
    };
    let Some(now) = replica.clock().confirmed() else { return Ok(()) };
    let plan = disk_read::cold(|| Plan::of(&*replica.tables(), partition, stable_end, now)).await?;
    let Some(plan) = plan.filter(|_| may_rewrite()) else { return Ok(()) };
    let mut compaction = Compaction::new(plan, term.number, KEY_MAP_BYTES, RandomState::new());
    let read = |batch: &reader::Batch| -> Result<RecordBatch, Stopped> {
        Ok(read::read(replica, read::BatchRef::of_row(partition, batch))?)
    };
    let counts = &replica.counters.compaction;
    while may_rewrite() && replica.served_term(Instant::now()).await?.number == term.number {
        let Some(now) = replica.clock().confirmed() else { break };
        let step = disk_read::cold(|| compaction.step(&*replica.tables(), now, read)).await?;
        counts.read_bytes.inc_by(step.read_bytes);
        counts.skipped_batches.inc_by(step.skipped_batches);
        if let Some(rewrite) = step.rewrite {
            let completes_pass = rewrite.progress.is_some();
            propose(&term, rewrite).await?;
            counts.removed_bytes.inc_by(step.removed_bytes);
            counts.passes.inc_by(u64::from(completes_pass));
        }
        limiter.admit(step.read_bytes, bytes_per_second).await;
        if step.is_last {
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
