//! Local retention: the leader advances the local starts of tiered partitions.
//!
//! Invariant: a local start passes a batch only just after its object was found in the bucket. The batches of a missing or corrupt
//! object stay, and [`super::repair`] uploads them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use duolog_bucket::{BucketError, Objects};
use duolog_state::rows::TieredRunRow;
use duolog_state::{StateError, reader};
use duolog_types::bucket::{ObjectId, ObjectRef};
use duolog_types::{Offset, TopicPartition};
use futures_util::future::join_all;

use crate::bucket::OTHER_WRITER;
use crate::log_start::{self, Start};
use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::term::retention_timer::RetentionTimer;
use crate::replica::{Replica, disk_read};
use crate::tiering::upload::{plan, repair};

/// The partitions of one step, and the runs of each. They bound the time between a check and its deletion.
const STEP_PARTITIONS_MAX: usize = 64;
const STEP_RUNS_MAX: usize = 16;
const CONCURRENT_CHECKS: usize = 4;
/// The objects whose verification is remembered. They hold up to 512 GiB.
const VERIFIED_MAX: usize = 16_384;

/// It is a task of its own, so that a slow bucket does not delay retention.
pub(crate) async fn run(replicas: Arc<ReplicaManager>, term: Arc<LeaderTerm>, interval: Duration) {
    let state = &term.local_retention;
    let mut tick = RetentionTimer::new(&term.replica, "local-retention", interval);
    let mut task = Task { replicas: &replicas, term: &term, verified: BTreeSet::new() };
    loop {
        tokio::select! {
            biased;
            _ = tick.tick() => {}
            () = state.loss_reported.notified() => {}
        }
        let result = task.pass().await;
        if let (Err(error), None) = (&result, state.failure()) {
            tracing::warn!(broker_group = %term.replica.id(), %error, "local retention failed; the records stay local");
        }
        *state.failure.lock() = result.err();
    }
}

struct Task<'a> {
    replicas: &'a ReplicaManager,
    term: &'a LeaderTerm,
    /// The objects that a pass has read completely. Their batches may leave the disk over many passes.
    verified: BTreeSet<ObjectId>,
}

impl Task<'_> {
    async fn pass(&mut self) -> Result<(), String> {
        let deleted = self.delete_overdue().await;
        let lost = std::mem::take(&mut *self.term.local_retention.lost.lock());
        deleted.and(repair::run(self.replicas, self.term, &lost).await)
    }

    /// An object that cannot be checked fails the pass, but delays only its own partitions.
    async fn delete_overdue(&mut self) -> Result<(), String> {
        let replica = &self.term.replica;
        let mut due = disk_read::cold(|| overdue(replica)).await.map_err(|error| error.to_string())?;
        log_start::rotate_randomly(&mut due, STEP_PARTITIONS_MAX);
        let mut failure = None;
        while !due.is_empty() {
            if self.replicas.has_other_writer() {
                return Err(OTHER_WRITER.to_owned());
            }
            let step = due.split_off(due.len().saturating_sub(STEP_PARTITIONS_MAX));
            let read = || step.iter().map(|(partition, end)| next_runs(replica, *partition, *end)).collect();
            let runs: Result<Vec<_>, StateError> = disk_read::cold(read).await;
            let runs = runs.map_err(|error| error.to_string())?;
            let objects = runs.iter().flatten().map(|run| (run.object.id, run.object)).collect();
            let intact = self.find_intact(objects, &mut failure).await?;
            let mut starts = Vec::new();
            for ((partition, end), runs) in step.into_iter().zip(runs) {
                let count = runs.iter().take_while(|run| intact.contains(&run.object.id)).count();
                starts.extend(runs[..count].last().map(|last| (partition, last.end_offset.min(end))));
                due.extend((count == STEP_RUNS_MAX && runs[count - 1].end_offset < end).then_some((partition, end)));
            }
            if !log_start::advance_all(self.term, Start::Local, starts).await {
                break;
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Checks objects, and queues the lost ones for their repair. It fails at once if the whole bucket does.
    async fn find_intact(
        &mut self,
        named: BTreeMap<ObjectId, ObjectRef>,
        failure: &mut Option<String>,
    ) -> Result<BTreeSet<ObjectId>, String> {
        if self.term.replica.group().injected_bugs().unchecked_objects() {
            return Ok(named.into_keys().collect());
        }
        let objects = self.replicas.objects().map_err(|error| error.to_string())?;
        let mut intact = BTreeSet::new();
        for chunk in Vec::from_iter(named.into_values()).chunks(CONCURRENT_CHECKS) {
            let checks: Vec<_> = chunk.iter().map(|object| self.check(&objects, *object)).collect();
            for (object, checked) in chunk.iter().zip(join_all(checks).await) {
                match checked {
                    Ok(()) => _ = intact.insert(object.id),
                    Err(error) if error.is_lost() => {
                        self.term.local_retention.lost.lock().insert(object.id);
                    }
                    Err(error) => {
                        self.replicas.upload_target().await?;
                        *failure = Some(error.to_string());
                    }
                }
            }
        }
        self.verified.extend(&intact);
        while self.verified.len() > VERIFIED_MAX {
            self.verified.pop_first();
        }
        Ok(intact)
    }

    /// Reads an object completely the first time, and later only its last byte.
    async fn check(&self, objects: &Objects, object: ObjectRef) -> Result<(), BucketError> {
        if self.verified.contains(&object.id) {
            objects.read(object.id, object.size_bytes.saturating_sub(1)..object.size_bytes).await.map(drop)
        } else {
            objects.verify(object).await
        }
    }
}

/// The new local starts that local retention requires.
fn overdue(replica: &Replica) -> Result<Vec<(TopicPartition, Offset)>, StateError> {
    let tables = replica.unchecked_tables();
    let mut starts = Vec::new();
    let Some(now) = replica.clock().confirmed() else { return Ok(starts) };
    for topic in plan::tiered_topics(replica)? {
        for partition in topic.topic_partitions() {
            if let Some(row) = reader::partition_row(&*tables, partition)?
                && row.local_start < row.upload_start()
                && let Ok(Some((high_watermark, _))) = replica.ends(partition)
            {
                // The leader's tail still points to the applied batches that are not visible yet.
                let end = row.upload_start().min(high_watermark);
                let offset = reader::local_retention_end(&*tables, partition, topic.config, now)?.min(end);
                starts.extend((offset > row.local_start).then_some((partition, offset)));
            }
        }
    }
    Ok(starts)
}

/// The first runs with local batches below `end`.
fn next_runs(replica: &Replica, partition: TopicPartition, end: Offset) -> Result<Vec<TieredRunRow>, StateError> {
    let tables = replica.unchecked_tables();
    let mut runs = reader::runs_from(&*tables, partition, reader::local_start(&*tables, partition)?, STEP_RUNS_MAX)?;
    runs.retain(|run| run.base_offset < end);
    Ok(runs)
}
