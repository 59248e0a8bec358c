//! Pop consumption, and the assignment of queues by the broker. Only the Java 5 client uses them, in a push consumer
//! with `setClientRebalance(false)`.
//!
//! A failed message stays in its queue and becomes visible again, so there are no pop retry topics. The batch
//! acknowledgement is absent: only RocketMQ's proxy sends it, and it has no room for a receipt.

mod assignment;
mod checkpoint;
mod receive;
mod settle;

use duolog_broker::api::messages::Consumer;
use duolog_record::group::GroupId;

pub(super) use self::assignment::{query_assignment, set_request_mode};
pub(super) use self::receive::pop;
pub(super) use self::settle::{acknowledge, change_invisible_time};
use crate::common::pop::INVISIBLE_MS_MAX;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;

/// The requests have no client id, so message traces show the client's address.
fn consumer(request: &Request, group: GroupId) -> Consumer {
    Consumer { group, client_id: request.origin.client.to_string() }
}

/// The validated field `invisibleTime`.
fn invisible_ms(command: &Command, ms_min: u64) -> Result<u64> {
    let found: i64 = command.field("invisibleTime")?;
    u64::try_from(found).ok().filter(|ms| (ms_min..=INVISIBLE_MS_MAX).contains(ms)).ok_or_else(|| {
        RemotingError::invalid(format!("invisibleTime is {found} ms: expected {ms_min} to {INVISIBLE_MS_MAX}"))
    })
}
