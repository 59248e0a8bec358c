//! Producers of half messages. Some end their transactions immediately; others leave them to a transaction check. The
//! resolution depends only on the message, so any producer can respond to a check.

use std::time::Duration;

use duolog_broker::api::messages::{DeferredHandle, Delivery, Resolution, TransactionCheck};
use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{End, Form, MessageEvent, Outcome};
use duolog_checker::ledger::Obligation;
use duolog_simulator::Random;
use duolog_types::TimestampMs;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::send::{Attempt, Letter, send};
use super::{PARTITIONS, digest, pace};
use crate::cluster::{Failure, PAUSE, value_of};
use crate::workload::{Clients, Phase, wall_now};

const PRODUCERS_PER_TOPIC: u32 = 3;
const PER_SECOND: u64 = 4;
/// The delay before the first transaction check.
const CHECK_AFTER_MS: i64 = 1_500;
/// If the outcome of ending a transaction is still unknown after this time, it is left to a check.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between polls for due transaction checks.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// One in this many checks is dropped.
const DROP_ONE_IN: u64 = 10;

/// An open transaction.
#[derive(Clone, Copy)]
struct Open {
    topic: u16,
    value: Value,
    handle: DeferredHandle,
    checked: bool,
}

pub fn spawn(clients: &Clients, topic: u16, random: &mut Random) -> Vec<JoinHandle<()>> {
    let produce = |number| produce(clients.clone(), topic, 50_000 + u32::from(topic) * 10 + number, random.fork());
    (0..PRODUCERS_PER_TOPIC).map(produce).map(|work| clients.spawn_producer(work)).collect()
}

async fn produce(clients: Clients, topic: u16, producer: u32, mut random: Random) {
    let (mut node, mut sequence) = (0, 0);
    while clients.phase.get() == Phase::Load {
        pace(&clients, &mut random, PER_SECOND).await;
        let value = Value::Sent { producer, sequence };
        sequence += 1;
        let (end, checked) = decisions::decided(value);
        let delivery = Delivery::OnCommit { check_at: TimestampMs(wall_now().0 + CHECK_AFTER_MS) };
        let partition = random.below(PARTITIONS as u64) as i32;
        let letter = Letter { topic, partition, value, form: Form::Half { end, checked }, delivery };
        let Attempt::Acked(sent) = send(&clients, &mut node, &letter).await else { continue };
        clients.owe(Obligation::End, value);
        let handle = sent.handle.expect("a half message has a handle");
        if !checked {
            finish(&clients, node, Open { topic, value, handle, checked: false }).await;
        }
    }
}

/// Polls every node for transaction checks and responds to them until the run is over.
pub async fn respond_to_checks(clients: Clients, mut random: Random) {
    while clients.phase.get() != Phase::Over {
        for node in 0..clients.cluster.nodes.len() {
            let due_checks =
                clients.cluster.attempt(node, |broker| async move { Ok(broker.deferred().due_checks().await) });
            for orphan in due_checks.await.unwrap_or_default() {
                // The broker repeats the check later.
                if clients.phase.get() == Phase::Load && random.one_in(DROP_ONE_IN) {
                    continue;
                }
                drop(spawn_local(on_check(clients.clone(), node, orphan)));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn on_check(clients: Clients, node: usize, orphan: TransactionCheck) {
    let TransactionCheck { handle, topic: name, record, checks } = orphan;
    let checked = clients.cluster.attempt(node, move |broker| async move {
        broker.deferred().record_checks(&[(handle, checks)]).await;
        Ok(())
    });
    // A check that is not recorded is repeated.
    let _ = checked.await;
    let topic = clients.cluster.message_topics.iter().position(|topic| topic.name == name);
    let topic = topic.expect("a topic of this run") as u16;
    finish(&clients, node, Open { topic, value: value_of(&record), handle, checked: true }).await;
}

/// Checks that an ended transaction cannot get the opposite resolution.
async fn end_otherwise(clients: &Clients, node: usize, handle: DeferredHandle, value: Value, end: End) {
    if !clients.number().is_multiple_of(4) {
        return;
    }
    let other = if end == End::Commit { Resolution::Rollback } else { Resolution::Commit };
    let response = clients
        .cluster
        .attempt(node, move |broker| async move { broker.deferred().end_transaction(handle, other).await });
    if response.await.is_ok() {
        clients.report(format!("the transaction of {value:?} was both committed and rolled back"));
    }
}

/// Ends a transaction with its predetermined resolution. The request may be repeated.
async fn finish(clients: &Clients, mut node: usize, open: Open) {
    let Open { topic, value, handle, checked } = open;
    let (end, _) = decisions::decided(value);
    let resolution = match end {
        End::Commit => Resolution::Commit,
        End::RollBack => Resolution::Rollback,
    };
    let until = Instant::now() + RETRY_TIMEOUT;
    while Instant::now() < until && clients.phase.get() != Phase::Over {
        let start_ms = clients.recorder.now_ms();
        let response = clients
            .cluster
            .attempt(node, move |broker| async move { broker.deferred().end_transaction(handle, resolution).await })
            .await;
        let outcome = match response {
            Ok(()) => Outcome::Ok,
            Err(Failure::Final(error)) => Outcome::Rejected(error.to_string()),
            Err(Failure::Unknown(error)) => Outcome::Open(error),
            Err(Failure::Rejected) => {
                node = clients.cluster.after(node);
                sleep(PAUSE).await;
                continue;
            }
        };
        if outcome == Outcome::Ok {
            if end == End::Commit {
                clients.owe(Obligation::Message, value);
            }
            clients.ledger.pay(Obligation::End, value);
        }
        let (is_done, is_open) = (outcome == Outcome::Ok, matches!(outcome, Outcome::Open(_)));
        let transaction = digest(&handle);
        let time_ms = clients.recorder.now_ms();
        clients.record(MessageEvent::Ended { start_ms, time_ms, topic, value, transaction, end, checked, outcome });
        if is_done {
            end_otherwise(clients, node, handle, value, end).await;
        }
        if !is_open {
            return;
        }
        node = clients.cluster.after(node);
        sleep(PAUSE).await;
    }
}
