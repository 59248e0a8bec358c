//! Applies a topic's configs to the validation of a produced batch.

use duolog_node::clock::TimeEstimate;
use duolog_record::{BatchError, BatchErrorKind, ValidationRules};
use duolog_types::TimestampType;

use crate::error::BrokerError;
use crate::message::properties::holds_copies;
use crate::metadata::produce_config::ProduceConfig;

/// The rules for a Kafka producer's batch that arrives at `now`.
pub(crate) fn kafka_rules(topic: &str, config: &ProduceConfig, now: TimeEstimate) -> ValidationRules {
    let (before_ms, after_ms) = config.timestamp_window_ms;
    let before_ms = before_ms.saturating_add(now.uncertainty_ms);
    let after_ms = after_ms.saturating_add(now.uncertainty_ms);
    let has_create_time = config.timestamp_type == TimestampType::CreateTime;
    ValidationRules {
        batch_bytes_max: config.max_message_bytes,
        record_bytes_max: config.kafka_record_bytes_max,
        create_times: has_create_time
            .then(|| now.time.0.saturating_sub(before_ms)..=now.time.0.saturating_add(after_ms)),
        compression: config.compression.map(|(codec, _)| codec),
        compression_level: config.compression.and_then(|(_, level)| level),
        requires_keys: config.compacts,
        allows_steps: config.has_check_back,
        // A resend follows these headers with the permissions of an operator.
        allows_origins: !holds_copies(topic) && !config.accepts_dead_letters,
    }
}

/// The rules for a RocketMQ message. The front end enforces RocketMQ's size limit, so Kafka's default does not apply.
pub(crate) fn rocketmq_rules(topic: &str, config: &ProduceConfig, now: TimeEstimate) -> ValidationRules {
    // The front ends escape properties with these names, and nothing on their path would hide such a record.
    let rules = ValidationRules {
        allows_steps: false,
        record_bytes_max: config.max_decompressed_message_bytes,
        ..kafka_rules(topic, config, now)
    };
    // By value, so that a topic does not change when a tool writes back the configs that it was shown.
    match config.has_default_size_limit {
        true => ValidationRules { batch_bytes_max: ValidationRules::default().batch_bytes_max, ..rules },
        false => rules,
    }
}

pub(crate) fn batch_error(error: BatchError) -> BrokerError {
    match error {
        BatchError::TooLarge { found, limit } => BrokerError::MessageTooLarge { found, limit },
        BatchError::Timestamps { records, allowed } => {
            let range = format!("{} to {}", allowed.start(), allowed.end());
            let message = format!(
                "the topic allows timestamps from {range}: check the producer's clock, or raise message.timestamp.before.max.ms or \
                 message.timestamp.after.max.ms"
            );
            let describe = |(index, timestamp)| (index, format!("timestamp {timestamp} is outside of {range}"));
            BrokerError::InvalidTimestamp { message, records: records.into_iter().map(describe).collect() }
        }
        BatchError::MissingKeys { records } => BrokerError::MissingKeys { records },
        BatchError::LogAppendTime => BrokerError::InvalidTimestamp { message: error.to_string(), records: Vec::new() },
        error if error.kind() == BatchErrorKind::Corrupt => BrokerError::CorruptMessage(error.to_string()),
        error => BrokerError::InvalidRecord(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use duolog_types::{TimestampMs, TopicConfig};

    use super::*;

    const NOW: TimeEstimate = TimeEstimate { time: TimestampMs(1_000), uncertainty_ms: 500 };

    #[test]
    fn uncertain_time_widens_the_timestamp_window() {
        let config = TopicConfig::new([("message.timestamp.before.max.ms", "10")]).unwrap();
        assert_eq!(kafka_rules("t", &ProduceConfig::new(&config), NOW).create_times, Some(490..=3_601_500));
    }

    #[test]
    fn record_fits_every_protocol_unless_the_topic_asks_for_larger_ones() {
        let limit = |key: &str, bytes: &str| {
            kafka_rules("t", &ProduceConfig::new(&TopicConfig::new([(key, bytes)]).unwrap()), NOW).record_bytes_max
        };
        assert_eq!(limit("max.decompressed.message.bytes", "2147483639"), 15 << 20);
        assert_eq!(limit("max.decompressed.message.bytes", "90000000"), 90_000_000);
        assert_eq!(limit("max.message.bytes", "2000"), 15 << 20);
        assert_eq!(limit("max.message.bytes", "50000000"), 50_000_000);
    }

    #[test]
    fn default_kafka_size_limit_exempts_rocketmq_even_if_set() {
        let limit = |bytes: &str| {
            let config = TopicConfig::new([("max.message.bytes", bytes)]).unwrap();
            rocketmq_rules("t", &ProduceConfig::new(&config), NOW).batch_bytes_max
        };
        assert!(limit("1048588") > 4 << 20);
        assert_eq!(limit("2000"), 2_000);
    }
}
