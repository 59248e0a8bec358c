//! A consumer group member with manual commits, and an observer of the committed offsets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::{Event, PartitionKey, Value};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{ClientContext, Offset, TopicPartitionList, config::FromClientConfigAndContext};

use super::{Shared, Stop};
use crate::client;

const POLL: Duration = Duration::from_millis(100);
const COMMIT_EVERY: Duration = Duration::from_millis(500);
const QUERY_EVERY: Duration = Duration::from_secs(1);
/// The timeout of the final commit.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);

pub fn group_name(shared: &Shared, topic: u16) -> String {
    format!("{}-group", shared.name(topic))
}

pub fn run_member(shared: &Arc<Shared>, topic: u16, reader: u32, is_classic: bool, stop: &Stop) -> Result<()> {
    let context = Assignments { shared: Arc::clone(shared), topic, reader, commit: Mutex::default() };
    let member = if is_classic { client::member } else { client::consumer_protocol_member };
    let config = member(&shared.bootstrap, &group_name(shared, topic));
    let consumer: Arc<BaseConsumer<Assignments>> = Arc::new(BaseConsumer::from_config_and_context(&config, context)?);
    consumer.subscribe(&[shared.name(topic)])?;
    let mut positions = BTreeMap::new();
    let mut commit_at = Instant::now() + shared.load.interval(COMMIT_EVERY);
    while !stop.is_requested() {
        if let Some(message) = poll(&consumer, shared.name(topic))? {
            let partition_key = PartitionKey { topic, partition: message.partition() };
            let value = Value::of_payload(message.payload().unwrap_or_default());
            let (time_ms, offset) = (shared.recorder.now_ms(), message.offset());
            shared.recorder.record(Event::Seen { time_ms, reader, partition_key, offset, value });
            positions.insert(partition_key, offset + 1);
        }
        if Instant::now() >= commit_at {
            commit(&consumer, shared, &mut positions)?;
            commit_at = Instant::now() + shared.load.interval(COMMIT_EVERY);
        }
    }
    finish_commit(&consumer);
    commit(&consumer, shared, &mut positions)?;
    finish_commit(&consumer);
    consumer.context().give_up();
    consumer.unsubscribe();
    Ok(())
}

/// Polls once. librdkafka 2.12 retries most errors, but not an OffsetFetch that reached a former coordinator. It reports
/// that error and starts the partitions only with the next assignment, so the member rejoins.
pub(super) fn poll<'a, C: ConsumerContext>(
    consumer: &'a BaseConsumer<C>,
    topic: &str,
) -> Result<Option<BorrowedMessage<'a>>> {
    let result = consumer.poll(POLL);
    if let Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::NotCoordinator))) = result {
        consumer.unsubscribe();
        consumer.subscribe(&[topic])?;
    }
    Ok(result.and_then(KafkaResult::ok))
}

/// Commits the new positions of the partitions that the member still owns. Only one commit is in flight, because the
/// client may hold it while there is no coordinator. It runs on its own thread: the member must keep polling, and an
/// asynchronous commit reports no result because no callback is registered with librdkafka.
fn commit(
    consumer: &Arc<BaseConsumer<Assignments>>,
    shared: &Shared,
    positions: &mut BTreeMap<PartitionKey, i64>,
) -> Result<()> {
    let mine: Vec<i32> = consumer.assignment()?.elements().iter().map(|element| element.partition()).collect();
    positions.retain(|partition_key, _| mine.contains(&partition_key.partition));
    if positions.is_empty() || consumer.context().is_committing() {
        return Ok(());
    }
    let mut partition_list = TopicPartitionList::new();
    for (partition_key, offset) in &*positions {
        partition_list.add_partition_offset(
            shared.name(partition_key.topic),
            partition_key.partition,
            Offset::Offset(*offset),
        )?;
    }
    consumer.context().begin(std::mem::take(positions));
    let committing = Arc::clone(consumer);
    spawn(move || committing.context().end(committing.commit(&partition_list, CommitMode::Sync)));
    Ok(())
}

/// Waits for the commit in flight, with a timeout.
fn finish_commit(consumer: &BaseConsumer<Assignments>) {
    let end = Instant::now() + COMMIT_LIMIT;
    while consumer.context().is_committing() && Instant::now() < end {
        // Records that arrive in the meantime are dropped. They were not committed.
        let _ = consumer.poll(POLL);
    }
}

/// Polls the group's committed offsets until stopped, and once more afterwards.
pub fn run_offset_observer(shared: &Shared, topic: u16, stop: &Stop) -> Result<()> {
    let consumer: BaseConsumer =
        client::reader(&shared.bootstrap).set("group.id", group_name(shared, topic)).create()?;
    while !stop.is_requested() {
        let _ = send_request(&consumer, shared, topic);
        let next_at = Instant::now() + shared.load.interval(QUERY_EVERY);
        while !stop.is_requested() && Instant::now() < next_at {
            sleep(POLL);
        }
    }
    Ok(())
}

/// Queries the committed offsets once. Also used at the end of a run.
pub fn query_once(shared: &Shared, topic: u16) -> Result<()> {
    let consumer: BaseConsumer =
        client::reader(&shared.bootstrap).set("group.id", group_name(shared, topic)).create()?;
    Ok(send_request(&consumer, shared, topic)?)
}

fn send_request(consumer: &BaseConsumer, shared: &Shared, topic: u16) -> KafkaResult<()> {
    let mut partition_list = TopicPartitionList::new();
    for partition_key in shared.partition_keys_of(topic) {
        partition_list.add_partition(shared.name(topic), partition_key.partition);
    }
    let start_ms = shared.recorder.now_ms();
    let response = consumer.committed_offsets(partition_list, shared.load.timeout(client::REQUEST_TIMEOUT))?;
    let time_ms = shared.recorder.now_ms();
    for element in response.elements() {
        if element.error().is_ok() {
            let partition_key = PartitionKey { topic, partition: element.partition() };
            let offset = match element.offset() {
                Offset::Offset(offset) => Some(offset),
                _ => None,
            };
            shared.recorder.record(Event::CommittedRead { start_ms, time_ms, partition_key, offset });
        }
    }
    Ok(())
}

/// Records a member's assignments and the outcomes of its commits.
struct Assignments {
    shared: Arc<Shared>,
    topic: u16,
    reader: u32,
    /// The commit in flight: its request time and offsets.
    commit: Mutex<Option<(u64, BTreeMap<PartitionKey, i64>)>>,
}

impl Assignments {
    fn begin(&self, offsets: BTreeMap<PartitionKey, i64>) {
        *self.lock() = Some((self.shared.recorder.now_ms(), offsets));
    }

    fn is_committing(&self) -> bool {
        self.lock().is_some()
    }

    fn end(&self, result: KafkaResult<()>) {
        let Some((start_ms, offsets)) = self.lock().take() else { return };
        let time_ms = self.shared.recorder.now_ms();
        for (partition_key, offset) in offsets {
            self.shared.recorder.record(match &result {
                Ok(()) => Event::CommitAcked { start_ms, time_ms, partition_key, offset },
                Err(error) => {
                    Event::CommitUnknown { start_ms, time_ms, partition_key, offset, error: error.to_string() }
                }
            });
        }
    }

    /// Records the commit in flight as timed out.
    fn give_up(&self) {
        self.end(Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::OperationTimedOut)));
    }

    // A panic cannot leave the value inconsistent.
    fn lock(&self) -> MutexGuard<'_, Option<(u64, BTreeMap<PartitionKey, i64>)>> {
        self.commit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for Assignments {}

impl ConsumerContext for Assignments {
    /// Runs before the client fetches the committed offsets.
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let Rebalance::Assign(partitions) = rebalance else { return };
        let time_ms = self.shared.recorder.now_ms();
        for element in partitions.elements() {
            let partition_key = PartitionKey { topic: self.topic, partition: element.partition() };
            self.shared.recorder.record(Event::Assigned { time_ms, reader: self.reader, partition_key });
        }
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

    use super::*;

    #[test]
    fn a_member_reads_after_its_offset_fetch_reached_a_former_coordinator() {
        let cluster = MockCluster::new(1).unwrap();
        let bootstrap = client::Bootstrap::from(cluster.bootstrap_servers());
        cluster.create_topic("orders", 1, 1).unwrap();
        let producer: BaseProducer = client::base(&bootstrap).create().unwrap();
        producer.send(BaseRecord::<(), _>::to("orders").payload("first")).unwrap();
        producer.flush(COMMIT_LIMIT).unwrap();
        cluster.request_errors(RDKafkaApiKey::OffsetFetch, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_COORDINATOR]);

        // A rebalance of the mock cluster takes about one session timeout.
        let consumer: BaseConsumer =
            client::member(&bootstrap, "billing").set("session.timeout.ms", "3000").create().unwrap();
        consumer.subscribe(&["orders"]).unwrap();
        let offset = (0..300).find_map(|_| poll(&consumer, "orders").unwrap().map(|message| message.offset()));
        assert_eq!(offset, Some(0));
    }
}
