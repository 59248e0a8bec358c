//! Half messages that nobody checks, so that they are parked. Two operators then race to end each, and a third resumes its checks.
//!
//! Each acknowledged message must end in exactly one way. The topic must hold each committed message once, and no other.

use std::time::Duration;

use duolog_broker::admin::deferred::{describe_half, end_half, resume_half};
use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{DeferredHandle, Delivery, Resolution, SendMessage};
use duolog_broker::{Broker, BrokerError, TransactionState};
use duolog_checker::history::Value;
use duolog_simulator::Random;
use tokio::time::{sleep, timeout};

use super::extra::{Tail, eventually};
use super::{Clients, Phase, batch};
use crate::cluster::{Failure, PAUSE, new_topic, value_of};

const TOPIC: &str = "parked";
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// A fault may delay the parking. The operators then end an open message.
const PARK_WAIT: Duration = Duration::from_secs(2);

/// An acknowledged half message.
struct Half {
    value: Value,
    handle: DeferredHandle,
    /// The ends that were acknowledged.
    ends: Vec<Resolution>,
}

pub async fn run(clients: &Clients, mut random: Random) {
    let mut topic = new_topic(TOPIC, 1, "sync/sync".to_owned(), Some("TRANSACTION"));
    for key in ["duolog.transaction.check.interval.ms", "duolog.check.park.ms"] {
        topic.configs.push((key.to_owned(), Some(random.within(100..300).to_string())));
    }
    if !eventually(async || clients.cluster.create_topic(topic.clone()).await).await {
        return clients.report(format!("cannot create {TOPIC}"));
    }
    let mut halves = Vec::new();
    let mut leader = 0;
    while clients.phase.get() == Phase::Load {
        let value = Value::Sent { producer: 0, sequence: clients.number() };
        match clients.cluster.attempt(leader, move |broker| send(broker, value)).await {
            Ok(handle) => halves.push(Half { value, handle, ends: race(clients, handle, &mut random).await }),
            Err(_) => leader = clients.cluster.after(leader),
        }
        sleep(PAUSE).await;
    }
    let mut committed = Vec::new();
    for Half { value, handle, mut ends } in halves {
        // A repeated end is acknowledged again, and the opposite one is rejected.
        for resolution in [Resolution::Commit, Resolution::Rollback] {
            let is_decided = async || match end(clients, &mut leader, handle, resolution).await {
                Some(is_accepted) => {
                    ends.extend(is_accepted.then_some(resolution));
                    true
                }
                None => false,
            };
            if !eventually(is_decided).await {
                return clients.report(format!("{TOPIC}: no node responds to the end of {value}"));
            }
        }
        ends.dedup();
        match ends[..] {
            [Resolution::Commit] => committed.push(value),
            [Resolution::Rollback] => {}
            _ => return clients.report(format!("{TOPIC}: {value} ended as {ends:?}, expected exactly one way")),
        }
    }
    check_topic(clients, committed).await;
}

async fn send(broker: Broker, value: Value) -> Result<DeferredHandle, BrokerError> {
    let delivery = Delivery::OnCommit { check_at: broker.clock().now() };
    let topic = TopicRef::Name(TOPIC.to_owned());
    let message = SendMessage { topic, partition: 0, batch: batch(value), delivery, has_light_queues: false };
    let sent = broker.partitions().send_messages(vec![message], SEND_TIMEOUT).await.swap_remove(0)?;
    Ok(broker.partitions().confirm(sent)?.handle.expect("a half message has a handle"))
}

/// Waits until the message is parked, and lets the operators act at about the same time. Returns their acknowledged ends.
async fn race(clients: &Clients, handle: DeferredHandle, random: &mut Random) -> Vec<Resolution> {
    let cluster = &clients.cluster;
    let mut node = cluster.some_node(random);
    let is_parked = move |broker: Broker| async move {
        let half = describe_half(broker.operations(), handle).await?;
        Ok(half.is_some_and(|half| matches!(half.state, TransactionState::Parked { .. })))
    };
    let parked = async {
        while !matches!(cluster.retry(&mut node, is_parked).await, Ok(true)) {
            sleep(PAUSE).await;
        }
    };
    let _ = timeout(PARK_WAIT, parked).await;
    let [first, second] = [(); 2].map(|()| {
        let resolution = if random.one_in(2) { Resolution::Commit } else { Resolution::Rollback };
        let mut node = cluster.some_node(random);
        let delay = random.ms(0..5);
        async move {
            sleep(delay).await;
            (end(clients, &mut node, handle, resolution).await == Some(true)).then_some(resolution)
        }
    });
    let delay = random.ms(0..10);
    let resume = async {
        sleep(delay).await;
        let _ =
            cluster.attempt(node, move |broker| async move { resume_half(broker.operations(), handle).await }).await;
    };
    let (first, second, ()) = tokio::join!(first, second, resume);
    first.into_iter().chain(second).collect()
}

/// Whether the end is accepted; `None` if the outcome is unknown.
async fn end(clients: &Clients, node: &mut usize, handle: DeferredHandle, resolution: Resolution) -> Option<bool> {
    let call = move |broker: Broker| async move { end_half(broker.operations(), handle, resolution).await };
    match clients.cluster.retry(node, call).await {
        Ok(()) => Some(true),
        Err(Failure::Final(BrokerError::InvalidReceipt(_))) => Some(false),
        Err(_) => None,
    }
}

async fn check_topic(clients: &Clients, mut committed: Vec<Value>) {
    let mut tail = Tail::new(TOPIC, 0);
    let mut stored = Vec::new();
    let is_read = async || {
        let records = tail.next(clients).await.unwrap_or_default();
        stored.extend(records.iter().map(value_of));
        records.is_empty() && stored.len() >= committed.len()
    };
    eventually(is_read).await;
    stored.sort();
    committed.sort();
    if stored != committed {
        clients.report(format!("{TOPIC} has {stored:?}, expected the committed messages {committed:?}"));
    }
}
