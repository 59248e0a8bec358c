//! Test helpers for half and delayed messages on a real node.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use duolog_broker::TransactionState;
use duolog_broker::api::ItemResult;
use duolog_broker::api::messages::{DeferredHandle, Delivery, Resolution, SendMessage, Sent, TransactionCheck};
use duolog_record::{BatchBuilder, Record, RecordBatch, RecordHeader};
use duolog_simulator::pass;
use duolog_types::TimestampMs;

pub use crate::common::{Node, TIMEOUT, topic};
use crate::common::{batch_at, copy_dir, fetch_request};

pub const TOPIC: &str = "t";

pub fn now() -> TimestampMs {
    TimestampMs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64)
}

pub fn after(ms: i64) -> TimestampMs {
    TimestampMs(now().0 + ms)
}

impl Node {
    /// Starts a node with small segments and frequent retention checks and cleaning.
    pub fn start_small() -> Self {
        Self::start_small_from(None)
    }

    fn start_small_from(earlier: Option<&Path>) -> Self {
        Self::start_with(|settings, options| {
            if let Some(earlier) = earlier {
                copy_dir(earlier, &options.data_dir);
            }
            settings.retention_check_interval = Duration::from_millis(50);
            options.cleaner.interval_ms = 50;
            options.broker_groups = 2;
            options.log.segment_size_bytes = 1 << 20;
            options.log.allocation_step_bytes = 256 << 10;
        })
    }

    /// Also creates the topic, with one partition.
    pub fn start_with_topic(configs: &[(&str, &str)]) -> Self {
        let node = Self::start_small();
        node.create_topic_of(TOPIC, 1, configs);
        node
    }

    /// Restarts the node from a copy of its directory, because a process can open a state only once.
    pub fn restart_small(self) -> Self {
        self.restart_at(now())
    }

    /// Like [`Node::restart_small`], but stays down until the given time.
    pub fn restart_at(self, time: TimestampMs) -> Self {
        let dir = self.stop();
        while now() < time {
            pass(Duration::from_millis(10));
        }
        Self::start_small_from(Some(dir.path()))
    }

    pub fn send_message(&self, value: &str, delivery: Delivery) -> Sent {
        self.send_all(vec![(value.to_owned(), delivery)]).swap_remove(0)
    }

    pub fn send_all(&self, messages: Vec<(String, Delivery)>) -> Vec<Sent> {
        let message = |(value, delivery): (String, Delivery)| SendMessage {
            topic: topic(),
            partition: 0,
            batch: batch(value.as_bytes()),
            delivery,
            has_light_queues: false,
        };
        let sent = self.broker.partitions().send_messages(messages.into_iter().map(message).collect(), TIMEOUT);
        self.runtime
            .block_on(sent)
            .into_iter()
            .map(|sent| self.broker.partitions().confirm(sent.unwrap()).unwrap())
            .collect()
    }

    pub fn send_batch(&self, batch: Bytes, delivery: Delivery) -> ItemResult<Sent> {
        let message = SendMessage { topic: topic(), partition: 0, batch, delivery, has_light_queues: false };
        self.runtime
            .block_on(self.broker.partitions().send_messages(vec![message], TIMEOUT))
            .swap_remove(0)
            .and_then(|result| self.broker.partitions().confirm(result))
    }

    /// Sends a deferred message.
    pub fn hide(&self, value: &str, delivery: Delivery) -> DeferredHandle {
        let sent = self.send_message(value, delivery);
        assert_eq!(sent.offset, None, "{sent:?}");
        sent.handle.expect("it is deferred")
    }

    pub fn half(&self, value: &str) -> DeferredHandle {
        self.hide(value, Delivery::OnCommit { check_at: after(600_000) })
    }

    pub fn end(&self, handle: DeferredHandle, resolution: Resolution) -> ItemResult<()> {
        self.runtime.block_on(self.broker.deferred().end_transaction(handle, resolution))
    }

    pub fn recall(&self, handle: DeferredHandle) -> ItemResult<()> {
        self.runtime.block_on(self.broker.deferred().recall(handle))
    }

    pub fn due_checks(&self) -> Vec<TransactionCheck> {
        self.runtime.block_on(self.broker.deferred().due_checks())
    }

    pub fn record_checks(&self, orphan: &TransactionCheck) {
        self.runtime.block_on(self.broker.deferred().record_checks(&[(orphan.handle, orphan.checks)]));
    }

    /// The number of transaction checks of an open half message.
    pub fn checks(&self, handle: DeferredHandle) -> u32 {
        match self.broker.deferred().transaction(handle).unwrap().expect("it is retained").state {
            TransactionState::Open { checks, .. } => checks,
            other => panic!("{other:?}"),
        }
    }

    /// Reads records from an offset, waiting up to the timeout for the first one.
    pub fn fetch(&self, from: i64, wait_ms_max: i32) -> Vec<Record> {
        self.fetch_of(0, from, wait_ms_max)
    }

    pub fn fetch_of(&self, partition: i32, from: i64, wait_ms_max: i32) -> Vec<Record> {
        let fetch = fetch_request(partition, from, 64 << 20, wait_ms_max);
        let fetched = self.runtime.block_on(self.broker.partitions().fetch(fetch)).swap_remove(0).unwrap();
        let parsed = fetched.records.into_iter().flat_map(|batch| {
            let batch = RecordBatch::parse(batch).unwrap();
            batch.check_crc().unwrap();
            batch.records(1 << 20).unwrap().map(Result::unwrap).collect::<Vec<_>>()
        });
        parsed.filter(|record| record.offset.0 >= from).collect()
    }

    /// All visible offsets and values. A single response may stop at the end of the applied log.
    pub fn seen(&self) -> Vec<(i64, String)> {
        let mut seen: Vec<(i64, String)> = Vec::new();
        loop {
            let from = seen.last().map_or(0, |(offset, _)| offset + 1);
            let more = self.fetch(from, 0);
            if more.is_empty() {
                return seen;
            }
            seen.extend(more.iter().map(|record| (record.offset.0, value(record))));
        }
    }

    /// Waits until the given number of records is visible.
    pub fn wait_seen(&self, count: usize) -> Vec<(i64, String)> {
        let started_at = Instant::now();
        loop {
            let seen = self.seen();
            if seen.len() >= count {
                return seen;
            }
            assert!(started_at.elapsed() < TIMEOUT, "{seen:?}");
            self.fetch(seen.len() as i64, 1_000);
        }
    }
}

pub fn value(record: &Record) -> String {
    String::from_utf8(record.value.clone().expect("it has a value").to_vec()).unwrap()
}

pub fn batch(value: &[u8]) -> Bytes {
    batch_at(now(), value)
}

pub fn batch_with(value: &[u8], headers: &[RecordHeader]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.push_with_headers(now(), None, Some(value), headers).unwrap();
    builder.build().unwrap().into_bytes()
}
