//! Advancing log start offsets in bounded steps.
//!
//! Delivered deferred messages have their own rows. A replica deletes them one by one as the log start passes them,
//! which blocks apply.

use duolog_replication::{CommandResponse, ProposeError};
use duolog_state::command::{Command, PartitionCommand};
use duolog_state::{Response, reader};
use duolog_types::{FlushPolicy, Offset, TopicPartition};

use crate::replica::Replica;

/// Maximum deferred messages per step.
pub(crate) const LATE_MAX: usize = 5_000;

/// Advances a log start offset past at most `late_max` deferred messages per step. Returns the last response.
pub(crate) async fn advance(
    replica: &Replica,
    partition: TopicPartition,
    offset: Offset,
    late_max: usize,
) -> Result<Response, ProposeError> {
    loop {
        let step = reader::reference_behind(&*replica.tables(), partition, late_max);
        let step = step.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        let to = step.map_or(offset, |step| step.min(offset));
        let command = Command::Partitions(PartitionCommand::AdvanceLogStart { partition, offset: to });
        let (_, CommandResponse(response)) =
            replica.group().propose_command(command.encode(), FlushPolicy::Now).await?;
        if to == offset || !matches!(response, Response::LogStart { .. }) {
            return Ok(response);
        }
    }
}
