//! Orderly consumers that take turns at a queue, and the readers of the retry topic.
//!
//! ```text
//!   lock ─▶ read the offset ─▶ (pull ─▶ send some back ─▶ commit)* ─▶ renew the lock ─▶ unlock ─▶ rest
//! ```
//!
//! Each turn has a new client id, so an unlock that arrives late cannot release the lock of a later turn.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use duolog_checker::decisions;
use duolog_checker::history::messages::{MessageEvent, MessagePosition};
use duolog_checker::history::remoting::RemotingEvent;
use duolog_checker::history::{PartitionKey, Value};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::testing::{Frame, PulledMessage, SUCCESS};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Queue;
use super::client::{Client, number, outcome};
use crate::codec;
use crate::context::{Context, Phase};

const QUERY_CONSUMER_OFFSET: i32 = 14;
const UPDATE_CONSUMER_OFFSET: i32 = 15;
const CONSUMER_SEND_MSG_BACK: i32 = 36;
const LOCK_BATCH_MQ: i32 = 41;
const UNLOCK_BATCH_MQ: i32 = 42;

/// How long a consumer pulls before it gives up the queue.
const TURN: Duration = Duration::from_secs(3);
/// The pause between two pulls, and between two requests for a lock.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long the broker may hold a pull.
const HOLD_MS: u64 = 1_000;
const SENT_BACK_PERCENT: u64 = 10;
/// The number of former client ids whose locks may still arrive.
const FORMER_IDS_MAX: usize = 4;

struct Consumer {
    context: Arc<Context>,
    client: Client,
    queue: Queue,
    reader: u32,
    /// The greatest offset that a consumer of the queue has tried to commit.
    greatest_commit: Arc<AtomicI64>,
    /// The client ids of the last turns.
    former_ids: VecDeque<u64>,
}

pub async fn run(context: Arc<Context>, queue: Queue, reader: u32, greatest_commit: Arc<AtomicI64>) {
    let client = Client::new(&context, &context.topic(queue.partition_key.topic).name, queue);
    let mut consumer = Consumer { context, client, queue, reader, greatest_commit, former_ids: VecDeque::new() };
    while consumer.take_turn().await.is_some() {
        // The other consumer requests the lock in this time.
        sleep(consumer.context.scale(2 * INTERVAL)).await;
    }
}

/// Each method that returns an `Option` retries its requests, and returns `None` when the run is over.
impl Consumer {
    async fn take_turn(&mut self) -> Option<()> {
        let id = self.context.number();
        while !self.lock(id).await? {
            // A lock request that timed out may be granted after its turn. It would block the queue for a minute.
            if let Some(former) = self.former_ids.pop_front() {
                self.former_ids.push_back(former);
                self.call_until_response(self.lock_request(UNLOCK_BATCH_MQ, former)).await?;
            }
            sleep(self.context.scale(INTERVAL)).await;
        }
        let mut next = self.resume().await?;
        let begin = Instant::now();
        while begin.elapsed() < self.context.scale(TURN) {
            next = self.pull(next).await?;
            self.commit(next).await?;
            sleep(self.context.scale(INTERVAL)).await;
        }
        self.lock(id).await?;
        self.record(RemotingEvent::Unlocking {
            time_ms: self.context.now_ms(),
            partition_key: self.queue.partition_key,
            client: id,
        });
        self.call_until_response(self.lock_request(UNLOCK_BATCH_MQ, id)).await?;
        self.former_ids.make_contiguous().sort_unstable_by(|a, b| b.cmp(a));
        self.former_ids.push_front(id);
        self.former_ids.truncate(FORMER_IDS_MAX);
        Some(())
    }

    /// Returns whether the lock was granted.
    async fn lock(&mut self, client: u64) -> Option<bool> {
        let (start_ms, response) = self.call_until_response(self.lock_request(LOCK_BATCH_MQ, client)).await?;
        let is_granted = response.json()["lockOKMQSet"].as_array().is_some_and(|queues| !queues.is_empty());
        let (time_ms, partition_key) = (self.context.now_ms(), self.queue.partition_key);
        self.record(RemotingEvent::Locked { start_ms, time_ms, partition_key, client, is_granted });
        Some(is_granted)
    }

    /// Returns the offset to pull from.
    async fn resume(&mut self) -> Option<i64> {
        let request = self.offset_request(QUERY_CONSUMER_OFFSET).with("setZeroIfNotFound", false);
        let (start_ms, response) = self.call_until_response(request).await?;
        let offset = (response.code == SUCCESS).then(|| number(&response, "offset"));
        let (time_ms, reader, partition_key) = (self.context.now_ms(), self.reader, self.queue.partition_key);
        self.record(RemotingEvent::Resumed { start_ms, time_ms, reader, partition_key, offset });
        Some(offset.unwrap_or(0))
    }

    /// Consumes the messages of one pull, and returns the offset of the next.
    async fn pull(&mut self, offset: i64) -> Option<i64> {
        let PartitionKey { topic, partition } = self.queue.partition_key;
        let of_topic = self.context.topic(topic);
        let request = pull_request(&of_topic.group, &of_topic.name, offset).with("queueId", self.queue.id);
        let (_, response) = self.call_until_response(request).await?;
        let time_ms = self.context.now_ms();
        for message in response.messages() {
            let (spot, value) =
                (MessagePosition { topic, partition, offset: message.queue_offset }, value_of(&message));
            self.record(RemotingEvent::Pulled { time_ms, reader: self.reader, spot, value });
            self.context.ledger.delivered();
            if decisions::percent(value, "send back") < SENT_BACK_PERCENT {
                self.send_back(spot, value, message.commit_log_offset).await?;
            }
            self.context.ledger.pay(Obligation::Message, value);
        }
        Some(number(&response, "nextBeginOffset"))
    }

    async fn send_back(&mut self, spot: MessagePosition, value: Value, commit_log_offset: i64) -> Option<()> {
        let request = Frame::new(CONSUMER_SEND_MSG_BACK, &[("delayLevel", "1"), ("maxReconsumeTimes", "16")]);
        let request = request.with("group", &self.context.topic(spot.topic).group).with("offset", commit_log_offset);
        loop {
            let response = self.call(&request).await?;
            let (time_ms, outcome) = (self.context.now_ms(), outcome(&response));
            self.record(RemotingEvent::SentBack { time_ms, spot, value, outcome });
            if response.is_ok() {
                self.context.ledger.owe(Obligation::Retry, value);
                return Some(());
            }
        }
    }

    async fn commit(&mut self, offset: i64) -> Option<()> {
        // A commit that arrives late may rewind the group. The checker expects that new commits never decrease.
        if self.greatest_commit.fetch_max(offset, Ordering::Relaxed) > offset {
            return Some(());
        }
        let request = self.offset_request(UPDATE_CONSUMER_OFFSET).with("commitOffset", offset);
        loop {
            let start_ms = self.context.now_ms();
            let response = self.call(&request).await?;
            let (time_ms, partition_key, outcome) =
                (self.context.now_ms(), self.queue.partition_key, outcome(&response));
            self.record(RemotingEvent::Committed { start_ms, time_ms, partition_key, offset, outcome });
            if response.is_ok() {
                return Some(());
            }
        }
    }

    /// Returns the start of the successful attempt, and its response.
    async fn call_until_response(&mut self, request: Frame) -> Option<(u64, Frame)> {
        loop {
            let start_ms = self.context.now_ms();
            if let Ok(response) = self.call(&request).await? {
                return Some((start_ms, response));
            }
        }
    }

    /// One attempt.
    async fn call(&mut self, request: &Frame) -> Option<Result<Frame, String>> {
        if self.context.phase() == Phase::Over {
            return None;
        }
        Some(self.client.call(request).await)
    }

    fn lock_request(&self, code: i32, client: u64) -> Frame {
        let topic = self.context.topic(self.queue.partition_key.topic);
        let body = json!({
            "consumerGroup": topic.group,
            "clientId": format!("consumer-{client}"),
            "mqSet": [{ "topic": topic.name, "brokerName": self.queue.broker_name(), "queueId": self.queue.id }],
        });
        Frame { body: body.to_string().into_bytes(), ..Frame::new(code, &[]) }
    }

    fn offset_request(&self, code: i32) -> Frame {
        let topic = self.context.topic(self.queue.partition_key.topic);
        Frame::new(code, &[])
            .with("consumerGroup", &topic.group)
            .with("topic", &topic.name)
            .with("queueId", self.queue.id)
    }

    fn record(&self, event: RemotingEvent) {
        self.context.record(MessageEvent::Remoting(event));
    }
}

/// Reads the retry queue on the broker of `queue` until the run is over.
pub async fn read_retries(context: Arc<Context>, queue: Queue) {
    let topic = queue.partition_key.topic;
    let group = &context.topic(topic).group;
    let retry_topic = format!("%RETRY%{group}");
    let (mut client, mut next) = (Client::new(&context, &retry_topic, queue), 0);
    while context.phase() != Phase::Over {
        let Ok(response) = client.call(&pull_request(group, &retry_topic, next)).await else { continue };
        for message in response.messages() {
            let (time_ms, value) = (context.now_ms(), value_of(&message));
            context.record(MessageEvent::Remoting(RemotingEvent::Retried { time_ms, topic, value }));
            context.ledger.pay(Obligation::Retry, value);
        }
        next = number(&response, "nextBeginOffset");
        sleep(context.scale(INTERVAL)).await;
    }
}

fn pull_request(group: &str, topic: &str, offset: i64) -> Frame {
    Frame::pull(group, topic, offset).with("suspendTimeoutMillis", HOLD_MS)
}

fn value_of(message: &PulledMessage) -> Value {
    codec::value_of_record(&message.body, |name| message.properties.get(name).map(String::as_bytes))
}
