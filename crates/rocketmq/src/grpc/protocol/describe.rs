//! Message details for display, independent of any request.

use std::collections::BTreeMap;

use duolog_broker::api::messages::DeferredHandle;
use duolog_record::Record;
use duolog_types::TopicPartition;

use crate::common::receipt_handle;
use crate::grpc::protocol::convert::{RecordLocation, to_message};
use crate::grpc::protocol::time::from_timestamp;
use crate::proto::Resource;

/// A message's RocketMQ attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageParts {
    /// Its id.
    pub message_id: String,
    /// Its tag.
    pub tag: Option<String>,
    /// Its keys.
    pub keys: Vec<String>,
    /// Its message group.
    pub message_group: Option<String>,
    /// Creation time at the producer, in milliseconds since the epoch.
    pub born_ms: Option<i64>,
    /// The producer's self-reported host.
    pub born_host: String,
    /// User properties.
    pub properties: BTreeMap<String, String>,
}

/// Extracts the attributes of a record written through either protocol.
#[must_use]
pub fn parts_of(record: &Record, partition: TopicPartition, is_fifo: bool) -> MessageParts {
    let topic = Resource::default();
    let message = to_message(record, RecordLocation { topic: &topic, partition, is_fifo, host: "" });
    let system = message.system_properties.unwrap_or_default();
    MessageParts {
        message_id: system.message_id,
        tag: system.tag,
        keys: system.keys,
        message_group: system.message_group,
        born_ms: system.born_timestamp.as_ref().map(|time| from_timestamp(time).0),
        born_host: system.born_host,
        properties: message.user_properties.into_iter().collect(),
    }
}

/// Returns the transaction id that the producer received.
#[must_use]
pub fn transaction_id(handle: &DeferredHandle, message_id: &str) -> String {
    receipt_handle::write_deferred(handle, message_id)
}

/// Parses a transaction id into its half message's handle; `None` if it is malformed.
#[must_use]
pub fn read_transaction_id(text: &str) -> Option<DeferredHandle> {
    receipt_handle::read_deferred(text).ok().map(|(handle, _)| handle)
}
