//! Produce: record batches to the leaders of partitions.

use std::collections::BTreeMap;

use duolog_record::RecordBatch;
use duolog_types::{ProducerEpoch, ProducerId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TopicName};

use super::{Api, Client, ClientError, api, check, partition_label, text};

const PRODUCE: Api = api("Produce", 8, 9);
const INIT_PRODUCER_ID: Api = api("InitProducerId", 0, 4);

const ACKS_ALL: i16 = -1;

/// A batch that was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: i64,
}

impl Client {
    /// Obtains a producer id for idempotent writes.
    ///
    /// # Errors
    /// No node is reachable.
    pub async fn init_producer_id(&self) -> Result<(ProducerId, ProducerEpoch), ClientError> {
        self.with_retries(|| async {
            let request = |_version| {
                InitProducerIdRequest::default()
                    .with_transactional_id(None)
                    .with_transaction_timeout_ms(60_000)
                    .with_producer_id((-1).into())
                    .with_producer_epoch(-1)
            };
            let response = self.call_any(INIT_PRODUCER_ID, self.attempt(), request).await?;
            check(|| "failed to obtain a producer id".to_owned(), response.error_code, None)?;
            Ok((ProducerId(response.producer_id.0), ProducerEpoch(response.producer_epoch)))
        })
        .await
    }

    /// Appends a batch and returns at the ack point of the topic's durability. Retries at the current leader until the
    /// batch is acknowledged or permanently rejected.
    ///
    /// # Errors
    /// The batch is rejected, or not acknowledged within the timeout. After a timeout it may or may not be stored.
    pub async fn append(&self, topic: &str, partition: i32, batch: &RecordBatch) -> Result<Appended, ClientError> {
        self.with_retries(|| self.try_append(topic, partition, batch)).await
    }

    /// Like [`Self::append`], without retries.
    ///
    /// # Errors
    /// The batch is not acknowledged. The next call looks the leader up again.
    pub async fn try_append(&self, topic: &str, partition: i32, batch: &RecordBatch) -> Result<Appended, ClientError> {
        let result = self.append_once(topic, partition, batch).await;
        if result.is_err() {
            self.leaders.lock().remove(&(topic.to_owned(), partition));
        }
        result
    }

    async fn append_once(&self, topic: &str, partition: i32, batch: &RecordBatch) -> Result<Appended, ClientError> {
        let leader = self.leader(topic, partition).await?;
        let timeout_ms = i32::try_from(self.attempt().as_millis() * 3 / 4).unwrap_or(i32::MAX);
        let request = |_version| {
            let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.bytes().clone()));
            let topic = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![data]);
            ProduceRequest::default().with_acks(ACKS_ALL).with_timeout_ms(timeout_ms).with_topic_data(vec![topic])
        };
        let response = self.call_node(leader, PRODUCE, self.attempt(), request).await?;
        let reply = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let Some(reply) = reply else {
            return Err(ClientError::NoLeader { what: partition_label(topic, partition) });
        };
        check(|| partition_label(topic, partition), reply.error_code, reply.error_message.as_ref())?;
        Ok(Appended { base_offset: reply.base_offset })
    }

    /// The leaders of a topic's partitions; those without one are left out.
    ///
    /// # Errors
    /// The topic is unknown, or no node is reachable.
    pub async fn leaders(&self, topic: &str) -> Result<BTreeMap<i32, i32>, ClientError> {
        let info = self.topic(topic).await?;
        Ok(info.partitions.iter().filter_map(|p| Some((p.partition, p.leader?))).collect())
    }

    async fn leader(&self, topic: &str, partition: i32) -> Result<i32, ClientError> {
        let key = (topic.to_owned(), partition);
        if let Some(leader) = self.leaders.lock().get(&key) {
            return Ok(*leader);
        }
        let info = self.topic(topic).await?;
        let known = info.partitions.iter().find(|known| known.partition == partition);
        let known = known.ok_or_else(|| {
            let message = format!("the topic has partitions 0 to {}", info.partitions.len().saturating_sub(1));
            // Not UNKNOWN_TOPIC_OR_PARTITION, which is retriable.
            ClientError::rejected(partition_label(topic, partition), ResponseError::InvalidPartitions, Some(&message))
        })?;
        let leader = known.leader.ok_or_else(|| ClientError::NoLeader { what: partition_label(topic, partition) })?;
        self.leaders.lock().insert(key, leader);
        Ok(leader)
    }
}
