//! Conversion between the messages of classic clients and records.
//!
//! A message becomes the same record as that of a gRPC producer ([`crate::grpc::protocol::convert`]), so all three kinds of client
//! read it. System properties without a header of their own are stored like user properties.

mod producer_rules;
mod to_message;
mod to_record;

pub(super) use to_message::{Store, to_message};
pub(super) use to_record::{Arrival, Converted, reply_address, to_batch};

#[cfg(test)]
mod tests;
