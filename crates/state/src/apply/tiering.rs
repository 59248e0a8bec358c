//! Applies the commands of tiered storage.
//!
//! Invariants: a partition's runs cover the offsets from its log start to its remote end, without a gap or an overlap. The
//! local start exceeds the log start only within them. Only a tiered topic has runs.

use duolog_types::bucket::ObjectId;
use duolog_types::{Offset, TopicPartition};

use super::context::Context;
use super::partitions;
use crate::command::{Response, TierCommand};
use crate::event::StateEvent;
use crate::rows::{Counter, PartitionRow, TieredRunRow};
use crate::tables::TableId;
use crate::{StateError, keys, reader};

pub(super) fn apply(context: &mut Context<'_>, command: TierCommand) -> Result<Response, StateError> {
    match command {
        TierCommand::RaiseEpoch { epoch } => {
            let epoch = reader::bucket_epoch(&context.tables)?.max(epoch);
            context.put(TableId::Meta, keys::BUCKET_EPOCH.to_vec(), &Counter(epoch));
            Ok(Response::Ok)
        }
        TierCommand::CommitUpload { runs } => commit_upload(context, &runs),
        TierCommand::AdvanceLocalStart { partition, offset } => advance_local_start(context, partition, offset),
        TierCommand::ReplaceRuns { lost, runs } => replace_runs(context, lost, &runs),
    }
}

fn commit_upload(context: &mut Context<'_>, runs: &[(TopicPartition, TieredRunRow)]) -> Result<Response, StateError> {
    let epoch = reader::bucket_epoch(&context.tables)?;
    let mut response = Response::Unchanged;
    for &(tp, run) in runs.iter().filter(|(_, run)| !run.object.id.is_fenced(epoch)) {
        let Some(state) = reader::partition_state(&context.tables, tp)? else { continue };
        let row = reader::partition_row(&context.tables, tp)?.expect("the partition was found above");
        // An upload may have begun before the log start moved into the run.
        let continues = (run.base_offset..run.end_offset).contains(&row.upload_start())
            && (!row.has_runs() || row.remote_end == Some(run.base_offset));
        if state.config.is_tiered() && continues && row.gaps_end <= run.base_offset && run.end_offset <= state.log_end {
            context.put(TableId::TieredRuns, keys::tiered_run(tp, run.end_offset.plus(-1)), &run);
            let row = PartitionRow { remote_end: Some(run.end_offset), ..row };
            context.put(TableId::Topics, keys::topic_partition(tp), &row);
            response = Response::Ok;
        }
    }
    Ok(response)
}

/// ```text
///                  local start
///  before   [── lost ───│────────────)
///  after    [── lost ──)[─── new ────)
/// ```
fn replace_runs(
    context: &mut Context<'_>,
    lost: ObjectId,
    runs: &[(TopicPartition, TieredRunRow)],
) -> Result<Response, StateError> {
    let epoch = reader::bucket_epoch(&context.tables)?;
    let mut response = Response::Unchanged;
    for &(tp, run) in runs.iter().filter(|(_, run)| !run.object.id.is_fenced(epoch)) {
        let old = reader::find_run(&context.tables, tp, run.base_offset)?;
        let Some(old) = old.filter(|old| old.object.id == lost && old.end_offset == run.end_offset) else { continue };
        if old.base_offset.max(reader::log_start(&context.tables, tp)?) < run.base_offset {
            let rest = TieredRunRow { end_offset: run.base_offset, ..old };
            context.put(TableId::TieredRuns, keys::tiered_run(tp, rest.end_offset.plus(-1)), &rest);
        }
        context.put(TableId::TieredRuns, keys::tiered_run(tp, run.end_offset.plus(-1)), &run);
        response = Response::Ok;
    }
    Ok(response)
}

fn advance_local_start(context: &mut Context<'_>, tp: TopicPartition, offset: Offset) -> Result<Response, StateError> {
    let Some(row) = reader::partition_row(&context.tables, tp)? else { return Ok(Response::NoSuchTopic) };
    let offset = offset.min(row.upload_start());
    let offset = reader::find_batch(&context.tables, tp, offset)?.map_or(offset, |batch| batch.base_offset);
    if offset <= row.local_start {
        return Ok(Response::Unchanged);
    }
    let row = partitions::delete_local_batches(context, tp, row, offset)?;
    context.put(TableId::Topics, keys::topic_partition(tp), &row);
    context.caches.evict_partition(tp);
    context.emit(StateEvent::LocalStartAdvanced { partition: tp });
    Ok(Response::Ok)
}
