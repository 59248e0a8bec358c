//! Test helpers for a topic with two partitions, of which the first is used.

use std::time::Duration;

use duolog_broker::BrokerError;
use duolog_broker::api::GroupId;
use duolog_broker::api::messages::{Consumer, DeliveredMessage, Delivery, Filter, ReceiptHandle, Receive, SendMessage};
use duolog_record::{BatchBuilder, RecordHeader};
use duolog_types::TimestampMs;

pub use crate::common::topic;
use crate::common::{Node, TIMEOUT, until};

/// Longer than any test.
pub const HOUR_MS: u64 = 3_600_000;

pub fn group() -> GroupId {
    GroupId("g".to_owned())
}

pub fn consumer() -> Consumer {
    Consumer { group: group(), client_id: "c".to_owned() }
}

pub fn request() -> Receive {
    Receive {
        consumer: consumer(),
        topic: topic(),
        partition: None,
        count_max: 16,
        filter: Filter::All,
        invisible_ms: HOUR_MS,
        auto_renew: false,
        connection: None,
        attempt_id: None,
        attempts_max: 17,
        wait_max: Duration::ZERO,
        client: Default::default(),
    }
}

impl Node {
    /// A time after the arrival of all earlier messages, and not after that of any later one.
    pub fn next_millisecond(&self) -> TimestampMs {
        let next = TimestampMs(self.broker.clock().now().0 + 1);
        until("the clock advances", || self.broker.clock().now() >= next);
        next
    }

    /// Sends a message to partition 0; the key is its message group.
    pub fn send(&self, value: &str, key: Option<&str>, headers: &[(&str, &str)]) {
        self.send_at(TimestampMs(1), value, key, headers);
    }

    pub fn send_each(&self, values: &[&str]) {
        values.iter().for_each(|value| self.send(value, None, &[]));
    }

    pub fn send_at(&self, born: TimestampMs, value: &str, key: Option<&str>, headers: &[(&str, &str)]) {
        self.send_to(0, born, value, key, headers);
    }

    pub fn send_to(&self, partition: i32, born: TimestampMs, value: &str, key: Option<&str>, headers: &[(&str, &str)]) {
        let headers: Vec<RecordHeader> = headers
            .iter()
            .map(|(key, value)| RecordHeader { key: key.to_string().into(), value: Some(value.to_string().into()) })
            .collect();
        let mut builder = BatchBuilder::new();
        let key = key.map(str::as_bytes);
        builder.push_with_headers(born, key, Some(value.as_bytes()), &headers).unwrap();
        let batch = builder.build().unwrap().into_bytes();
        let message =
            SendMessage { topic: topic(), partition, batch, delivery: Delivery::Now, has_light_queues: false };
        let sent = self.runtime.block_on(self.broker.partitions().send_messages(vec![message], TIMEOUT));
        assert!(sent[0].is_ok(), "{sent:?}");
    }

    pub fn receive_with(&self, change: impl FnOnce(&mut Receive)) -> Result<Vec<DeliveredMessage>, BrokerError> {
        let mut request = request();
        change(&mut request);
        self.runtime.block_on(self.broker.pop().receive(request))
    }

    pub fn receive(&self, count_max: u32, invisible_ms: u64) -> Vec<DeliveredMessage> {
        self.receive_with(|request| (request.count_max, request.invisible_ms) = (count_max, invisible_ms)).unwrap()
    }

    pub fn acknowledge(&self, receipt: ReceiptHandle) -> Result<(), BrokerError> {
        self.runtime.block_on(self.broker.pop().acknowledge(consumer(), vec![receipt])).remove(0)
    }
}

pub fn values(messages: &[DeliveredMessage]) -> Vec<&str> {
    messages.iter().map(|message| std::str::from_utf8(message.record.value.as_deref().unwrap()).unwrap()).collect()
}
