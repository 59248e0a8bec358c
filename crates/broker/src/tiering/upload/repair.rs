//! The repair of missing and corrupt objects: the leader uploads their batches again, as far as they are local.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use duolog_state::command::TierCommand;
use duolog_state::{StateError, reader};
use duolog_types::bucket::ObjectId;
use duolog_types::{Offset, TopicPartition};

use crate::replica::manager::ReplicaManager;
use crate::replica::term::LeaderTerm;
use crate::replica::{Replica, disk_read};
use crate::tiering::upload::{commit, object, plan};

/// The local offsets of each run in an object.
type LocalRuns = Vec<(TopicPartition, Range<Offset>)>;

/// Replaces each object by a new one. An unreadable partition fails the repair, but does not delay the other partitions.
pub(super) async fn run(replicas: &ReplicaManager, term: &LeaderTerm, lost: &BTreeSet<ObjectId>) -> Result<(), String> {
    if lost.is_empty() {
        return Ok(());
    }
    let repairs = disk_read::cold(|| local_runs(&term.replica, lost)).await.map_err(|error| error.to_string())?;
    let mut unreadable = None;
    for (lost, runs) in repairs {
        let turn = replicas.upload_turn.lock().await;
        let (objects, epoch) = replicas.upload_target().await?;
        let key = objects.key(lost);
        let mut object = object::read_again(&term.replica, runs, &mut unreadable).await;
        if object.run_count() == 0 {
            continue;
        }
        let uploaded = objects.upload(epoch, object.take_chunks()).await.map_err(|error| error.to_string())?;
        drop(turn);
        commit(term, uploaded.id, TierCommand::ReplaceRuns { lost, runs: object.into_rows(uploaded) }).await?;
        term.replica.counters.repaired_objects.inc();
        tracing::warn!(broker_group = %term.replica.id(), object = key, "uploaded the local records of a missing or corrupt object again");
    }
    unreadable.map_or(Ok(()), Err)
}

fn local_runs(replica: &Replica, lost: &BTreeSet<ObjectId>) -> Result<BTreeMap<ObjectId, LocalRuns>, StateError> {
    let tables = replica.unchecked_tables();
    let mut found = BTreeMap::<_, LocalRuns>::new();
    for partition in plan::tiered_topics(replica)?.iter().flat_map(plan::TieredTopic::topic_partitions) {
        let start = reader::local_start(&*tables, partition)?;
        reader::first_run(&*tables, partition, start, |run| {
            if lost.contains(&run.object.id) {
                found.entry(run.object.id).or_default().push((partition, run.base_offset.max(start)..run.end_offset));
            }
            false
        })?;
    }
    Ok(found)
}
