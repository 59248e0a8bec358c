//! A share consumer of one partition. It speaks the protocol itself, because the linked librdkafka has no share consumer.
//!
//! It sends no heartbeats: as in Kafka, the leader of a partition does not check membership.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use duolog_checker::decisions::acknowledgement;
use duolog_checker::history::Value;
use duolog_checker::history::shares::{Acknowledgement, Delivery, ShareEvent, ShareRecord};
use duolog_checker::recorder::wait_until;
use duolog_record::{BatchView, RecordBatch};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{GroupId, MetadataRequest, ShareFetchRequest, TopicName};

use super::{NAME, lock_ms, record};
use crate::client::REQUEST_TIMEOUT;
use crate::client::wire::{LENGTH_END_BYTES, Link};
use crate::workload::{Shared, Stop};

const METADATA_VERSION: i16 = 12;
const SHARE_FETCH_VERSION: i16 = 1;
const BYTES_MAX: i32 = 1 << 20;
/// A consumer drops its connection after this many fetches, with the records of the last one.
const SESSION_FETCHES: i32 = 40;
/// The first fetch may end while tiered records are loaded.
const BRIEF_SESSION_FETCHES: i32 = 2;
const BRIEF_SESSION_LIMIT: Duration = Duration::from_secs(20);
/// The time for which a consumer holds its records, and its pause after a failure.
const PAUSE: Duration = Duration::from_millis(40);
/// The cluster time may be corrected during a lock.
const LOCK_TOLERANCE_MS: u64 = 500;

/// The leader of the partition, as one node knows it.
#[derive(PartialEq)]
struct Leader {
    address: String,
    epoch: i32,
    /// Has only the topic's id.
    topic: FetchTopic,
}

struct Consumer<'a> {
    shared: &'a Shared,
    partition: i32,
    /// Afterwards it accepts every record.
    load_end: &'a Stop,
    /// The addresses of all nodes that it has heard of.
    nodes: BTreeSet<String>,
    held: Vec<Delivery>,
}

pub fn run(shared: &Shared, partition: i32, load_end: &Stop, stop: &Stop) {
    let nodes = shared.bootstrap.addresses().map(str::to_owned).collect();
    let mut consumer = Consumer { shared, partition, load_end, nodes, held: Vec::new() };
    for turn in (0..).take_while(|_| !stop.is_requested()) {
        // Faults end sessions. If none succeeds, the records stay unsettled.
        let _ = consumer.run_session(turn, SESSION_FETCHES, stop);
        consumer.record_held();
        sleep(shared.load.interval(PAUSE));
    }
}

/// Completes one short session with a cluster of one node.
pub fn run_briefly(shared: &Shared, partition: i32) -> Result<()> {
    let (never, nodes) = (Stop::default(), [shared.bootstrap.to_string()].into());
    let mut consumer = Consumer { shared, partition, load_end: &never, nodes, held: Vec::new() };
    let mut result = Ok(());
    wait_until(BRIEF_SESSION_LIMIT, || {
        result = consumer.run_session(0, BRIEF_SESSION_FETCHES, &never);
        consumer.record_held();
        result.is_ok()
    });
    result
}

impl Consumer<'_> {
    fn run_session(&mut self, turn: usize, fetches: i32, stop: &Stop) -> Result<()> {
        let shared = self.shared;
        let connect = |address: &str| Link::open(&shared.bootstrap, address, shared.load.timeout(REQUEST_TIMEOUT));
        let mut any = connect(self.nodes.iter().nth(turn % self.nodes.len()).expect("the index is below the length"))?;
        let leader = self.find_leader(&mut any)?;
        let mut link = connect(&leader.address)?;
        ensure!(self.find_leader(&mut link)? == leader, "the leader has changed");
        let template = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(self.shared.prefixed(NAME).into())))
            .with_member_id(Some(format!("{:016x}", rand::random::<u64>()).into()))
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(BYTES_MAX)
            .with_max_records(50)
            .with_batch_size(50)
            .with_topics(vec![leader.topic.clone()]);
        for epoch in (0..fetches).take_while(|_| !stop.is_requested()) {
            let start_ms = self.shared.recorder.now_ms();
            let data = self.fetch(&mut link, template.clone().with_share_session_epoch(epoch))?;
            self.hold(data, start_ms)?;
            if !self.held.is_empty() {
                ensure!(self.find_leader(&mut link)? == leader, "the leader has changed");
                self.held.iter_mut().for_each(|delivery| delivery.leader_epoch = Some(leader.epoch));
                sleep(self.shared.load.interval(PAUSE));
            }
        }
        Ok(())
    }

    fn find_leader(&mut self, link: &mut Link) -> Result<Leader> {
        let topics =
            vec![MetadataRequestTopic::default().with_name(Some(TopicName(self.shared.prefixed(NAME).into())))];
        let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        let response = link.call(METADATA_VERSION, &request)?;
        let mut addresses: BTreeMap<_, _> = response
            .brokers
            .iter()
            .map(|node| (node.node_id.0, duolog_types::format_address(&node.host, node.port)))
            .collect();
        self.nodes.extend(addresses.values().cloned());
        let topic = response.topics.first().context("the topic is unknown")?;
        let partition = topic
            .partitions
            .iter()
            .find(|of| of.partition_index == self.partition)
            .context("the partition is unknown")?;
        let address = addresses.remove(&partition.leader_id.0).context("the partition has no leader")?;
        Ok(Leader {
            address,
            epoch: partition.leader_epoch,
            topic: FetchTopic::default().with_topic_id(topic.topic_id),
        })
    }

    /// Sends the fetch with the acknowledgements for the held records.
    fn fetch(&mut self, link: &mut Link, mut request: ShareFetchRequest) -> Result<PartitionData> {
        let mut partition = FetchPartition::default().with_partition_index(self.partition);
        for delivery in &mut self.held {
            let ShareRecord { offset, value, .. } = delivery.record;
            delivery.acknowledgement = match self.load_end.is_requested() {
                true => Some(Acknowledgement::Accept),
                false => acknowledgement(value, delivery.count),
            };
            let batch = AcknowledgementBatch::default().with_first_offset(offset).with_last_offset(offset);
            let batch = delivery.acknowledgement.map(|kind| batch.with_acknowledge_types(vec![kind as i8]));
            partition.acknowledgement_batches.extend(batch);
        }
        request.topics[0].partitions.push(partition);
        let returned_ms = self.shared.recorder.now_ms();
        let response = link.call(SHARE_FETCH_VERSION, &request)?;
        ensure!(response.error_code == 0, "the session has ended with error code {}", response.error_code);
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let result = data.as_ref().map(|data| ResponseError::try_from_code(data.acknowledge_error_code));
        for delivery in &mut self.held {
            delivery.returned_ms = Some(returned_ms);
            match result {
                Some(None) => delivery.confirmed_ms = Some(self.shared.recorder.now_ms()),
                Some(Some(ResponseError::InvalidRecordState)) => delivery.acknowledgement = None,
                _ => {}
            }
        }
        self.record_held();
        Ok(data.unwrap_or_default())
    }

    fn hold(&mut self, data: PartitionData, start_ms: u64) -> Result<()> {
        ensure!(data.error_code == 0, "the fetch has failed with error code {}", data.error_code);
        let (acquired_ms, lock_end_ms) =
            (self.shared.recorder.now_ms(), start_ms + lock_ms(self.shared) - LOCK_TOLERANCE_MS);
        // The checker reports an acquired record that is missing or unreadable.
        let values = values(data.records.unwrap_or_default()).unwrap_or_default();
        for range in data.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let value = values.get(&offset).copied().unwrap_or(Value::Foreign { digest: 0 });
                let (record, count) =
                    (ShareRecord { partition: self.partition, offset, value }, range.delivery_count as u32);
                self.held.push(Delivery::new(record, count, None, start_ms..acquired_ms, lock_end_ms));
            }
        }
        Ok(())
    }

    fn record_held(&mut self) {
        self.held.drain(..).for_each(|delivery| record(self.shared, ShareEvent::Delivered(delivery)));
    }
}

/// The values of record batches, by offset.
fn values(mut batches: Bytes) -> Result<BTreeMap<i64, Value>> {
    let mut values = BTreeMap::new();
    while !batches.is_empty() {
        let size_bytes = batches.len().min(LENGTH_END_BYTES + usize::try_from(BatchView::parse(&batches)?.length())?);
        for record in RecordBatch::parse(batches.split_to(size_bytes))?.records(BYTES_MAX as usize)? {
            let record = record?;
            values.insert(record.offset.0, Value::of_payload(record.value.as_deref().unwrap_or_default()));
        }
    }
    Ok(values)
}
