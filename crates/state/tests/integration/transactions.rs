//! The transitions of a transactional id. The expected results are those of Kafka 4.4.0.

use duolog_state::command::{TransactionAction, TransactionResult, TransactionUpdate};
use duolog_state::rows::{Participant, TransactionRow};
use duolog_state::transaction;
use duolog_types::TransactionError::{Concurrent, InvalidProducerIdMapping, InvalidState, NotAdded, ProducerFenced};
use duolog_types::TransactionOutcome::{Abort, Commit};
use duolog_types::TransactionVersion::{V1, V2};
use duolog_types::{
    BrokerGroupId, ProducerEpoch, ProducerId, ProducerIdentity, TimestampMs, TopicId, TopicPartition, TransactionError,
    TransactionNumber, TransactionOutcome, TransactionVersion, TransactionalId,
};

/// A producer id and epoch.
type Pair = (i64, i16);

fn identity((id, epoch): Pair) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// One transactional id. New producer ids count up from 1.
#[derive(Default)]
struct Id {
    row: Option<TransactionRow>,
    last_producer_id: i64,
    has_markers: bool,
}

impl Id {
    /// Producer (1, 0) with an open transaction.
    fn ongoing() -> Self {
        let mut id = Self::default();
        assert_eq!(id.init(None), Ok((1, 0)));
        id.add((1, 0)).unwrap();
        id
    }

    fn run(&mut self, action: TransactionAction) -> Result<Pair, TransactionError> {
        let written =
            self.row.as_ref().and_then(TransactionRow::marker).filter(|_| std::mem::take(&mut self.has_markers));
        let id = TransactionalId("id".to_owned());
        let mut update = TransactionUpdate { id, now: TimestampMs(7), written, new_producer_id: None, action };
        loop {
            let before = self.row.clone();
            let (result, has_changed) = transaction::update(&mut self.row, &update);
            assert_eq!(has_changed, before != self.row);
            match result {
                TransactionResult::Done { producer, .. } => return Ok((producer.id.0, producer.epoch.0)),
                TransactionResult::Rejected(error) => return Err(error),
                TransactionResult::NeedsProducerId => {
                    self.last_producer_id += 1;
                    update.new_producer_id = Some(ProducerId(self.last_producer_id));
                }
            }
        }
    }

    fn init(&mut self, current: Option<Pair>) -> Result<Pair, TransactionError> {
        self.run(TransactionAction::Init { timeout_ms: 1_000, current: current.map(identity) })
    }

    fn add(&mut self, producer: Pair) -> Result<Pair, TransactionError> {
        self.run(TransactionAction::Add { producer: identity(producer), participants: [participant(0)].into() })
    }

    fn end(
        &mut self,
        producer: Pair,
        outcome: TransactionOutcome,
        version: TransactionVersion,
    ) -> Result<Pair, TransactionError> {
        self.run(TransactionAction::End { producer: identity(producer), outcome, version })
    }

    /// Lets the next update complete the prepared transaction. Returns the producer in its marker.
    fn write_markers(&mut self) -> Pair {
        self.has_markers = true;
        let producer = self.row.as_ref().unwrap().marker().unwrap().producer;
        (producer.id.0, producer.epoch.0)
    }
}

fn participant(partition: u32) -> (BrokerGroupId, Participant) {
    (BrokerGroupId(1), Participant::Partition(TopicPartition { topic: TopicId([1; 16]), partition }))
}

#[test]
fn version_1_keeps_the_epoch_and_verifies_partitions() {
    let mut id = Id::ongoing();
    let verify = |partition| TransactionAction::Verify {
        producer: identity((1, 0)),
        participants: [participant(partition)].into(),
    };
    assert_eq!([id.run(verify(0)), id.run(verify(1))], [Ok((1, 0)), Err(NotAdded)]);
    assert_eq!(
        [id.end((2, 0), Commit, V1), id.end((1, 1), Commit, V1)],
        [Err(InvalidProducerIdMapping), Err(ProducerFenced)]
    );
    assert_eq!(id.end((1, 0), Commit, V1), Ok((1, 0)));
    assert_eq!(id.add((1, 0)), Err(Concurrent));
    assert_eq!(id.write_markers(), (1, 0));
    assert_eq!(id.run(verify(0)), Err(NotAdded));
    assert_eq!([id.end((1, 0), Commit, V1), id.end((1, 0), Abort, V1)], [Ok((1, 0)), Err(InvalidState)]);
}

#[test]
fn version_2_bumps_the_epoch_and_recognizes_retries() {
    let mut id = Id::ongoing();
    assert_eq!(id.end((1, 0), Commit, V2), Ok((1, 1)));
    assert_eq!(id.write_markers(), (1, 1));
    assert_eq!([id.end((1, 0), Commit, V2), id.end((1, 0), Abort, V2)], [Ok((1, 1)), Err(InvalidState)]);
    assert_eq!(
        [id.end((1, 1), Commit, V2), id.end((1, 1), Abort, V2)],
        [Err(InvalidState), Ok((1, 2))],
        "nothing added"
    );
    id.write_markers();
    id.add((1, 2)).unwrap();
    assert_eq!(id.end((1, 1), Abort, V2), Err(ProducerFenced), "the next transaction is open");
}

#[test]
fn new_producer_aborts_and_fences_its_predecessor() {
    let mut id = Id::ongoing();
    assert_eq!(id.init(None), Err(Concurrent));
    assert_eq!(id.write_markers(), (1, 1));
    assert_eq!(id.init(Some((1, 0))), Err(ProducerFenced));
    assert_eq!(id.init(None), Ok((1, 2)));
    assert_eq!([id.add((1, 0)), id.end((1, 0), Abort, V1), id.end((1, 0), Abort, V2)], [Err(ProducerFenced); 3]);
}

#[test]
fn producer_recovers_from_a_timeout_but_cannot_commit() {
    let mut id = Id::ongoing();
    assert!(
        id.row
            .as_ref()
            .is_some_and(|row| row.has_timed_out(TimestampMs(1_008)) && !row.has_timed_out(TimestampMs(1_007)))
    );
    id.run(TransactionAction::Abort(TransactionNumber(1))).unwrap();
    id.write_markers();
    assert_eq!([id.end((1, 0), Commit, V1), id.end((1, 0), Abort, V1)], [Err(ProducerFenced); 2]);
    assert_eq!([id.end((1, 0), Commit, V2), id.end((1, 0), Abort, V2)], [Err(InvalidState), Ok((1, 1))]);
    assert_eq!(id.init(Some((1, 0))), Ok((1, 1)));
    id.add((1, 1)).unwrap();
    id.run(TransactionAction::Abort(TransactionNumber(1))).unwrap();
    assert_eq!(id.end((1, 1), Commit, V1), Ok((1, 1)), "a late abort spares the next transaction");
    assert_eq!(id.run(TransactionAction::Abort(TransactionNumber(2))), Err(InvalidState));
}

#[test]
fn exhausted_epoch_continues_with_a_new_producer_id() {
    let last = (1, i16::MAX - 1);
    let mut id = Id::ongoing();
    id.row.as_mut().unwrap().producer = identity(last);
    assert_eq!(id.end(last, Commit, V2), Ok((2, 0)));
    assert_eq!(id.write_markers(), (1, i16::MAX));
    assert_eq!([id.end(last, Commit, V2), id.add(last), id.add((2, 0))], [Ok((2, 0)), Err(ProducerFenced), Ok((2, 0))]);
}

#[test]
fn only_an_idle_unchanged_id_expires() {
    let mut id = Id::ongoing();
    id.run(TransactionAction::Expire(TimestampMs(7))).unwrap();
    id.end((1, 0), Commit, V1).unwrap();
    id.write_markers();
    id.run(TransactionAction::Expire(TimestampMs(6))).unwrap();
    assert!(id.row.is_some());
    id.run(TransactionAction::Expire(TimestampMs(7))).unwrap();
    assert_eq!(id.add((1, 0)), Err(InvalidProducerIdMapping));
}
