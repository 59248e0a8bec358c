//! Reads the runs of one object from the local log. Each batch is verified, so the bucket never gets a corrupt one.

use std::ops::Range;

use duolog_record::entry::Address;
use duolog_scheduler::Work;
use duolog_state::reader::{self, Batch};
use duolog_state::rows::{PartitionRow, TopicRow};
use duolog_state::tiered_run::{ObjectBuilder, TieredBatch};
use duolog_state::{StateError, TableReader};
use duolog_types::{Offset, TopicPartition};

use crate::error::ItemResult;
use crate::replica::read::{BatchRef, read_all};
use crate::replica::{Replica, disk_read};
use crate::tiering::upload::plan::{Backlog, OBJECT_BYTES, RUN_BYTES};

/// Bounds the index of a run, and the bytes between small batches that are read with them.
const RUN_BATCHES_MAX: usize = 8_192;
/// Bounds the command that commits an object.
const OBJECT_RUNS_MAX: usize = 4_096;

/// Takes the runs of the next object from a backlog. It drops a partition that it cannot read, and sets `unreadable` then.
pub(super) async fn read(replica: &Replica, backlog: &mut Backlog, unreadable: &mut Option<String>) -> ObjectBuilder {
    let fill = || {
        let mut object = ObjectBuilder::new(replica.group().feature_level());
        let mut previous = None;
        while object.size_bytes() < OBJECT_BYTES
            && object.run_count() < OBJECT_RUNS_MAX
            && let Some(pending) = backlog.take_next()
        {
            let partition = pending.partition;
            let from = previous.filter(|(of, _)| *of == partition).map_or(Offset(0), |(_, end)| end);
            match read_run(replica, partition, from..pending.end, PartitionRow::upload_start) {
                Ok(run) => {
                    let Some(last) = run.last() else { continue };
                    previous = Some((partition, last.batch.end_offset()));
                    backlog.put_back(pending, run.iter().map(|each| each.bytes.len() as u64).sum());
                    object.push(partition, run);
                }
                Err(error) => *unreadable = Some(format!("cannot read the local records of {partition}: {error}")),
            }
        }
        object
    };
    replica.group().scheduler().step(Work::Upload, disk_read::cold(fill)).await
}

/// Reads runs that were uploaded before. It omits those that it cannot read, and sets `unreadable` then.
pub(super) async fn read_again(
    replica: &Replica,
    runs: Vec<(TopicPartition, Range<Offset>)>,
    unreadable: &mut Option<String>,
) -> ObjectBuilder {
    let fill = || {
        let mut object = ObjectBuilder::new(replica.group().feature_level());
        for (partition, offsets) in runs {
            match read_run(replica, partition, offsets.clone(), |row| row.local_start) {
                Ok(run) => match run.last().map(|last| last.batch.end_offset()).filter(|end| *end < offsets.end) {
                    Some(end) => *unreadable = Some(format!("cannot read the local record {end} of {partition}")),
                    None => object.push(partition, run),
                },
                Err(error) => *unreadable = Some(format!("cannot read the local records of {partition}: {error}")),
            }
        }
        object
    };
    replica.group().scheduler().step(Work::Upload, disk_read::cold(fill)).await
}

/// The first run of the batches in `offsets`, from the partition's current `start` on. Empty if there is nothing to upload.
fn read_run(
    replica: &Replica,
    partition: TopicPartition,
    offsets: Range<Offset>,
    start: fn(&PartitionRow) -> Offset,
) -> ItemResult<Vec<TieredBatch>> {
    let tables = replica.unchecked_tables();
    let rows = run_rows(&*tables, partition, offsets, start)?;
    let located: Vec<_> = rows.iter().map(|batch| BatchRef::of_row(partition, batch)).collect();
    let mut run = Vec::with_capacity(rows.len());
    for (batch, bytes) in rows.into_iter().zip(read_all(replica, &located)) {
        match bytes {
            Ok(bytes) => run.push(TieredBatch { batch, checks: checks(&*tables, partition, &batch)?, bytes }),
            // The next run starts at the unreadable batch.
            Err(_) if !run.is_empty() => break,
            // It was deleted during the read.
            Err(_) if reader::find_batch(&*tables, partition, batch.base_offset) == Ok(None) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(run)
}

fn run_rows(
    tables: &dyn TableReader,
    partition: TopicPartition,
    offsets: Range<Offset>,
    start: fn(&PartitionRow) -> Offset,
) -> Result<Vec<Batch>, StateError> {
    let topic = reader::hosted_topic(tables, partition.topic)?;
    let uploads = matches!(topic, Some(TopicRow::Live { config, .. }) if config.tiering().is_some());
    let Some(row) = reader::partition_row(tables, partition)?.filter(|_| uploads) else { return Ok(Vec::new()) };
    let first = reader::find_batch(tables, partition, offsets.start.max(start(&row)))?;
    let Some(first) = first.filter(|first| first.base_offset < offsets.end) else { return Ok(Vec::new()) };
    let mut rows = vec![first];
    let mut next = first.end_offset();
    let mut bytes = u64::from(first.row.size_bytes);
    while bytes < RUN_BYTES {
        let expected_rows = ((RUN_BYTES - bytes) * rows.len() as u64).div_ceil(bytes) as usize;
        let page =
            reader::batches_in(tables, partition, next..offsets.end, expected_rows.min(RUN_BATCHES_MAX - rows.len()))?;
        if page.is_empty() {
            break;
        }
        for batch in page {
            // A gap means that rows were deleted between two pages.
            if batch.base_offset != next || bytes >= RUN_BYTES {
                return Ok(rows);
            }
            (next, bytes) = (batch.end_offset(), bytes + u64::from(batch.row.size_bytes));
            rows.push(batch);
        }
    }
    Ok(rows)
}

/// The transaction checks of a half message. Its row goes with the local batch, so the run keeps them.
fn checks(tables: &dyn TableReader, partition: TopicPartition, Batch { row, .. }: &Batch) -> Result<u32, StateError> {
    if !row.is_reference() {
        return Ok(0);
    }
    let deferred = reader::deferred(tables, partition, Address { index: row.index, slot: row.slot })?;
    Ok(deferred.map_or(0, |deferred| deferred.state.checks()))
}
