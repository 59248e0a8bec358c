//! The readers of the accounts.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use duolog_checker::history::PartitionKey;
use duolog_checker::history::transactions::{Posting, Reader, TransactionEvent};
use duolog_checker::recorder::wait_until;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};

use super::{account_topic, record};
use crate::client;
use crate::workload::{Shared, Stop};

const POLL: Duration = Duration::from_millis(100);
/// The time limit for open transactions to end. It exceeds their timeout and any clock error.
const STABLE_LIMIT: Duration = Duration::from_secs(60);
/// A topic is unreadable if no record arrives for this long.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);

/// Follows all accounts from their start.
pub fn follow(shared: &Shared, stop: &Stop) -> Result<()> {
    let consumer = consumer(shared, "read_committed")?;
    assign(&consumer, shared, shared.partition_keys())?;
    while !stop.is_requested() {
        if let Some(Ok(message)) = consumer.poll(POLL) {
            record_read(shared, Reader::Fetch, &message);
        }
    }
    Ok(())
}

/// Queries the last stable offset of one account after another.
pub fn observe(shared: &Shared, stop: &Stop) -> Result<()> {
    let consumer = consumer(shared, "read_committed")?;
    let accounts: Vec<_> = shared.partition_keys().collect();
    for &account in accounts.iter().cycle().take_while(|_| !stop.is_requested()) {
        if let Some(offset) = end(&consumer, shared, account) {
            record(shared, TransactionEvent::StableOffset { time_ms: shared.recorder.now_ms(), account, offset });
        }
        // Polling also discards the client's connection errors.
        let _ = consumer.poll(shared.load.interval(POLL));
    }
    Ok(())
}

/// Waits until no transaction is open, and reads all accounts.
pub fn read_back(shared: &Shared) -> Result<()> {
    let (committed, uncommitted) = (consumer(shared, "read_committed")?, consumer(shared, "read_uncommitted")?);
    let ends = |account| Some((end(&committed, shared, account)?, end(&uncommitted, shared, account)?));
    let mut found = Vec::new();
    wait_until(STABLE_LIMIT, || {
        found = shared.partition_keys().map(|account| (account, ends(account))).collect();
        found.iter().all(|(_, ends)| ends.is_some_and(|(stable, high_watermark)| stable >= high_watermark))
    });
    let mut complete = BTreeSet::new();
    for topic in 0..shared.topics.len() as u16 {
        complete.extend(read_topic(shared, topic)?);
    }
    for (account, ends) in found {
        if let Some((last_stable_offset, high_watermark)) = ends.filter(|_| complete.contains(&account)) {
            record(shared, TransactionEvent::FinalEnd { account, last_stable_offset, high_watermark });
        }
    }
    Ok(())
}

/// Returns the accounts that were read to their last stable offset.
fn read_topic(shared: &Shared, topic: u16) -> Result<BTreeSet<PartitionKey>> {
    let consumer = consumer(shared, "read_committed")?;
    assign(&consumer, shared, shared.partition_keys_of(topic))?;
    let (mut complete, mut received_at) = (BTreeSet::new(), Instant::now());
    while complete.len() < shared.partition_keys_of(topic).count() && received_at.elapsed() < SILENCE_LIMIT {
        match consumer.poll(POLL) {
            Some(Ok(message)) => {
                record_read(shared, Reader::Final, &message);
                received_at = Instant::now();
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                complete.insert(PartitionKey { topic, partition });
            }
            Some(Err(_)) | None => {}
        }
    }
    Ok(complete)
}

fn consumer(shared: &Shared, isolation: &str) -> Result<BaseConsumer> {
    let mut config = client::reader(&shared.bootstrap);
    Ok(config.set("isolation.level", isolation).set("enable.partition.eof", "true").create()?)
}

fn assign(consumer: &BaseConsumer, shared: &Shared, accounts: impl Iterator<Item = PartitionKey>) -> Result<()> {
    let mut partition_list = TopicPartitionList::new();
    for account in accounts {
        partition_list.add_partition_offset(
            &account_topic(shared, account.topic),
            account.partition,
            Offset::Offset(0),
        )?;
    }
    Ok(consumer.assign(&partition_list)?)
}

/// The last stable offset or the high watermark, depending on the consumer's isolation level.
fn end(consumer: &BaseConsumer, shared: &Shared, account: PartitionKey) -> Option<i64> {
    let topic = account_topic(shared, account.topic);
    let (_, end) = consumer.fetch_watermarks(&topic, account.partition, client::REQUEST_TIMEOUT).ok()?;
    (end >= 0).then_some(end)
}

fn record_read(shared: &Shared, reader: Reader, message: &BorrowedMessage<'_>) {
    let topic = (0..shared.topics.len() as u16).find(|topic| account_topic(shared, *topic) == message.topic());
    let account = PartitionKey { topic: topic.expect("an assigned topic"), partition: message.partition() };
    let (time_ms, posting) = (shared.recorder.now_ms(), Posting::of_payload(message.payload().unwrap_or_default()));
    record(shared, TransactionEvent::Read { time_ms, reader, account, offset: message.offset(), posting });
}
