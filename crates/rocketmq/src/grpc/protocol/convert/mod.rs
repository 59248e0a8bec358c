//! Conversion between RocketMQ messages and records, so that consumers of either protocol can read both.
//! `docs/reference/rocketmq.md` has the table.
//!
//! - The key is the message group, else the message's first key, else null. The value is the body.
//! - Other system properties are stored in reserved headers ([`duolog_broker::properties`]). User properties become
//!   headers of the same name.
//! - `to_message` also converts records from Kafka clients, which have no reserved headers.

pub(crate) mod to_message;
mod to_record;

pub(crate) use to_message::{RecordLocation, to_message};
pub(crate) use to_record::{Stamp, to_batch};

#[cfg(test)]
mod tests;
