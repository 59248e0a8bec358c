//! Lite topics: one producer, and two consumers whose subscriptions change and overlap.
//!
//! Checks: a message goes only to a subscriber, never passes an unacknowledged one of its lite topic, and does not return
//! after its acknowledgement. At the end each lite topic has delivered exactly the parent's records with its name, in order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use duolog_broker::api::lite::{LITE_TOPIC_HEADER, LiteAction, LiteSync};
use duolog_broker::api::messages::{Consumer, DeliveredMessage, Filter, Receive};
use duolog_broker::api::{ConfigEdit, GroupId, TopicRef};
use duolog_broker::{Broker, BrokerError};
use duolog_record::{BatchBuilder, Compression, Record, RecordHeader};
use duolog_simulator::Random;
use duolog_types::TimestampMs;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::{Clients, Phase, RECOVERY};
use crate::cluster::{Failure, PAUSE, new_topic};
use crate::theme::Theme;

/// The name of the parent and of the group.
const NAME: &str = "lite";
const PARTITIONS: u64 = 2;
/// A record's value is unique. Its remainder is its lite topic, and that of the lite topic is its partition.
const LITE_TOPICS: u64 = 6;

/// A lite topic and an offset within it.
type Position = (u64, i64);

#[derive(Default)]
struct Model {
    delivered: BTreeMap<Position, u64>,
    /// Messages for which an acknowledgement was sent, whatever its outcome.
    processed: BTreeSet<Position>,
    /// When acknowledgements were confirmed, as a [`Clients::number`].
    acknowledged: BTreeMap<Position, u64>,
}

impl Model {
    /// Checks the response to a receive that started at `started`.
    fn deliver(&mut self, member: u64, started: u64, messages: &[DeliveredMessage]) -> Result<(), String> {
        let mut in_response = BTreeSet::new();
        for message in messages {
            let (position, value) = (position(message), value(&message.record));
            let (topic, offset) = position;
            let is_open = |at: &Position| !self.processed.contains(at) && !in_response.contains(at);
            let problem = if !may_subscribe(member, topic) {
                format!("went to consumer {member}, which never subscribed")
            } else if let Some((_, open)) = (0..offset).map(|earlier| (topic, earlier)).find(is_open) {
                format!("passed the unacknowledged offset {open}")
            } else if self.acknowledged.get(&position).is_some_and(|confirmed| *confirmed < started) {
                "returned after its acknowledgement".to_owned()
            } else if self.delivered.insert(position, value).is_some_and(|known| known != value) {
                "has changed its value".to_owned()
            } else {
                in_response.insert(position);
                continue;
            };
            return Err(format!("offset {offset} of lite topic {topic} {problem}"));
        }
        Ok(())
    }

    /// Compares the deliveries with the parent's records.
    fn compare(&self, stored: &[u64]) -> Result<(), String> {
        for topic in 0..LITE_TOPICS {
            let expected: Vec<u64> = stored.iter().copied().filter(|value| value % LITE_TOPICS == topic).collect();
            let processed = self.processed.iter().filter(|(of, _)| *of == topic);
            let found: Vec<u64> = processed.map(|position| self.delivered[position]).collect();
            if found != expected {
                return Err(format!("lite topic {topic} holds {expected:?}, but its consumers processed {found:?}"));
            }
        }
        Ok(())
    }
}

pub async fn run(clients: &Clients, mut random: Random) {
    if create(clients, &mut random).await {
        let model = Rc::new(RefCell::new(Model::default()));
        for member in 0..2 {
            spawn_local(consume(clients.clone(), model.clone(), member, random.fork()));
        }
        let sent = produce(clients, &mut random).await;
        if let Err(violation) = finish(clients, &model, &sent).await {
            clients.report(format!("{NAME}: {violation}"));
        }
    }
}

/// Returns whether the parent and the group were set up before the load ended.
async fn create(clients: &Clients, random: &mut Random) -> bool {
    let mode = if clients.theme == Theme::Power || random.one_in(2) { "sync/sync" } else { "sync/async" };
    let mut node = 0;
    while clients.phase.get() == Phase::Load {
        let topic = clients.cluster.tier(new_topic(NAME, PARTITIONS as i32, mode.to_owned(), Some("LITE")));
        let create = |broker: Broker| async move {
            let binding = ConfigEdit::Replacement(vec![("lite.bind.topic".to_owned(), NAME.to_owned())]);
            broker.controller().alter_group_config(GroupId(NAME.to_owned()), binding, false).await?;
            broker.controller().create_topics(vec![topic], Duration::from_secs(2), false).await.remove(0)
        };
        if let Ok(_) | Err(Failure::Final(BrokerError::TopicExists(_))) = clients.cluster.attempt(node, create).await {
            return true;
        }
        node = clients.cluster.after(node);
        sleep(PAUSE).await;
    }
    false
}

/// Returns the acknowledged values.
async fn produce(clients: &Clients, random: &mut Random) -> Vec<u64> {
    let (mut sent, mut leaders) = (Vec::new(), [0; PARTITIONS as usize]);
    while clients.phase.get() == Phase::Load {
        let partition = random.below(PARTITIONS);
        let mut builder = BatchBuilder::new().compression(Compression::ALL[random.below(5) as usize]);
        let mut values = Vec::new();
        for _ in 0..random.within(1..4) {
            let topic = random.below(LITE_TOPICS / PARTITIONS) * PARTITIONS + partition;
            let value = clients.number() * LITE_TOPICS + topic;
            let headers = [RecordHeader::text(LITE_TOPIC_HEADER, topic.to_string())];
            builder
                .push_with_headers(TimestampMs(-1), None, Some(&value.to_be_bytes()), &headers)
                .expect("a small record");
            values.push(value);
        }
        let (records, leader) =
            (builder.build().expect("a small batch").into_bytes(), &mut leaders[partition as usize]);
        if clients.cluster.produce(*leader, NAME, partition as i32, records).await.is_ok() {
            sent.extend(values);
            clients.rest(random.ms(0..500)).await;
        } else {
            *leader = clients.cluster.after(*leader);
            sleep(PAUSE).await;
        }
    }
    sent
}

/// Polls node after node. Under load it leaves out some subscriptions and acknowledgements.
async fn consume(clients: Clients, model: Rc<RefCell<Model>>, member: u64, mut random: Random) {
    let consumer = Consumer { group: GroupId(NAME.to_owned()), client_id: format!("lite-{member}") };
    let mut node = 0;
    while clients.has_extra_clients.get() {
        node = clients.cluster.after(node);
        let count_max = random.within(1..16) as u32;
        let mut is_kept = || clients.phase.get() != Phase::Load || !random.one_in(16);
        let topics = (0..LITE_TOPICS).filter(|topic| may_subscribe(member, *topic) && is_kept());
        let (names, started) = (topics.map(|topic| topic.to_string()).collect(), clients.number());
        let Ok(mut messages) = receive(&clients, node, consumer.clone(), names, count_max).await else {
            sleep(PAUSE).await;
            continue;
        };
        if let Err(violation) = model.borrow_mut().deliver(member, started, &messages) {
            return clients.report(format!("{NAME}: {violation}"));
        }
        messages.retain(|_| is_kept());
        model.borrow_mut().processed.extend(messages.iter().map(position));
        let (consumer, receipts) = (consumer.clone(), messages.iter().map(|message| message.receipt).collect());
        let acknowledge = |broker: Broker| async move { Ok(broker.pop().acknowledge(consumer, receipts).await) };
        let results = clients.cluster.attempt(node, acknowledge).await.unwrap_or_default();
        for (message, _) in messages.iter().zip(results).filter(|(_, result)| result.is_ok()) {
            model.borrow_mut().acknowledged.insert(position(message), clients.number());
        }
    }
}

async fn receive(
    clients: &Clients,
    node: usize,
    consumer: Consumer,
    names: Vec<String>,
    count_max: u32,
) -> Result<Vec<DeliveredMessage>, Failure> {
    let Consumer { group, client_id } = consumer.clone();
    let sync = LiteSync { group, client_id, topic: NAME.to_owned(), action: LiteAction::Replace, names };
    let request = Receive {
        consumer,
        topic: TopicRef::Name(NAME.to_owned()),
        partition: None,
        count_max,
        filter: Filter::All,
        invisible_ms: 1_000,
        auto_renew: false,
        connection: None,
        attempt_id: None,
        attempts_max: u32::MAX,
        wait_max: Duration::from_millis(200),
        client: Default::default(),
    };
    let call = |broker: Broker| async move {
        broker.pop().sync_lite(sync).await?;
        broker.pop().receive(request).await
    };
    clients.cluster.attempt(node, call).await
}

/// Waits until the consumers have processed the parent's records.
async fn finish(clients: &Clients, model: &RefCell<Model>, sent: &[u64]) -> Result<(), String> {
    let (end, mut result) = (Instant::now() + RECOVERY, Err("the parent cannot be read".to_owned()));
    while result.is_err()
        && let Some(stored) = read_parent(clients, end).await
    {
        result = match sent.iter().find(|value| !stored.contains(value)) {
            Some(lost) => Err(format!("the parent lacks the acknowledged value {lost}")),
            None => model.borrow().compare(&stored),
        };
        sleep(25 * PAUSE).await;
    }
    result
}

/// The values of one partition after another; `None` at the deadline.
async fn read_parent(clients: &Clients, deadline: Instant) -> Option<Vec<u64>> {
    let (mut values, mut node, mut partition, mut offset) = (Vec::new(), 0, 0, 0);
    while partition < PARTITIONS as i32 {
        if Instant::now() >= deadline {
            return None;
        }
        let Ok(read) = clients.cluster.read_topic(node, NAME, partition, offset).await else {
            node = clients.cluster.after(node);
            sleep(PAUSE).await;
            continue;
        };
        values.extend(read.records.iter().map(|(record, _)| value(record)));
        offset += read.records.len() as i64;
        if offset >= read.high_watermark {
            (partition, offset) = (partition + 1, 0);
        }
    }
    Some(values)
}

/// Each member has a third of the lite topics to itself, and they share the rest.
fn may_subscribe(member: u64, topic: u64) -> bool {
    topic % 3 != member
}

fn value(record: &Record) -> u64 {
    u64::from_be_bytes(record.value.as_deref().unwrap_or_default().try_into().expect("a value has eight bytes"))
}

fn position(message: &DeliveredMessage) -> Position {
    (value(&message.record) % LITE_TOPICS, message.lite_offset.map_or(-1, |offset| offset.0))
}
