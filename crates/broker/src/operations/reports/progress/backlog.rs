//! What a consumer group has left to read in a partition that this node leads.

use duolog_leader::pop::{Position, QueueKind};
use duolog_record::group::GroupId;
use duolog_state::reader;
use duolog_types::{ConsumptionStart, Offset, TopicPartition};
use serde::{Deserialize, Serialize};

use super::basis::Basis;
use super::lag_time::waited_ms;
use crate::delivery::pop::handover::stored_position;
use crate::delivery::share::progress as share;
use crate::error::{BrokerError, ItemResult};
use crate::replica::term::LeaderTerm;

/// The progress of a group in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionProgress {
    /// The high watermark.
    pub end_offset: Offset,
    /// `None` where a share group has not fetched.
    pub backlog: Option<Backlog>,
}

/// What a group has left to read in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// The first retained offset that it has not settled.
    pub first_offset: Offset,
    /// The offset after the last one that it has settled.
    pub settled_end: Offset,
    /// The retained offsets that it has not settled.
    pub lag: u64,
    /// How long the first of them has waited; `None` if that was not looked up.
    pub lag_ms: Option<u64>,
    /// The offsets that the members of a share group hold.
    pub in_flight: u64,
    /// The offsets below the log start that it has not settled.
    pub deleted: u64,
    /// The status of the offset of [`Detail::Message`].
    pub status: Option<MessageStatus>,
}

/// What a group has done with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageStatus {
    /// It has not committed past it, or was never given it.
    Unread,
    /// It was delivered, or waits for an earlier one of its message group, and is not acknowledged.
    Pending,
    /// It was acknowledged, filtered out, skipped or given up.
    Settled,
    /// The group has committed a later offset.
    Passed,
}

/// What a lookup adds to a [`Backlog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detail {
    /// Nothing.
    None,
    /// The lag in time, which costs a seek.
    Time,
    /// The status of the message at an offset.
    Message(Offset),
}

/// A group's position, and where it comes from.
pub(super) struct Located {
    pub(super) position: Position,
    /// The offsets that members hold, if the position is that of a queue.
    in_flight: Option<u64>,
}

/// Blocks on the tables.
pub(super) fn read(
    term: &LeaderTerm,
    group: &GroupId,
    at: TopicPartition,
    basis: Basis,
    detail: Detail,
) -> ItemResult<PartitionProgress> {
    // The position comes first, so that it is not beyond the end.
    let located = locate(term, group, at, basis)?;
    let (end_offset, log_start) = (end(term, at)?, term.replica.log_start(at)?);
    let backlog = located.map(|Located { position, in_flight }| {
        let first_offset = position.first_from(log_start);
        let lag = position.unsettled(log_start..end_offset);
        let status = |offset| match (position.is_settled(offset), in_flight) {
            (true, Some(_)) => MessageStatus::Settled,
            (true, None) if basis.committed.is_some() => MessageStatus::Passed,
            (false, _) if offset < position.next() => MessageStatus::Pending,
            _ => MessageStatus::Unread,
        };
        Backlog {
            first_offset,
            settled_end: position.settled_end(),
            lag,
            lag_ms: match detail {
                _ if lag == 0 => Some(0),
                Detail::Time => waited_ms(&term.replica, at, first_offset),
                Detail::None | Detail::Message(_) => None,
            },
            in_flight: in_flight.unwrap_or(0),
            deleted: position.unsettled(Offset(0)..log_start),
            status: if let Detail::Message(offset) = detail { Some(status(offset)) } else { None },
        }
    });
    Ok(PartitionProgress { end_offset, backlog })
}

/// `None` where a share group has not fetched.
pub(super) fn locate(
    term: &LeaderTerm,
    group: &GroupId,
    at: TopicPartition,
    basis: Basis,
) -> ItemResult<Option<Located>> {
    let replica = &term.replica;
    let tables = replica.tables();
    if basis.queue == Some(QueueKind::Share) {
        let found = share::position(replica, term.number, group, at)?;
        return Ok(found.map(|(position, in_flight)| Located { position, in_flight: Some(in_flight) }));
    }
    let bugs = replica.group().injected_bugs();
    if basis.queue.is_some()
        && !bugs.committed_lag()
        && let Some(position) = stored_position(&*tables, group, at)?
    {
        return Ok(Some(Located { position, in_flight: Some(0) }));
    }
    // Kafka's clients commit −1 for "no offset".
    let next = match (basis.committed.filter(|offset| offset.0 >= 0), basis.start) {
        (Some(offset), _) => offset,
        (None, _) if bugs.partial_lag() => end(term, at)?,
        (None, ConsumptionStart::First) => replica.log_start(at)?,
        (None, ConsumptionStart::Last) => end(term, at)?,
        (None, ConsumptionStart::At(time)) => {
            let retained = replica.log_start(at)?..reader::log_end(&*tables, at)?.unwrap_or_default();
            reader::partition_point(&*tables, at, retained, |row| row.arrival < time)?
        }
    };
    Ok(Some(Located { position: Position::at(next), in_flight: None }))
}

fn end(term: &LeaderTerm, at: TopicPartition) -> ItemResult<Offset> {
    let (high_watermark, _) = term.replica.ends(at)?.ok_or(BrokerError::LeaderNotAvailable)?;
    Ok(high_watermark)
}
