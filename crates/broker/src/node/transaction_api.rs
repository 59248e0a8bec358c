//! [`TransactionApi`] of a node's broker.

use duolog_record::group::GroupId;
use duolog_types::{ProducerIdentity, TransactionOutcome, TransactionVersion, TransactionalId};
use futures_util::FutureExt;

use crate::api::{
    Acks, ItemResult, NodeView, OffsetCommits, ProducePartition, Produced, TopicRef, TransactionApi, TransactionView,
    TransactionalProducer,
};
use crate::metadata::routing::transaction_coordinator;
use crate::node::broker::Broker;
use crate::transaction::{admin, coordinator, writes};

impl Broker {
    /// Aborts the ongoing transaction of an id that this node coordinates, and fences its producer. It also succeeds if
    /// the id's last transaction was aborted.
    ///
    /// # Errors
    /// As [`TransactionApi::describe_txn`]; `TransactionError::InvalidState` if there is nothing to abort.
    pub async fn abort_transactional_id(&self, id: TransactionalId) -> ItemResult<()> {
        admin::abort_id(&self.0.transactions, id).await
    }
}

impl TransactionApi for Broker {
    fn find_txn_coordinator(&self, id: &TransactionalId) -> ItemResult<NodeView> {
        self.coordinator_node(transaction_coordinator(&self.0.metadata.catalog(), id)?)
    }

    fn init_txn_producer(
        &self,
        id: TransactionalId,
        timeout_ms: i32,
        current: Option<ProducerIdentity>,
    ) -> impl Future<Output = ItemResult<ProducerIdentity>> {
        coordinator::init_producer(&self.0.transactions, id, timeout_ms, current).boxed()
    }

    fn add_partitions_to_txn(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<(TopicRef, i32)>,
    ) -> impl Future<Output = Vec<ItemResult<()>>> {
        coordinator::add_partitions(&self.0.transactions, producer, partitions).boxed()
    }

    fn add_offsets_to_txn(
        &self,
        producer: TransactionalProducer,
        group: GroupId,
    ) -> impl Future<Output = ItemResult<()>> {
        coordinator::add_offsets(&self.0.transactions, producer, group).boxed()
    }

    async fn produce_in_txn(
        &self,
        id: TransactionalId,
        version: TransactionVersion,
        partitions: Vec<ProducePartition>,
        acks: Acks,
    ) -> Vec<ItemResult<Produced>> {
        writes::produce(&self.0.transactions, id, version, partitions, acks).await
    }

    fn commit_offsets_in_txn(
        &self,
        producer: TransactionalProducer,
        version: TransactionVersion,
        request: OffsetCommits,
    ) -> impl Future<Output = Vec<ItemResult<()>>> {
        writes::commit_offsets(&self.0.transactions, producer, version, request).boxed()
    }

    fn end_txn(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        version: TransactionVersion,
    ) -> impl Future<Output = ItemResult<ProducerIdentity>> {
        coordinator::end(&self.0.transactions, producer, outcome, version).boxed()
    }

    fn describe_txn(&self, id: TransactionalId) -> impl Future<Output = ItemResult<TransactionView>> {
        admin::describe(&self.0.transactions, id).boxed()
    }

    fn list_txns(&self) -> impl Future<Output = ItemResult<Vec<TransactionView>>> {
        admin::list(&self.0.transactions).boxed()
    }

    fn abort_txn(
        &self,
        topic: TopicRef,
        partition: i32,
        producer: ProducerIdentity,
    ) -> impl Future<Output = ItemResult<()>> {
        async move { admin::abort(&self.0.transactions, &topic, partition, producer).await }.boxed()
    }
}
