//! Fetch requests, and the records in their responses. No request names a leader epoch, so only the leader serves it.

use std::collections::BTreeSet;

use bytes::Bytes;
use duolog_checker::history::{PartitionKey, Value};
use duolog_record::{BatchView, Record, RecordBatch};
use duolog_types::LeaderEpoch;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::failure::{Failure, check};
use super::text;
use crate::cluster::{SimCluster, value_of};

/// The last version with topic names.
const VERSION: i16 = 12;
const BYTES_MAX: i32 = 1 << 20;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// A batch's length field counts the bytes after this position.
const LENGTH_END_BYTES: usize = 12;
/// The key of an abort marker: version 0 and type 0.
const ABORT_KEY: [u8; 4] = [0; 4];

/// The result of a `read_uncommitted` fetch.
pub struct Read {
    /// The offset at which the log diverges from the reader's.
    pub diverging: Option<i64>,
    /// The records with their leader epochs. Empty at the end of the log.
    pub records: Vec<(Record, LeaderEpoch)>,
    pub high_watermark: i64,
    pub log_start_offset: i64,
}

impl Read {
    /// Decodes the response to a fetch at offset `from`.
    pub fn new(data: &PartitionData, from: i64) -> Self {
        let mut records = Vec::new();
        for batch in split_batches(data.records.clone()) {
            let epoch = batch.view().leader_epoch();
            records.extend(
                records_of(&batch).into_iter().filter(|record| record.offset.0 >= from).map(|record| (record, epoch)),
            );
        }
        let diverging = Some(data.diverging_epoch.end_offset).filter(|offset| *offset >= 0);
        Self { diverging, records, high_watermark: data.high_watermark, log_start_offset: data.log_start_offset }
    }

    /// Offsets and values.
    pub fn values(&self) -> impl Iterator<Item = (i64, Value)> + '_ {
        self.records.iter().map(|(record, _)| (record.offset.0, value_of(record)))
    }
}

/// The result of a `read_committed` fetch.
pub struct Fetched {
    /// Without markers and aborted records.
    pub records: Vec<Record>,
    /// The offset of the next fetch.
    pub end_offset: i64,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

impl SimCluster {
    /// Reads a partition of one of the run's topics.
    pub async fn read(&self, node: usize, partition_key: PartitionKey, from: i64) -> Result<Read, Failure> {
        self.read_after(node, partition_key, from, None).await
    }

    /// Like `read`, with the leader epoch of the previous record.
    pub async fn read_after(
        &self,
        node: usize,
        partition_key: PartitionKey,
        from: i64,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Read, Failure> {
        let partition =
            fetch_partition(partition_key.partition, from).with_last_fetched_epoch(epoch.map_or(-1, |epoch| epoch.0));
        Ok(Read::new(&self.fetch(node, self.topic_name(partition_key), partition, READ_UNCOMMITTED).await?, from))
    }

    /// Reads a partition of any topic.
    pub async fn read_topic(&self, node: usize, topic: &str, partition: i32, from: i64) -> Result<Read, Failure> {
        Ok(Read::new(&self.fetch(node, topic, fetch_partition(partition, from), READ_UNCOMMITTED).await?, from))
    }

    /// Skips aborted batches as Kafka's consumers do: from an aborted transaction's first offset to its producer's next abort marker.
    pub async fn read_committed(
        &self,
        node: usize,
        topic: &str,
        partition: i32,
        from: i64,
    ) -> Result<Fetched, Failure> {
        let data = self.fetch(node, topic, fetch_partition(partition, from), READ_COMMITTED).await?;
        let PartitionData { log_start_offset, last_stable_offset, high_watermark, .. } = data;
        let (mut aborted, mut aborting) = (data.aborted_transactions.unwrap_or_default(), BTreeSet::new());
        let (mut records, mut end_offset) = (Vec::new(), from);
        for batch in split_batches(data.records) {
            let (view, producer_id) = (batch.view(), batch.view().producer_id().0);
            end_offset = batch.end_offset().0;
            let started = aborted.extract_if(.., |aborted| aborted.first_offset < end_offset);
            aborting.extend(started.map(|aborted| aborted.producer_id.0));
            if view.is_control() {
                if records_of(&batch).iter().any(|marker| marker.key.as_deref() == Some(&ABORT_KEY[..])) {
                    aborting.remove(&producer_id);
                }
            } else if !aborting.contains(&producer_id) {
                records.extend(records_of(&batch));
            }
        }
        Ok(Fetched { records, end_offset, log_start_offset, last_stable_offset, high_watermark })
    }

    async fn fetch(
        &self,
        node: usize,
        topic: &str,
        partition: FetchPartition,
        isolation: i8,
    ) -> Result<PartitionData, Failure> {
        let index = partition.partition;
        let topics = vec![FetchTopic::default().with_topic(text(topic)).with_partitions(vec![partition])];
        let mut response = self.call(node, VERSION, &fetch_request(topics).with_isolation_level(isolation)).await?;
        check(response.error_code)?;
        let data = response.responses.remove(0).partitions.remove(0);
        if data.error_code == ResponseError::OffsetOutOfRange.code() {
            return Err(Failure::OutOfRange { start: self.log_start_offset(node, topic, index).await? });
        }
        check(data.error_code).map(|()| data)
    }
}

/// A short long poll without a session.
pub fn fetch_request(topics: Vec<FetchTopic>) -> FetchRequest {
    FetchRequest::default().with_max_wait_ms(200).with_min_bytes(1).with_max_bytes(BYTES_MAX).with_topics(topics)
}

pub fn fetch_partition(partition: i32, from: i64) -> FetchPartition {
    FetchPartition::default().with_partition(partition).with_fetch_offset(from).with_partition_max_bytes(BYTES_MAX)
}

pub fn split_batches(records: Option<Bytes>) -> Vec<RecordBatch> {
    let (mut bytes, mut batches) = (records.unwrap_or_default(), Vec::new());
    while !bytes.is_empty() {
        let length = BatchView::parse(&bytes).expect("a node sends whole batches").length();
        let batch = RecordBatch::parse(bytes.split_to(LENGTH_END_BYTES + length as usize));
        batches.push(batch.expect("a batch that was stored"));
    }
    batches
}

pub fn records_of(batch: &RecordBatch) -> Vec<Record> {
    let records = batch.records(BYTES_MAX as usize).expect("a batch that was stored");
    records.map(|record| record.expect("a record that was stored")).collect()
}
