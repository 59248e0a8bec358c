//! Prepares and verdicts in the sequencer and in apply: an id has one record and one verdict, whatever is in flight.

use std::sync::Arc;

use duolog_leader::sequencer::{BatchSteps, DeferredEnd, ProduceError, ProduceItem, WaiterId};
use duolog_record::check_back::{IdHash, Step, Verdict};
use duolog_record::entry::{Address, Deferred, DeferredReason};
use duolog_state::command::{DeferredCommand, PartitionCommand};
use duolog_state::keys::TimerKind;
use duolog_state::rows::CheckBackCounts;
use duolog_state::{Command, EntryKind, TableId, TableReader, reader};
use duolog_types::{FeatureLevel, FlushPolicy, TimestampMs};

use super::cluster::*;

const PREPARE: Step = Step::Prepare { checksum: 1 };
const OTHER_RECORD: Step = Step::Prepare { checksum: 2 };
const COMMIT: Step = Step::Decide(Verdict::Commit);
const ROLLBACK: Step = Step::Decide(Verdict::Rollback);
const KEPT_UNTIL: TimestampMs = TimestampMs(50);

/// Submits the parts of one batch.
fn submit(cluster: &mut Cluster, steps: &[(u8, Step)]) -> Vec<WaiterId> {
    let steps = steps.iter().map(|(id, step)| (IdHash([*id; 16]), *step));
    let batch_steps = Arc::new(BatchSteps::new(steps.clone().map(Some).collect()));
    let submit_part = |((id, step), position)| {
        let waiter = cluster.new_waiter();
        let output = cluster.sequencer.submit(ProduceItem {
            waiter,
            partition: tp(0),
            batch: batch(None, 1, 10),
            deferred: Some(Deferred { reason: DeferredReason::CheckBack(id, step), time: KEPT_UNTIL }),
            split_position: Some(position),
            batch_steps: Some(batch_steps.clone()),
            light_flags: 0,
            transaction: None,
            arrival: TimestampMs(1),
            durability: SYNC,
            allows_sequence_gap: false,
            is_pipelined: false,
            flush: FlushPolicy::Now,
            flush_records: None,
            log_append_time: None,
        });
        cluster.take(output);
        waiter
    };
    steps.zip(0..).map(submit_part).collect()
}

/// Runs a batch to completion. All of its parts must have the same result.
fn run(cluster: &mut Cluster, steps: &[(u8, Step)]) -> Option<ProduceError> {
    let waiters = submit(cluster, steps);
    cluster.propose();
    cluster.run_until_idle();
    let first = cluster.rejection(waiters[0]);
    assert!(waiters.iter().all(|waiter| cluster.rejection(*waiter) == first), "{steps:?}");
    first
}

fn apply(cluster: &mut Cluster, command: &Command) {
    cluster.append(EntryKind::Command, command.encode(FeatureLevel::LATEST));
    cluster.run_until_idle();
}

fn expire(cluster: &mut Cluster, now: TimestampMs) {
    apply(cluster, &Command::Deferred(DeferredCommand::ExpireIds { from: TimestampMs(0), now }));
}

fn counts(cluster: &Cluster) -> CheckBackCounts {
    reader::check_back_counts(cluster.machine.tables()).unwrap()
}

fn committed(cluster: &Cluster) -> Vec<Address> {
    let timers = reader::timers(cluster.machine.tables(), TimerKind::Publication, TimestampMs(0), 10).unwrap();
    timers.iter().map(|timer| timer.address).collect()
}

#[test]
fn taken_id_fails_the_batch_at_every_stage_of_the_earlier_steps() {
    let stages: [fn(&mut Cluster); 3] = [|_| (), Cluster::propose, Cluster::run_until_idle];
    for (earlier, expected) in [
        (&[PREPARE][..], None),
        (&[COMMIT], None),
        (&[OTHER_RECORD], Some(ProduceError::IdInUse { position: 1 })),
        (&[PREPARE, COMMIT], Some(ProduceError::IdDecided { position: 1 })),
        (&[PREPARE, ROLLBACK], Some(ProduceError::IdDecided { position: 1 })),
    ] {
        let earlier: Vec<_> = earlier.iter().map(|step| (1, *step)).collect();
        let later = [(2, PREPARE), (1, PREPARE), (3, PREPARE)];
        for advance in stages {
            let mut cluster = Cluster::leading();
            submit(&mut cluster, &earlier);
            advance(&mut cluster);
            assert_eq!(run(&mut cluster, &later), expected, "{earlier:?}");
            assert_eq!(counts(&cluster).in_doubt == 3, expected.is_none(), "{earlier:?}");
        }
        let in_one_batch = run(&mut Cluster::leading(), &[&earlier[..], &later].concat());
        assert_eq!(in_one_batch.is_some(), expected.is_some(), "{earlier:?}");
    }
}

#[test]
fn step_that_was_lost_with_its_leader_takes_no_id() {
    let mut cluster = Cluster::leading();
    submit(&mut cluster, &[(1, PREPARE), (1, ROLLBACK)]);
    cluster.propose();
    cluster.fail_over(0);
    assert_eq!(run(&mut cluster, &[(1, PREPARE)]), None);
}

#[test]
fn only_committed_records_are_published_and_in_the_order_of_their_verdicts() {
    let mut cluster = Cluster::leading();
    let waiters = submit(&mut cluster, &[(1, PREPARE), (2, PREPARE), (3, PREPARE)]);
    run(&mut cluster, &[(2, COMMIT), (1, COMMIT)]);
    let [second, first, in_doubt] = [0, 1, 2].map(|at| cluster.handle(waiters[at]).unwrap());
    assert_eq!(committed(&cluster), [first.0, second.0]);
    let publish = |after| DeferredEnd::Publish { after };
    let too_early = cluster.end(0, second, publish(Some(first.0)));
    let ends = [publish(None), DeferredEnd::Commit, DeferredEnd::RollBack, DeferredEnd::Recall];
    let without_verdict = ends.map(|end| cluster.end(0, in_doubt, end));
    cluster.end(0, first, publish(None));
    cluster.end(0, second, publish(Some(first.0)));
    cluster.run_until_idle();
    assert_eq!(cluster.rejection(too_early), Some(ProduceError::Unknown));
    assert_eq!(without_verdict.map(|waiter| cluster.rejection(waiter)), [Some(ProduceError::ConflictingEnd); 4]);
    assert_eq!(cluster.references(0), [(0, first.0), (1, second.0)]);
    assert_eq!(committed(&cluster), []);
}

#[test]
fn only_decided_ids_expire() {
    let mut cluster = Cluster::leading();
    run(&mut cluster, &[(1, PREPARE), (2, PREPARE), (1, ROLLBACK)]);
    expire(&mut cluster, TimestampMs(KEPT_UNTIL.0 - 1));
    assert_eq!(run(&mut cluster, &[(1, PREPARE)]), Some(ProduceError::IdDecided { position: 0 }));
    expire(&mut cluster, KEPT_UNTIL);
    assert_eq!(run(&mut cluster, &[(1, PREPARE), (2, COMMIT)]), None);
    assert_eq!(counts(&cluster), CheckBackCounts { in_doubt: 1, committed: 1, rolled_back: 1, ..Default::default() });
}

#[test]
fn deleted_topic_leaves_only_the_totals() {
    let mut cluster = Cluster::leading();
    run(&mut cluster, &[(1, PREPARE), (2, PREPARE), (1, COMMIT)]);
    apply(&mut cluster, &Command::Partitions(PartitionCommand::DeleteTopic { topic_id: TOPIC, catalog_version: 2 }));
    expire(&mut cluster, KEPT_UNTIL);
    assert_eq!(counts(&cluster), CheckBackCounts { committed: 1, ..Default::default() });
    let rows = |table| cluster.machine.tables().scan(table, b"", None, 10).unwrap().len();
    assert_eq!([TableId::PreparedIds, TableId::Timers, TableId::DeferredMessages].map(rows), [1, 0, 0]);
}
