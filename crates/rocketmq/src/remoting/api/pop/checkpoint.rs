//! The property `POP_CK` of a popped message. The client returns it unchanged in the field `extraInfo`.
//!
//! ```text
//! offset │ pop time ms │ invisible time ms │ revive queue │ retry mark │ broker name │ queue id │ offset │ receipt
//! ```
//!
//! Spaces separate the words. The first eight are RocketMQ's, and the client reads them by position.

use bytes::Bytes;
use duolog_broker::api::handles::{read_receipt, write_receipt};
use duolog_broker::api::messages::ReceiptHandle;
use duolog_broker::api::queues::Queue;
use duolog_types::TimestampMs;

use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;

pub(super) const PROPERTY: &str = "POP_CK";
const RECEIPT_WORD: usize = 8;

/// The time for which a delivery is invisible. The client does not consume or acknowledge it afterwards.
#[derive(Debug, Clone, Copy)]
pub(super) struct Invisibility {
    pub(super) since: TimestampMs,
    pub(super) duration_ms: u64,
}

impl Invisibility {
    /// The response to a pop or to a change of the invisible time.
    pub(super) fn response(self, code: i32) -> Command {
        Command::response(code)
            .with("popTime", self.since.0)
            .with("invisibleTime", self.duration_ms)
            .with("reviveQid", 0)
    }

    /// The response to a pop. `body` holds the encoded messages.
    pub(super) fn popped(self, body: Bytes) -> Command {
        let code = if body.is_empty() { codes::PULL_NOT_FOUND } else { codes::SUCCESS };
        // Without `startOffsetInfo`, the client replaces the checkpoints with its own. It does not use the value.
        self.response(code).with("restNum", 0).with("startOffsetInfo", "0 0 0").with_body(body)
    }
}

/// The client sends its acknowledgement to the broker named here, which need not be the one that it polled.
pub(super) fn write(queue: &Queue, receipt: &ReceiptHandle, invisibility: Invisibility) -> String {
    let offset = receipt.offset.0;
    let since = invisibility.since.0;
    let duration_ms = invisibility.duration_ms;
    let broker = broker_name(queue.broker);
    let receipt = write_receipt(receipt);
    format!("{offset} {since} {duration_ms} 0 0 {broker} {} {offset} {receipt}", queue.id)
}

/// The receipt in a checkpoint.
pub(super) fn read(text: &str) -> Result<ReceiptHandle> {
    text.split(' ').nth(RECEIPT_WORD).and_then(|word| read_receipt(word).ok()).ok_or_else(|| {
        RemotingError::invalid(format!(
            "extraInfo \"{text:.200}\" has no receipt: send the message's property {PROPERTY} unchanged"
        ))
    })
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::messages::{DeliveryId, TopicHead};
    use duolog_types::{BrokerGroupId, MessageType, Offset, TimestampType, TopicId, TopicPartition};

    use super::*;

    const MINUTE: Invisibility = Invisibility { since: TimestampMs(1_700), duration_ms: 60_000 };

    #[test]
    fn checkpoint_has_rocketmq_words_and_then_the_receipt() {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 7 };
        let head = TopicHead {
            id: partition.topic,
            partitions: 8,
            message_type: MessageType::Mixed,
            timestamp_type: TimestampType::CreateTime,
            group_hash: duolog_types::GroupHash::Murmur2,
        };
        let queue =
            Queue { topic: "t".into(), head, broker: BrokerGroupId(2), id: 3, partition, number: 9, is_static: false };
        let receipt = ReceiptHandle { partition, offset: Offset(41), delivery: DeliveryId(u128::MAX) };
        let text = write(&queue, &receipt, MINUTE);
        let (words, _) = text.rsplit_once(' ').unwrap();
        assert_eq!(words, "41 1700 60000 0 0 broker-2 3 41");
        assert_eq!(read(&text), Ok(receipt));
        for bad in ["", words, &text[..text.len() - 2]] {
            assert_eq!(read(bad).unwrap_err().code, codes::INVALID_PARAMETER, "{bad}");
        }
    }

    #[test]
    fn pop_response_has_the_fields_that_the_client_requires() {
        for (body, code) in [("", codes::PULL_NOT_FOUND), ("message", codes::SUCCESS)] {
            let response = MINUTE.popped(Bytes::from(body));
            assert_eq!(response.code, code);
            let names: Vec<&str> = response.fields.iter().map(|(name, _)| name).collect();
            assert_eq!(names, ["invisibleTime", "popTime", "restNum", "reviveQid", "startOffsetInfo"]);
        }
    }
}
