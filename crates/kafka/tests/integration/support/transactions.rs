//! Transactions of the fake broker. The transactional id selects the result, and nothing is stored.

use duolog_broker::BrokerError;
use duolog_broker::api::{
    Acks, BrokerApi, GroupId, ItemResult, NodeView, OffsetCommits, ProducePartition, Produced, TopicRef,
    TransactionApi, TransactionPhase, TransactionView, TransactionalProducer,
};
use duolog_types::{
    ProducerEpoch, ProducerId, ProducerIdentity, TimestampMs, TransactionError, TransactionOutcome, TransactionVersion,
    TransactionalId,
};

use super::{FakeBroker, node};

fn check(id: &TransactionalId) -> ItemResult<()> {
    match id.0.as_str() {
        "fenced" => Err(TransactionError::ProducerFenced.into()),
        "concurrent" => Err(TransactionError::Concurrent.into()),
        "loading" => Err(BrokerError::CoordinatorLoading),
        "lost" => Err(BrokerError::CoordinatorNotAvailable),
        "leaderless" => Err(BrokerError::LeaderNotAvailable),
        "deposed" => Err(BrokerError::NotLeader { leader: None, epoch: None }),
        "slow" => Err(BrokerError::RequestTimedOut("no quorum".to_owned())),
        "full" => Err(BrokerError::Storage("the disk is full".to_owned())),
        _ => Ok(()),
    }
}

/// The producer "not-added" has added nothing to its transaction.
fn check_write(id: &TransactionalId, version: TransactionVersion) -> ItemResult<()> {
    if id.0 == "not-added" && version == TransactionVersion::V1 {
        return Err(TransactionError::NotAdded.into());
    }
    check(id)
}

fn bumped(ProducerIdentity { id, epoch }: ProducerIdentity) -> ProducerIdentity {
    ProducerIdentity { id, epoch: ProducerEpoch(epoch.0.wrapping_add(1)) }
}

fn view(id: &str, producer_id: i64, phase: TransactionPhase, partitions: &[(&str, u32)]) -> TransactionView {
    let identity = ProducerIdentity { id: ProducerId(producer_id), epoch: ProducerEpoch(2) };
    TransactionView {
        producer: TransactionalProducer { id: TransactionalId(id.to_owned()), identity },
        phase,
        timeout_ms: 60_000,
        started: Some(TimestampMs(77)),
        partitions: partitions.iter().map(|(topic, index)| ((*topic).to_owned(), *index)).collect(),
        groups: Vec::new(),
    }
}

impl TransactionApi for FakeBroker {
    fn find_txn_coordinator(&self, id: &TransactionalId) -> ItemResult<NodeView> {
        check(id).map(|()| node(1))
    }

    async fn init_txn_producer(
        &self,
        id: TransactionalId,
        _: i32,
        current: Option<ProducerIdentity>,
    ) -> ItemResult<ProducerIdentity> {
        self.count_change();
        check(&id)?;
        Ok(current.map_or(ProducerIdentity { id: ProducerId(5_000), epoch: ProducerEpoch(0) }, bumped))
    }

    async fn add_partitions_to_txn(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<(TopicRef, i32)>,
    ) -> Vec<ItemResult<()>> {
        self.count_change();
        partitions.iter().map(|(topic, index)| self.with_partition(topic, *index, |_| check(&producer.id))).collect()
    }

    async fn add_offsets_to_txn(&self, producer: TransactionalProducer, _: GroupId) -> ItemResult<()> {
        self.count_change();
        check(&producer.id)
    }

    async fn produce_in_txn(
        &self,
        id: TransactionalId,
        version: TransactionVersion,
        partitions: Vec<ProducePartition>,
        acks: Acks,
    ) -> Vec<ItemResult<Produced>> {
        self.count_change();
        match check_write(&id, version) {
            Ok(()) => self.produce(partitions, acks).await,
            Err(error) => vec![Err(error); partitions.len()],
        }
    }

    async fn commit_offsets_in_txn(
        &self,
        producer: TransactionalProducer,
        version: TransactionVersion,
        request: OffsetCommits,
    ) -> Vec<ItemResult<()>> {
        self.count_change();
        vec![check_write(&producer.id, version); request.partitions.len()]
    }

    /// The producer "empty" can only abort.
    async fn end_txn(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        version: TransactionVersion,
    ) -> ItemResult<ProducerIdentity> {
        self.count_change();
        check(&producer.id)?;
        if producer.id.0 == "empty" && (outcome, version) != (TransactionOutcome::Abort, TransactionVersion::V2) {
            return Err(TransactionError::InvalidState.into());
        }
        Ok(bumped(producer.identity))
    }

    async fn describe_txn(&self, id: TransactionalId) -> ItemResult<TransactionView> {
        check(&id)?;
        let found = self.list_txns().await?.into_iter().find(|view| view.producer.id == id);
        Ok(found.ok_or(TransactionError::NotFound)?)
    }

    async fn list_txns(&self) -> ItemResult<Vec<TransactionView>> {
        Ok(vec![
            view("open", 1, TransactionPhase::Ongoing, &[("a", 0), ("a", 2), ("b", 1)]),
            view("done", 2, TransactionPhase::Complete(TransactionOutcome::Commit), &[]),
        ])
    }

    async fn abort_txn(&self, topic: TopicRef, partition: i32, _: ProducerIdentity) -> ItemResult<()> {
        self.count_change();
        self.with_partition(&topic, partition, |_| Ok(()))
    }
}
