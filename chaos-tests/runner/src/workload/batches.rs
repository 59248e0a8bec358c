//! Reads the batch headers of a partition after the run. librdkafka does not expose a record's producer id, epoch and
//! sequence, which are needed to distinguish a broker's duplicate from a client's resend under a new epoch.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use duolog_checker::history::{Event, PartitionKey, ProducerSequence};
use duolog_checker::recorder::wait_until;
use duolog_record::BatchView;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use rdkafka::consumer::{BaseConsumer, Consumer};

use super::Shared;
use crate::client;
use crate::client::wire::{LENGTH_END_BYTES, Link};

const FETCH_VERSION: i16 = 11;
const FETCH_BYTES_MAX: i32 = 4 << 20;
/// For one response, and for all attempts at one partition.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Records an [`Event::FinalBatch`] for every batch in `offsets`.
///
/// # Errors
/// The leader did not serve them in time.
pub fn record(
    consumer: &BaseConsumer,
    shared: &Shared,
    partition_key: PartitionKey,
    mut offsets: Range<i64>,
) -> Result<()> {
    let mut result = Ok(());
    wait_until(TIMEOUT, || {
        result = record_from_leader(consumer, shared, partition_key, &mut offsets);
        result.is_ok()
    });
    result.with_context(|| {
        format!(
            "cannot read the batch headers of {} partition {}",
            shared.name(partition_key.topic),
            partition_key.partition
        )
    })
}

fn record_from_leader(
    consumer: &BaseConsumer,
    shared: &Shared,
    partition_key: PartitionKey,
    offsets: &mut Range<i64>,
) -> Result<()> {
    let topic = shared.name(partition_key.topic);
    let metadata = consumer.fetch_metadata(Some(topic), client::REQUEST_TIMEOUT)?;
    let mut partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let leader =
        partitions.find(|partition| partition.id() == partition_key.partition).map(|partition| partition.leader());
    let leader = metadata.brokers().iter().find(|broker| Some(broker.id()) == leader).context("it has no leader")?;
    let mut link = Link::open(&shared.bootstrap, &duolog_types::format_address(leader.host(), leader.port()), TIMEOUT)?;
    while !offsets.is_empty() {
        let (records, start) = (fetch(&mut link, topic, partition_key.partition, offsets.start)?, offsets.start);
        let mut rest = &records[..];
        // The last batch may be truncated; only its header is needed.
        while let Ok(view) = BatchView::parse(rest) {
            let (id, epoch, sequence) = (view.producer_id().0, view.producer_epoch().0, view.base_sequence());
            let first = ProducerSequence { id, epoch, sequence };
            let (offset, count) = (view.base_offset().0, view.record_count());
            shared.recorder.record(Event::FinalBatch { partition_key, offset, count, first });
            offsets.start = offset + i64::from(view.last_offset_delta()) + 1;
            rest = rest.get(LENGTH_END_BYTES + usize::try_from(view.length())?..).unwrap_or_default();
        }
        ensure!(offsets.start > start, "the leader has no batch at offset {start}");
    }
    Ok(())
}

/// One Fetch request; returns the record batches.
fn fetch(link: &mut Link, topic: &str, partition: i32, offset: i64) -> Result<Bytes> {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES_MAX);
    let topic = FetchTopic::default().with_topic(TopicName(topic.to_owned().into())).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_bytes(FETCH_BYTES_MAX).with_topics(vec![topic]);
    let response = link.call(FETCH_VERSION, &request)?;
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.context("the response has no partition")?;
    ensure!(data.error_code == 0, "the leader responds with error code {}", data.error_code);
    Ok(data.records.unwrap_or_default())
}
