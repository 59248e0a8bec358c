//! The front-end interface to Kafka transactions. RocketMQ's are in [`super::messages`].

use duolog_types::{ProducerIdentity, TimestampMs, TransactionOutcome, TransactionVersion, TransactionalId};
use serde::{Deserialize, Serialize};

use super::{
    Acks, GroupId, ItemResult, NodeView, OffsetCommits, ProducePartition, Produced, TopicRef, TransactionPhase,
};

/// The producer that a request names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalProducer {
    /// Its transactional id.
    pub id: TransactionalId,
    /// Its producer id and epoch.
    pub identity: ProducerIdentity,
}

/// A transactional id and its current or last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionView {
    /// The current producer.
    pub producer: TransactionalProducer,
    /// The state.
    pub phase: TransactionPhase,
    /// The timeout of its transactions, in milliseconds.
    pub timeout_ms: i32,
    /// When the transaction began.
    pub started: Option<TimestampMs>,
    /// The partitions of an ongoing or prepared transaction, by topic name and number.
    pub partitions: Vec<(String, u32)>,
    /// The consumer groups whose offsets it commits.
    pub groups: Vec<GroupId>,
}

/// Kafka transactions (KIP-98, KIP-890).
///
/// The requests for the coordinator fail with `NotCoordinator`, `CoordinatorLoading` or `CoordinatorNotAvailable`
/// unless this node coordinates the id. Any request may fail with `Transaction`. A request that arrives while the
/// previous transaction is ending waits for up to a second, and then fails with `TransactionError::Concurrent`.
pub trait TransactionApi {
    /// The node that coordinates a transactional id.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable`; `InvalidRequest` if the id is too long.
    fn find_txn_coordinator(&self, id: &TransactionalId) -> ItemResult<NodeView>;

    /// Starts a new epoch, which fences earlier producers and aborts their open transaction. `current` is set by a
    /// running producer that bumps its own epoch (KIP-360). An empty id is an `InvalidRequest`.
    fn init_txn_producer(
        &self,
        id: TransactionalId,
        timeout_ms: i32,
        current: Option<ProducerIdentity>,
    ) -> impl Future<Output = ItemResult<ProducerIdentity>> + Send;

    /// Adds all partitions to the transaction, or none. Results in order.
    fn add_partitions_to_txn(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<(TopicRef, i32)>,
    ) -> impl Future<Output = Vec<ItemResult<()>>> + Send;

    /// Adds a consumer group's offsets to the transaction.
    fn add_offsets_to_txn(
        &self,
        producer: TransactionalProducer,
        group: GroupId,
    ) -> impl Future<Output = ItemResult<()>> + Send;

    /// Like [`super::BrokerApi::produce`], for a request with a transactional id. It goes to the partition leader.
    /// Requests of one id are sequenced in the order of their first polls. `CoordinatorNotAvailable` means that the
    /// leader could not reach the coordinator, and that nothing was stored.
    fn produce_in_txn(
        &self,
        id: TransactionalId,
        version: TransactionVersion,
        partitions: Vec<ProducePartition>,
        acks: Acks,
    ) -> impl Future<Output = Vec<ItemResult<Produced>>> + Send;

    /// Like [`super::BrokerApi::commit_offsets`], but the offsets take effect only if the transaction commits. It goes
    /// to the group coordinator.
    fn commit_offsets_in_txn(
        &self,
        producer: TransactionalProducer,
        version: TransactionVersion,
        request: OffsetCommits,
    ) -> impl Future<Output = Vec<ItemResult<()>>> + Send;

    /// Commits or aborts the transaction. Returns the identity for the next one, once the decision is committed. The
    /// markers follow.
    fn end_txn(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        version: TransactionVersion,
    ) -> impl Future<Output = ItemResult<ProducerIdentity>> + Send;

    /// Describes a transactional id. An unknown id is `TransactionError::NotFound`.
    fn describe_txn(&self, id: TransactionalId) -> impl Future<Output = ItemResult<TransactionView>> + Send;

    /// The transactional ids that this node coordinates.
    fn list_txns(&self) -> impl Future<Output = ItemResult<Vec<TransactionView>>> + Send;

    /// Aborts the transaction that a producer has open in a partition that this node leads (KIP-664). The whole
    /// transaction is aborted, in all its partitions, and the producer is fenced. Succeeds if there is none.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`; `TransactionError::InvalidState` if its commit is already decided.
    fn abort_txn(
        &self,
        topic: TopicRef,
        partition: i32,
        producer: ProducerIdentity,
    ) -> impl Future<Output = ItemResult<()>> + Send;
}
