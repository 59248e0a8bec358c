//! The requests of a transactional producer.

use duolog_record::BatchBuilder;
use duolog_types::{ProducerEpoch, TimestampMs};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;

use super::names::{group, name, text};
use super::{Client, TestNode, eventually};

pub fn id(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

pub fn init(name: &str) -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(Some(id(name))).with_transaction_timeout_ms(600_000)
}

#[derive(Default)]
pub struct Producer {
    pub name: String,
    pub id: ProducerId,
    pub epoch: i16,
}

impl Producer {
    /// Starts a new epoch of a transactional id.
    pub async fn new(client: &mut Client, name: &str) -> Self {
        let response = client.call(5, init(name)).await;
        assert_eq!(response.error_code, 0);
        Self { name: name.to_owned(), id: response.producer_id, epoch: response.producer_epoch }
    }

    pub fn bump(&self) -> InitProducerIdRequest {
        init(&self.name).with_producer_id(self.id).with_producer_epoch(self.epoch)
    }

    pub fn add_partitions(&self, topics: &[&str], partitions: &[i32]) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default().with_partitions(partitions.to_vec());
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id(&self.name))
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.iter().map(|of| topic.clone().with_name(name(of))).collect())
    }

    /// Adds group "g".
    pub fn add_offsets(&self) -> AddOffsetsToTxnRequest {
        let request = AddOffsetsToTxnRequest::default().with_transactional_id(id(&self.name)).with_group_id(group("g"));
        request.with_producer_id(self.id).with_producer_epoch(self.epoch)
    }

    /// The first batch of the epoch, for partition 0 of topic "t".
    pub fn produce(&self, timestamps: &[i64]) -> ProduceRequest {
        let (producer_id, epoch) = (duolog_types::ProducerId(self.id.0), ProducerEpoch(self.epoch));
        let mut batch = BatchBuilder::new().producer(producer_id, epoch, 0).transactional();
        for timestamp in timestamps {
            batch.push(TimestampMs(*timestamp), None, Some(b"r")).unwrap();
        }
        let partition = PartitionProduceData::default().with_records(Some(batch.build().unwrap().into_bytes()));
        let topic = TopicProduceData::default().with_name(name("t")).with_partition_data(vec![partition]);
        ProduceRequest::default().with_transactional_id(Some(id(&self.name))).with_acks(-1).with_topic_data(vec![topic])
    }

    /// Commits an offset of group "g" in partition 0 of topic "t".
    pub fn commit_offset(&self) -> TxnOffsetCommitRequest {
        let partitions = vec![TxnOffsetCommitRequestPartition::default()];
        let topic = TxnOffsetCommitRequestTopic::default().with_name(name("t")).with_partitions(partitions);
        let request = TxnOffsetCommitRequest::default().with_transactional_id(id(&self.name)).with_group_id(group("g"));
        request.with_producer_id(self.id).with_producer_epoch(self.epoch).with_topics(vec![topic])
    }

    pub fn end(&self, is_commit: bool) -> EndTxnRequest {
        let request = EndTxnRequest::default().with_transactional_id(id(&self.name)).with_committed(is_commit);
        request.with_producer_id(self.id).with_producer_epoch(self.epoch)
    }

    /// Waits until the transaction is in a state, by Kafka's name.
    pub async fn wait_for(&self, node: &TestNode, state: &str) {
        let describe = || node.transactions().describe_txn(duolog_types::TransactionalId(self.name.clone()));
        eventually(state, || node.run(describe()).unwrap().phase.name() == state).await;
    }
}
