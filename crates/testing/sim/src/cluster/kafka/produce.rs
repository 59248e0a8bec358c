//! Produce requests with one batch.

use bytes::Bytes;
use duolog_types::Offset;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

use super::connection::Connection;
use super::failure::{Failure, check};
use super::text;
use crate::cluster::SimCluster;

/// The last version with topic names.
const VERSION: i16 = 12;
const ACKS_ALL: i16 = -1;

impl Connection {
    /// Queues a batch at once. The result is its base offset.
    pub fn produce(
        &self,
        topic: &str,
        partition: i32,
        records: Bytes,
    ) -> impl Future<Output = Result<Offset, Failure>> + use<> {
        let response = self.call(VERSION, &request(topic, partition, records));
        async move { base_offset(&response.await?) }
    }
}

impl SimCluster {
    /// Sends a batch to a node once and returns its base offset.
    pub async fn produce(&self, node: usize, topic: &str, partition: i32, records: Bytes) -> Result<Offset, Failure> {
        base_offset(&self.call(node, VERSION, &request(topic, partition, records)).await?)
    }

    /// Like `produce`, with the attempts of [`Self::retry_request`].
    pub async fn retry_produce(
        &self,
        node: &mut usize,
        topic: &str,
        partition: i32,
        records: Bytes,
    ) -> Result<Offset, Failure> {
        self.retry_request(node, async |node| self.produce(node, topic, partition, records.clone()).await).await
    }
}

pub fn request(topic: &str, partition: i32, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(text(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(ACKS_ALL).with_timeout_ms(2_000).with_topic_data(vec![topic])
}

pub fn base_offset(response: &ProduceResponse) -> Result<Offset, Failure> {
    let partition = &response.responses[0].partition_responses[0];
    check(partition.error_code).map(|()| Offset(partition.base_offset))
}
