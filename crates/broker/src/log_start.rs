//! Advancing log start offsets and local starts in bounded steps.
//!
//! A replica visits delivered deferred messages and compacted batches one by one as the local start passes them, which
//! blocks apply.

use std::time::Duration;

use duolog_raft::group::proposals::ProposeError;
use duolog_state::command::{Command, PartitionCommand, TierCommand};
use duolog_state::{Response, StateError, TableReader, reader};
use duolog_types::{Offset, TopicPartition};
use futures_util::future::try_join_all;

use crate::replica::disk_read;
use crate::replica::term::LeaderTerm;

/// Maximum deferred messages, and compacted batches, per step.
pub(crate) const LATE_MAX: usize = 5_000;
/// After this time, the remaining work is left to the next check.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum partitions of [`advance_all`].
pub(crate) const ADVANCED_AT_ONCE: usize = 256;

/// The start that is advanced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Start {
    /// The records below it are deleted.
    Log,
    /// The records below it are only in the bucket.
    Local,
}

/// Makes a check of several steps begin at a random item. If checks are often interrupted, a fixed order would starve
/// the last items. A position in memory would survive neither a restart nor a leader change.
pub(crate) fn rotate_randomly<T>(items: &mut [T], per_step: usize) {
    if items.len() > per_step {
        let first = rand::random_range(0..items.len());
        items.rotate_left(first);
    }
}

/// Advances a start past at most `late_max` deferred messages and compacted batches per step. Returns the
/// last response.
pub(crate) async fn advance(
    term: &LeaderTerm,
    partition: TopicPartition,
    start: Start,
    offset: Offset,
    late_max: usize,
) -> Result<Response, ProposeError> {
    loop {
        let step = step_end(&*term.replica.unchecked_tables(), partition, late_max);
        let step = step.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        let to = step.map_or(offset, |step| step.min(offset));
        let command = match start {
            Start::Log => Command::Partitions(PartitionCommand::AdvanceLogStart { partition, offset: to }),
            Start::Local => Command::Tier(TierCommand::AdvanceLocalStart { partition, offset: to }),
        };
        let response = term.propose(&command).await?;
        if to == offset || !matches!(response, Response::LogStart { .. } | Response::Ok) {
            return Ok(response);
        }
    }
}

/// As [`advance`] for the log starts of several partitions, with one entry per step.
async fn advance_together(term: &LeaderTerm, mut starts: Vec<(TopicPartition, Offset)>) -> Result<(), ProposeError> {
    while !starts.is_empty() {
        let mut commands = Vec::new();
        let mut unfinished = Vec::new();
        let plan = || -> Result<(), StateError> {
            for &(partition, offset) in &starts {
                let step = step_end(&*term.replica.unchecked_tables(), partition, LATE_MAX / starts.len())?;
                let to = step.map_or(offset, |step| step.min(offset));
                commands.push(PartitionCommand::AdvanceLogStart { partition, offset: to });
                unfinished.extend((to < offset).then_some((partition, offset)));
            }
            Ok(())
        };
        disk_read::cold(plan).await.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        let Response::Each(_) = term.propose(&Command::PartitionsBatch(commands)).await? else { break };
        // A deleted partition has no further step.
        starts = unfinished;
    }
    Ok(())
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

/// Bounded by a timeout, because a proposal waits for ever without a quorum. Returns whether it has finished.
pub(crate) async fn advance_all(term: &LeaderTerm, start: Start, starts: Vec<(TopicPartition, Offset)>) -> bool {
    assert!(starts.len() <= ADVANCED_AT_ONCE, "{} partitions", starts.len());
    let advanced = async move {
        if matches!(start, Start::Log) {
            return advance_together(term, starts).await;
        }
        // Advances that are applied together cost little more than one.
        let mut advances = Vec::new();
        for &(partition, offset) in &starts {
            advances.push(advance(term, partition, start, offset, LATE_MAX / starts.len()));
        }
        try_join_all(advances).await.map(drop)
    };
    match tokio::time::timeout(ADVANCE_TIMEOUT, advanced).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => {
            tracing::debug!(broker_group = %term.replica.id(), %error, "failed to advance a log start offset");
        }
        Err(_) => {
            tracing::warn!(broker_group = %term.replica.id(), "timed out advancing log start offsets: no quorum, or much to delete");
        }
    }
    false
}
