//! Messages and records: what a RocketMQ producer sends, any consumer gets, and the other way round. `docs/reference/rocketmq.md` has the
//! table.
//!
//! - The key is the message group, else the first of the message's keys, else null. The value is the body.
//! - Everything else that the protocol says of a message is in headers of our own names ([`duolog_broker::properties`]); user properties are headers of
//!   their own name.
//! - A record that a Kafka client wrote has none of these headers: `to_message` makes a message of it all the same.

mod to_message;
mod to_record;

pub(crate) use to_message::{Place, to_message};
pub(crate) use to_record::{Stamp, to_batch};

#[cfg(test)]
mod tests;
