//! A batch opens a Kafka transaction only if its marker is still to come, and a marker ends only its own transaction.

use duolog_leader::sequencer::{Item, ItemOutcome, MarkerItem, ProduceError, TransactionalWrite, WaiterId};
use duolog_state::reader;
use duolog_types::TransactionOutcome::{Abort, Commit};
use duolog_types::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerIdentity, TimestampMs, TransactionMarker,
    TransactionNumber, TransactionOutcome, TransactionVersion,
};

use super::cluster::*;

impl Cluster {
    fn write(&mut self, stamp: Stamp, number: Option<u64>) -> WaiterId {
        let write = TransactionalWrite { number: number.map(TransactionNumber), version: TransactionVersion::V1 };
        self.submit_item(0, batch(Some(stamp), 1, 10), None, Some(write), SYNC)
    }

    fn mark(&mut self, id: i64, epoch: i16, number: u64, outcome: TransactionOutcome) -> WaiterId {
        let producer = ProducerIdentity { id: ProducerId(id), epoch: ProducerEpoch(epoch) };
        let marker = TransactionMarker { producer, number: TransactionNumber(number), outcome };
        let waiter = self.new_waiter();
        let item =
            MarkerItem { waiter, partition: tp(0), marker, coordinator_epoch: LeaderEpoch(1), now: TimestampMs(5) };
        let output = self.sequencer.submit(Item::Marker(item));
        self.take(output);
        waiter
    }

    fn result(&self, waiter: WaiterId) -> Result<i64, ProduceError> {
        match self.outcomes[&waiter] {
            ItemOutcome::WaitFor { produced, .. } | ItemOutcome::Done(produced) => Ok(produced.base_offset.0),
            ItemOutcome::Rejected(error) => Err(error),
        }
    }

    fn first_open_offsets(&self) -> Vec<i64> {
        reader::open_transactions(self.machine.tables(), tp(0))
            .unwrap()
            .iter()
            .map(|open| open.first_offset.0)
            .collect()
    }
}

/// Runs a scenario three ways: with each step in flight, applied, or applied before a new leader takes over.
fn in_flight_applied_and_reloaded(scenario: impl Fn(&mut Cluster, &dyn Fn(&mut Cluster))) {
    let elect = |cluster: &mut Cluster| {
        cluster.run_until_idle();
        cluster.elect(cluster.term.0 + 1);
        cluster.run_until_idle();
    };
    let steps: [&dyn Fn(&mut Cluster); 3] = [&Cluster::propose, &Cluster::run_until_idle, &elect];
    for step in steps {
        scenario(&mut Cluster::leading(), step);
    }
}

#[test]
fn late_batch_cannot_reopen_an_ended_transaction() {
    in_flight_applied_and_reloaded(|cluster, step| {
        cluster.write((7, 0, 0), Some(1));
        cluster.mark(7, 0, 1, Commit);
        step(cluster);
        let late = [cluster.write((7, 0, 1), Some(1)), cluster.write((7, 0, 1), None)];
        cluster.run_until_idle();
        assert_eq!(late.map(|late| cluster.result(late)), [Err(ProduceError::TransactionEnded); 2]);
        assert_eq!(cluster.first_open_offsets(), [0; 0]);
    });
}

#[test]
fn repeated_marker_does_not_end_the_next_transaction() {
    in_flight_applied_and_reloaded(|cluster, step| {
        cluster.write((7, 0, 0), Some(1));
        cluster.mark(7, 0, 1, Abort);
        cluster.write((7, 0, 1), Some(2));
        step(cluster);
        let (repeated, next) = (cluster.mark(7, 0, 1, Abort), cluster.write((7, 0, 2), None));
        cluster.run_until_idle();
        assert_eq!([repeated, next].map(|waiter| cluster.result(waiter)), [Ok(1), Ok(3)]);
        assert_eq!(cluster.first_open_offsets(), [2]);
    });
}

#[test]
fn marker_fences_a_producer_that_has_no_batches() {
    in_flight_applied_and_reloaded(|cluster, step| {
        cluster.mark(7, 1, 1, Abort);
        step(cluster);
        let (old, new) = (cluster.submit(0, Some((7, 0, 0)), 1, SYNC), cluster.write((7, 1, 0), Some(2)));
        cluster.run_until_idle();
        let fenced = ProduceError::StaleEpoch { found: ProducerEpoch(0), current: ProducerEpoch(1) };
        assert_eq!([old, new].map(|waiter| cluster.result(waiter)), [Err(fenced), Ok(1)]);
    });
}

#[test]
fn open_transaction_excludes_other_batches_of_its_producer() {
    in_flight_applied_and_reloaded(|cluster, step| {
        cluster.write((7, 0, 0), Some(1));
        step(cluster);
        let others = [cluster.submit(0, Some((7, 0, 1)), 1, SYNC), cluster.write((7, 1, 0), Some(2))];
        cluster.run_until_idle();
        assert_eq!(others.map(|waiter| cluster.result(waiter)), [Err(ProduceError::TransactionOpen); 2]);
    });
}

#[test]
fn aborted_transactions_are_found_by_overlap() {
    let mut cluster = Cluster::leading();
    // Producer 1 spans offsets 0 to 81. Producer 2 aborts 40 short transactions within it, and one after it.
    cluster.write((1, 0, 0), Some(1));
    for number in 1..=41 {
        if number == 41 {
            cluster.mark(1, 0, 1, Abort);
        }
        cluster.write((2, 0, number - 1), Some(number as u64));
        cluster.mark(2, 0, number as u64, Abort);
    }
    cluster.run_until_idle();
    let first_offsets = |from, to| -> Vec<i64> {
        let found = reader::aborted_transactions(cluster.machine.tables(), tp(0), Offset(from)..Offset(to)).unwrap();
        found.iter().map(|aborted| aborted.first_offset.0).collect()
    };
    assert_eq!(first_offsets(0, 1), [0]);
    assert_eq!(first_offsets(2, 4), [1, 3, 0]);
    assert_eq!(first_offsets(81, 82), [0]);
    assert_eq!(first_offsets(82, 84), [82]);
}
