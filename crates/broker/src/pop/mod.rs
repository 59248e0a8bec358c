//! Pop consumption: receive, acknowledge, change invisible time, dead letters.
//!
//! ```text
//!  receive ─▶ lock the queue ─▶ due again, then new records ─▶ delivery ─▶ PopUpdate ─▶ proposer ─▶ Raft ─▶ response
//!               (group, partition)   read from the log                    (in order)    coalesces    when applied
//! ```
//!
//! A consumer gets a message only after its delivery is committed. A leader failure therefore loses no delivery, and a
//! deposed leader delivers nothing.

mod ack;
mod acked;
mod dead_letters;
mod filter;
mod offset_sync;
mod proposer;
mod pull;
mod queues;
mod read;
mod receive;
pub(crate) mod sql;
mod start_position;
pub(crate) mod trace;
mod undelivered;

use std::sync::Arc;

use duolog_types::{TimestampMs, TopicPartition};

use crate::api::{ItemResult, TopicRef};
use crate::error::BrokerError;
use crate::metadata::image::PartitionLocation;
use crate::node::broker::Broker;
use crate::partition::produce::now;
use crate::replica::Replica;

pub(crate) use ack::{acknowledge, attempts, change_invisible, give_back, release, renew, suspend};
pub(crate) use dead_letters::dead_letter;
pub(crate) use offset_sync::publish;
pub(crate) use proposer::run as propose;
pub(crate) use pull::pull;
pub(crate) use queues::{PopQueues, Submitted};
pub(crate) use receive::receive;
pub(crate) use start_position::missed_from;

/// Looks up a receipt's partition.
fn place_of(broker: &Broker, partition: TopicPartition) -> ItemResult<(PartitionLocation, Arc<Replica>)> {
    let number = i32::try_from(partition.partition).unwrap_or(i32::MAX);
    let located = broker.locate(&TopicRef::Id(partition.topic), number)?;
    let runtime = broker.runtime(located.group)?;
    Ok((located, runtime))
}

fn after(ms: u64) -> TimestampMs {
    TimestampMs(now().0.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX)))
}

fn bad_receipt() -> BrokerError {
    BrokerError::InvalidReceipt(
        "the receipt is no longer valid: the message was redelivered or has a newer receipt".to_owned(),
    )
}
