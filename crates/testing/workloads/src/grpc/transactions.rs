//! Producers of half messages. Some end their transactions immediately; others leave them to a transaction check.
//!
//! Each producer is replaced after a few seconds by one with a new name and new connections. The resolution depends
//! only on the message, so any producer can respond to a check.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{End, Form, Kind, MessageEvent, Outcome};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::proto::settings::PubSub;
use duolog_rocketmq::proto::{
    ClientType, EndTransactionRequest, EndTransactionResponse, Publishing, RecoverOrphanedTransactionCommand, Settings,
    TransactionResolution, TransactionSource,
};
use duolog_types::fnv1a;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{CheckSender, Client, Failure, lacks_leader, outcome};
use super::send::{Attempt, send};
use crate::codec;
use crate::context::{CALL_LIMIT, Context, PAUSE, Phase};
use crate::pace::{EndRetries, Pace};

const PRODUCERS_PER_TOPIC: u32 = 7;
const PER_SECOND: u64 = 3;
const LIFE: Duration = Duration::from_secs(5);
/// The delay before the first transaction check.
const CHECK_AFTER: Duration = Duration::from_millis(1_500);
/// The percentage of ended transactions that then get the opposite resolution.
const CONTRADICTED_PERCENT: u64 = 25;

/// Every this many checks, a producer ignores one. The broker must repeat it.
const IGNORED_CHECK_INTERVAL: u32 = 5;
/// No check is ignored after this time, because the end of the run would wait for its repetition.
const IGNORING_ENDS: Duration = Duration::from_secs(10);

/// An open transaction.
struct Open {
    topic: u16,
    value: Value,
    message_id: String,
    transaction_id: String,
    checked: bool,
}

pub fn spawn(context: &Arc<Context>, topic: u16, checks: &CheckSender, producers: &mut JoinSet<()>) {
    for i in 0..PRODUCERS_PER_TOPIC / context.setup.producers_divisor {
        let producer = 50_000 + u32::from(topic) * PRODUCERS_PER_TOPIC + i;
        producers.spawn(produce(Arc::clone(context), topic, producer, checks.clone()));
    }
}

async fn produce(context: Arc<Context>, topic: u16, producer: u32, checks: CheckSender) {
    let mut pace = Pace::new(&context, PER_SECOND);
    let mut sequence = 0;
    while context.phase() == Phase::Load {
        let name = format!("producer-{producer}-{}", context.number());
        let mut client = Client::new(name, &context, producer as usize);
        client.describe(&settings(&[context.topic(topic).name.as_str()]), Some(&checks));
        let born = Instant::now();
        while born.elapsed() < context.scale(LIFE) && pace.tick().await {
            let value = Value::Sent { producer, sequence };
            sequence += 1;
            one(&context, &mut client, topic, value).await;
        }
    }
}

async fn one(context: &Context, client: &mut Client, topic: u16, value: Value) {
    let (end, checked) = decisions::decided(value);
    let mut message = codec::message(&context.topic(topic).name, value);
    let system = message.system_properties.get_or_insert_default();
    system.orphaned_transaction_recovery_duration = Some(codec::duration(context.scale(CHECK_AFTER)));
    system.set_message_type(codec::kind_of(Kind::Transaction));
    let message_id = system.message_id.clone();
    let sent = send(context, client, topic, value, Form::Half { end, checked }, message).await;
    let Attempt::Acked(entry) = sent else { return };
    context.ledger.owe(Obligation::End, value);
    if !checked {
        let open = Open { topic, value, message_id, transaction_id: entry.transaction_id, checked: false };
        finish(context, client, open).await;
    }
}

/// Responds to transaction checks until the run is over, as one of several producers.
pub async fn respond_to_checks(
    context: Arc<Context>,
    number: usize,
    checks: CheckSender,
    checked: Arc<Mutex<mpsc::UnboundedReceiver<RecoverOrphanedTransactionCommand>>>,
) {
    let topics = || (0..).zip(&context.setup.topics).filter(|(_, topic)| topic.kind == Kind::Transaction);
    let names: Vec<&str> = topics().map(|(_, topic)| topic.name.as_str()).collect();
    let mut client = Client::new(format!("checker-{number}"), &context, number);
    client.describe(&settings(&names), Some(&checks));
    let started_at = Instant::now();
    for count in 1_u32.. {
        let check_request = tokio::select! {
            check_request = async { checked.lock().await.recv().await } => check_request,
            () = context.reached(Phase::Over) => return,
        };
        let Some(RecoverOrphanedTransactionCommand { message: Some(message), transaction_id }) = check_request else {
            continue;
        };
        let name = message.topic.as_ref().map(|topic| topic.name.clone()).unwrap_or_default();
        let Some((topic, _)) = topics().find(|(_, topic)| topic.name == name) else { continue };
        let message_id = message.system_properties.as_ref().map(|system| system.message_id.clone()).unwrap_or_default();
        let value = codec::value(&message);
        if count.is_multiple_of(IGNORED_CHECK_INTERVAL) && started_at.elapsed() < IGNORING_ENDS {
            continue;
        }
        // The ledger does not know a half message whose send had an unknown outcome.
        if context.ledger.owe_if_open(Obligation::End, value) {
            finish(&context, &mut client, Open { topic, value, message_id, transaction_id, checked: true }).await;
        }
    }
}

/// Ends a transaction with its predetermined resolution. The request may be repeated.
async fn finish(context: &Context, client: &mut Client, open: Open) {
    let Open { topic, value, checked, .. } = open;
    let (end, _) = decisions::decided(value);
    let transaction = fnv1a(open.transaction_id.as_bytes());
    let mut retries = EndRetries::begin();
    while context.phase() != Phase::Over && retries.allow_attempt(context) {
        let start_ms = context.now_ms();
        let outcome = match send_end(context, client, &open, end).await {
            Ok(response) if lacks_leader(response.status.as_ref()) => {
                client.fail_over().await;
                continue;
            }
            Ok(response) => outcome(response.status.as_ref()),
            Err(Failure::Lost(error)) => Outcome::Open(error),
            Err(Failure::NotSent) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        if outcome == Outcome::Ok {
            context.note_ended(value, end);
        }
        let (is_done, is_open) = (outcome == Outcome::Ok, matches!(outcome, Outcome::Open(_)));
        let time_ms = context.now_ms();
        context.record(MessageEvent::Ended { start_ms, time_ms, topic, value, transaction, end, checked, outcome });
        if is_done && decisions::percent(value, "contradict") < CONTRADICTED_PERCENT {
            contradict(context, client, &open, end).await;
        }
        if !is_open {
            return;
        }
        client.fail_over().await;
    }
}

/// Checks that an ended transaction cannot get the opposite resolution.
async fn contradict(context: &Context, client: &mut Client, open: &Open, end: End) {
    let opposite = if end == End::Commit { End::RollBack } else { End::Commit };
    let response = send_end(context, client, open, opposite).await;
    if response.is_ok_and(|response| outcome(response.status.as_ref()) == Outcome::Ok) {
        context.report(open.topic, format!("the transaction of {} was both committed and rolled back", open.value));
    }
}

async fn send_end(
    context: &Context,
    client: &mut Client,
    open: &Open,
    end: End,
) -> Result<EndTransactionResponse, Failure> {
    let mut request = EndTransactionRequest {
        topic: Some(codec::resource(&context.topic(open.topic).name)),
        message_id: open.message_id.clone(),
        transaction_id: open.transaction_id.clone(),
        ..EndTransactionRequest::default()
    };
    request.set_resolution(match end {
        End::Commit => TransactionResolution::Commit,
        End::RollBack => TransactionResolution::Rollback,
    });
    request.set_source(if open.checked {
        TransactionSource::SourceServerCheck
    } else {
        TransactionSource::SourceClient
    });
    client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.end_transaction(request).await }).await
}

fn settings(topics: &[&str]) -> Settings {
    let topics = topics.iter().map(|name| codec::resource(name)).collect();
    let publishing = Publishing { topics, ..Publishing::default() };
    let mut settings = Settings { pub_sub: Some(PubSub::Publishing(publishing)), ..Settings::default() };
    settings.set_client_type(ClientType::Producer);
    settings
}
