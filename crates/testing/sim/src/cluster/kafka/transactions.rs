//! The requests of idempotent and transactional producers. Each function makes one attempt at one node.

use bytes::Bytes;
use duolog_record::BatchBuilder;
use duolog_types::{Offset, ProducerEpoch, ProducerId, ProducerIdentity, TransactionOutcome, TransactionVersion};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
    WriteTxnMarkersRequest,
};

use super::failure::{Failure, check};
use super::{produce, text};
use crate::cluster::SimCluster;

/// A transactional producer in one epoch.
#[derive(Clone)]
pub struct TransactionalProducer {
    cluster: SimCluster,
    id: String,
    pub identity: ProducerIdentity,
    pub version: TransactionVersion,
}

impl SimCluster {
    /// Gets the identity of a new idempotent producer.
    pub async fn init_producer(&self, node: usize) -> Result<ProducerIdentity, Failure> {
        self.init(node, &InitProducerIdRequest::default().with_transactional_id(None)).await
    }

    /// Starts an epoch in transaction version 2. `current` is the identity to bump.
    pub async fn init_transactions(
        &self,
        node: usize,
        id: &str,
        timeout_ms: i32,
        current: Option<ProducerIdentity>,
    ) -> Result<TransactionalProducer, Failure> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(id)))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(current.map_or(-1, |current| current.id.0).into())
            .with_producer_epoch(current.map_or(-1, |current| current.epoch.0));
        let identity = self.init(node, &request).await?;
        Ok(TransactionalProducer {
            cluster: self.clone(),
            id: id.to_owned(),
            identity,
            version: TransactionVersion::V2,
        })
    }

    async fn init(&self, node: usize, request: &InitProducerIdRequest) -> Result<ProducerIdentity, Failure> {
        let response = self.call(node, 5, request).await?;
        check(response.error_code).map(|()| identity(response.producer_id.0, response.producer_epoch))
    }
}

impl TransactionalProducer {
    pub fn batch_builder(&self, sequence: i32) -> BatchBuilder {
        BatchBuilder::new().producer(self.identity.id, self.identity.epoch, sequence).transactional()
    }

    /// Adds partitions in version 1. Those of one topic must be adjacent.
    pub async fn add_partitions(&self, node: usize, partitions: &[(&str, i32)]) -> Result<(), Failure> {
        let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
            let indexes = of_topic.iter().map(|(_, index)| *index).collect();
            AddPartitionsToTxnTopic::default().with_name(text(of_topic[0].0)).with_partitions(indexes)
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.id))
            .with_v3_and_below_producer_id(self.identity.id.0.into())
            .with_v3_and_below_producer_epoch(self.identity.epoch.0)
            .with_v3_and_below_topics(topics.collect());
        let topics = self.cluster.call(node, 3, &request).await?.results_by_topic_v3_and_below;
        topics.iter().flat_map(|topic| &topic.results_by_partition).try_for_each(|of| check(of.partition_error_code))
    }

    /// Adds a consumer group in version 1.
    pub async fn add_group(&self, node: usize, group: &str) -> Result<(), Failure> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(&self.id))
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.0)
            .with_group_id(text(group));
        check(self.cluster.call(node, 4, &request).await?.error_code)
    }

    pub async fn produce(&self, node: usize, topic: &str, partition: i32, records: &Bytes) -> Result<Offset, Failure> {
        let request = produce::request(topic, partition, records.clone()).with_transactional_id(Some(text(&self.id)));
        produce::base_offset(&self.cluster.call(node, self.api_version(12), &request).await?)
    }

    pub async fn commit_offset(
        &self,
        node: usize,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<(), Failure> {
        let partition =
            TxnOffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(text(topic)).with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(text(&self.id))
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.0)
            .with_group_id(text(group))
            .with_topics(vec![topic]);
        check(self.cluster.call(node, self.api_version(5), &request).await?.topics[0].partitions[0].error_code)
    }

    /// Returns the identity for the next transaction.
    pub async fn end(&self, node: usize, outcome: TransactionOutcome) -> Result<ProducerIdentity, Failure> {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(&self.id))
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.0)
            .with_committed(outcome == TransactionOutcome::Commit);
        let response = self.cluster.call(node, self.api_version(5), &request).await?;
        check(response.error_code).map(|()| match self.version {
            TransactionVersion::V1 => self.identity,
            TransactionVersion::V2 => identity(response.producer_id.0, response.producer_epoch),
        })
    }

    /// Aborts the transaction as an operator does.
    pub async fn force_abort(&self, node: usize, topic: &str, partition: i32) -> Result<(), Failure> {
        let topic = WritableTxnMarkerTopic::default().with_name(text(topic)).with_partition_indexes(vec![partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.0)
            .with_topics(vec![topic]);
        let response =
            self.cluster.call(node, 1, &WriteTxnMarkersRequest::default().with_markers(vec![marker])).await?;
        check(response.markers[0].topics[0].partitions[0].error_code)
    }

    /// The version of a request selects the transaction version (KIP-890).
    fn api_version(&self, first_of_v2: i16) -> i16 {
        first_of_v2 - i16::from(self.version == TransactionVersion::V1)
    }
}

fn identity(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}
