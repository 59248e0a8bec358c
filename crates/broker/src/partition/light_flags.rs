//! Decides whether apply adds a batch to light queues, and validates their names. No other batch is searched for them.

use duolog_record::RecordBatch;
use duolog_record::entry::Slot;
use duolog_record::light::{LITE_TOPIC_HEADER, queues_of_batch};
use duolog_types::MessageType;

use crate::error::{BrokerError, ItemResult};
use crate::metadata::image::PartitionLocation;

/// The slot flags of a Kafka producer's batch. In a LITE topic, each record must name its lite topic.
pub(super) fn of_kafka_batch(location: &PartitionLocation, batch: &RecordBatch) -> ItemResult<u8> {
    let flags = of_topic(location);
    if flags == 0 {
        return Ok(0);
    }
    let queues = queues_of_batch(batch, location.partition, flags)
        .map_err(|error| BrokerError::InvalidRecord(error.to_string()))?;
    match queues.iter().position(|(_, of_record)| of_record.is_empty()) {
        None => Ok(flags),
        Some(position) => Err(BrokerError::InvalidRecord(format!(
            "record {position} names no lite topic, and topic {} has message.type=LITE: set the header {LITE_TOPIC_HEADER}",
            location.topic.row.name
        ))),
    }
}

/// The slot flags of a RocketMQ producer's message.
pub(crate) fn of_message(location: &PartitionLocation, batch: &RecordBatch, has_light_queues: bool) -> ItemResult<u8> {
    let flags = of_topic(location) | if has_light_queues { Slot::LIGHT_MESSAGE_QUEUES } else { 0 };
    if flags != 0 {
        queues_of_batch(batch, location.partition, flags)
            .map_err(|error| BrokerError::InvalidRecord(error.to_string()))?;
    }
    Ok(flags)
}

fn of_topic(location: &PartitionLocation) -> u8 {
    if location.topic.produce_config.message_type == MessageType::Lite { Slot::LITE_TOPICS } else { 0 }
}
