//! Advancing log start offsets and local starts in bounded steps.
//!
//! A replica visits delivered deferred messages and compacted batches one by one as the local start passes them, which
//! blocks apply.

use duolog_replication::{CommandResponse, ProposeError};
use duolog_state::command::{Command, PartitionCommand, TierCommand};
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{Offset, TopicPartition};

use crate::replica::Replica;

/// Maximum deferred messages, and compacted batches, per step.
pub(crate) const LATE_MAX: usize = 5_000;

/// The start that is advanced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Start {
    /// The records below it are deleted.
    Log,
    /// The records below it are only in the bucket.
    Local,
}

/// Advances a start past at most `late_max` deferred messages and compacted batches per step. Returns the
/// last response.
pub(crate) async fn advance(
    replica: &Replica,
    partition: TopicPartition,
    start: Start,
    offset: Offset,
    late_max: usize,
) -> Result<Response, ProposeError> {
    loop {
        let step = step_end(&*replica.tables(), partition, late_max);
        let step = step.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        let to = step.map_or(offset, |step| step.min(offset));
        let command = match start {
            Start::Log => Command::Partitions(PartitionCommand::AdvanceLogStart { partition, offset: to }),
            Start::Local => Command::Tier(TierCommand::AdvanceLocalStart { partition, offset: to }),
        };
        let (_, CommandResponse(response)) = replica.group().propose(&command).await?;
        if to == offset || !matches!(response, Response::LogStart { .. } | Response::Ok) {
            return Ok(response);
        }
    }
}

/// The offset at which the next step must end, if there is one.
fn step_end(
    tables: &dyn TableReader,
    partition: TopicPartition,
    late_max: usize,
) -> Result<Option<Offset>, StateError> {
    let reference = reader::reference_behind(tables, partition, late_max)?;
    let Some(row) = reader::partition_row(tables, partition)?.filter(|row| row.log_start < row.gaps_end) else {
        return Ok(reference);
    };
    let batches = reader::scan_batches(tables, partition, row.log_start, late_max + 1)?;
    Ok(reference.into_iter().chain(batches.get(late_max).map(|batch| batch.base_offset)).min())
}
