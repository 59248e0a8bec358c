//! A member of a topic's consumer group: receives, records and acknowledges messages. Under load it withholds some
//! acknowledgements to cause redeliveries, sends some too late, and changes some invisible times.
//!
//! The first member acts as a simple consumer and receives from any partition. The others act as push consumers: they
//! poll a FIFO topic partition by partition, and retry a lost request with the same attempt id. Members of a
//! broadcasting group behave the same, but each receives every message.

use std::sync::Arc;
use std::time::Duration;

use duolog_checker::decisions;
use duolog_checker::history::Value;
use duolog_checker::history::messages::{Kind, MessageEvent, MessagePosition, MessageTopic, Outcome, SUBSCRIBED_TAG};
use duolog_checker::ledger::Obligation;
use duolog_rocketmq::proto::receive_message_response::Content;
use duolog_rocketmq::proto::settings::PubSub;
use duolog_rocketmq::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest, ClientType, Code,
    FilterExpression, FilterType, Message, MessageQueue, ReceiveMessageRequest, ReceiveMessageResponse, RetryPolicy,
    Settings, Status, Subscription, SubscriptionEntry,
};
use duolog_types::fnv1a;
use tokio::time::Instant;

use super::client::{Client, Failure, outcome, perhaps_done};
use crate::codec;
use crate::context::{CALL_LIMIT, Context, PAUSE, Phase};

const BATCH: i32 = 16;
const POLL: Duration = Duration::from_secs(2);
const POLL_OF_ONE: Duration = Duration::from_millis(300);
/// Includes the three seconds that the broker may wait for a leader.
const RECEIVE_LIMIT: Duration = Duration::from_secs(6);
/// The invisible time in the letters topic, as a percentage of the usual one.
const LETTER_INVISIBLE_PERCENT: u32 = 40;
/// Deliveries before a message of the letters topic becomes a dead letter.
const LETTER_ATTEMPTS_MAX: i32 = 3;
const WITHHELD_PERCENT: u64 = 5;
/// Nothing is withheld after this many deliveries, so that only the letters topic has dead letters.
const WITHHELD_ATTEMPTS_MAX: i32 = 3;
const ACKS_MAX: u32 = 3;
/// The percentage of withheld messages that are acknowledged after their invisible time.
const LATE_PERCENT: u64 = 50;
const LATE_BY: Duration = Duration::from_millis(500);
/// The percentage of a simple consumer's messages whose invisible time is changed. A push consumer would get its retry delay.
const MOVED_PERCENT: u64 = 12;
/// The new invisible times, as percentages of the usual one.
const MOVED_TO_PERCENT: [u32; 3] = [15, 60, 130];

/// The broker's minimum backoff before an internal retry. A faster request was tried once, so a rejection means that
/// the receipt handle was invalid. In a slower request, the broker's first attempt may have consumed the handle.
const TRIED_ONCE: Duration = Duration::from_millis(20);

/// A delivered message that has not been acknowledged.
struct Held {
    attempt: i32,
    spot: MessagePosition,
    value: Value,
    message_id: String,
    receipt_handle: String,
}

struct Consumer {
    context: Arc<Context>,
    client: Client,
    topic: u16,
    group: String,
    role: Role,
    /// Deliveries to acknowledge late, when another member may already have them.
    late: Vec<(Instant, Held)>,
}

#[derive(Clone, Copy)]
enum Role {
    /// A member that shares the messages with others. The number is unique in the run.
    Reader(u32),
    /// The member of the broadcasting group.
    Copier(u32),
}

impl Role {
    /// The ledger item that an acknowledgement resolves.
    fn debt(self) -> Obligation {
        match self {
            Role::Reader(_) => Obligation::Message,
            Role::Copier(member) => Obligation::Copy(member),
        }
    }
}

/// A member of the topic's group.
pub async fn run(context: Arc<Context>, topic: u16, member: usize) {
    let client = Client::new(format!("consumer-{topic}-{member}"), &context, usize::from(topic) + member);
    let (group, role) = (context.topic(topic).group.clone(), Role::Reader(10 * u32::from(topic) + member as u32));
    consume(Consumer { context, client, topic, group, role, late: Vec::new() }, member > 0).await;
}

/// A member of the topic's broadcasting group.
pub async fn run_copies(context: Arc<Context>, topic: u16, member: u32) {
    let client = Client::new(format!("copier-{topic}-{member}"), &context, member as usize);
    let group = context.topic(topic).broadcasting_group();
    consume(Consumer { context, client, topic, group, role: Role::Copier(member), late: Vec::new() }, member > 0).await;
}

async fn consume(mut consumer: Consumer, is_push: bool) {
    let of_topic = consumer.context.topic(consumer.topic);
    let (is_fifo, partition_count) = (of_topic.kind == Kind::Fifo, of_topic.partition_count);
    consumer.client.describe(&settings(of_topic, &consumer.group, is_push), None);
    let mut queue = -1;
    let mut attempt_id = None;
    while consumer.context.phase() != Phase::Over {
        if attempt_id.is_none() {
            queue = if is_push && is_fifo { (queue + 1) % partition_count } else { -1 };
            attempt_id = is_push.then(|| format!("attempt-{}", consumer.context.number()));
        }
        let (held, is_lost) = consumer.receive(queue, attempt_id.clone()).await;
        if !is_lost {
            attempt_id = None;
        }
        let held = consumer.select(held, is_push).await;
        consumer.acknowledge(held).await;
    }
}

impl Consumer {
    /// Returns the messages, and whether the response was lost.
    async fn receive(&mut self, queue: i32, attempt_id: Option<String>) -> (Vec<Held>, bool) {
        let Self { context, client, topic, group, role, .. } = self;
        let of_topic = context.topic(*topic);
        let invisible =
            context.setup.invisible * if of_topic.kind == Kind::Letters { LETTER_INVISIBLE_PERCENT } else { 100 } / 100;
        let request = ReceiveMessageRequest {
            group: Some(codec::resource(group)),
            message_queue: Some(MessageQueue {
                topic: Some(codec::resource(&of_topic.name)),
                id: queue,
                ..MessageQueue::default()
            }),
            filter_expression: Some(filter_expression(of_topic.kind)),
            batch_size: BATCH,
            invisible_duration: Some(codec::duration(invisible)),
            auto_renew: false,
            long_polling_timeout: Some(codec::duration(context.scale(if queue >= 0 { POLL_OF_ONE } else { POLL }))),
            attempt_id,
        };
        let (start_ms, call) = (context.now_ms(), context.number());
        let given = ResponseFields { start_ms, role: *role, call, topic: *topic, invisible };
        match receive(client, request).await {
            Ok(messages) => (messages.iter().map(|message| take(context, &given, message)).collect(), false),
            Err(failure) => (Vec::new(), matches!(failure, Failure::Lost(_))),
        }
    }

    /// Returns the messages to acknowledge now, with their current receipt handles.
    async fn select(&mut self, delivered: Vec<Held>, is_push: bool) -> Vec<Held> {
        let (is_reader, invisible) = (matches!(self.role, Role::Reader(_)), self.context.setup.invisible);
        let is_letters = self.context.topic(self.topic).kind == Kind::Letters;
        let mut selected = Vec::new();
        for held in delivered.into_iter().filter(|held| !(is_letters && decisions::is_doomed(held.value))) {
            let Held { value, attempt, .. } = held;
            let percent = |decision: &str| decisions::percent(value, &format!("{decision} {attempt}"));
            let may_return = self.context.phase() == Phase::Load && attempt <= WITHHELD_ATTEMPTS_MAX;
            if may_return && percent("withhold") < WITHHELD_PERCENT {
                if is_reader && percent("too late") < LATE_PERCENT {
                    self.late.push((Instant::now() + invisible + LATE_BY, held));
                }
            } else if may_return && is_reader && !is_push && percent("move") < MOVED_PERCENT {
                let moved_to = invisible * MOVED_TO_PERCENT[percent("to") as usize % MOVED_TO_PERCENT.len()] / 100;
                // Half of these messages are not acknowledged, so that they are redelivered.
                selected.extend(self.change_invisible(held, moved_to).await.filter(|_| percent("keep") < 50));
            } else {
                selected.push(held);
            }
        }
        selected.extend(self.late.extract_if(.., |(at, _)| *at <= Instant::now()).map(|(_, held)| held));
        selected
    }

    /// Returns the delivery with its new receipt handle, or `None` if the valid handle is unknown.
    async fn change_invisible(&mut self, held: Held, invisible: Duration) -> Option<Held> {
        let Self { context, client, topic, group, .. } = self;
        let request = ChangeInvisibleDurationRequest {
            group: Some(codec::resource(group)),
            topic: Some(codec::resource(&context.topic(*topic).name)),
            receipt_handle: held.receipt_handle.clone(),
            invisible_duration: Some(codec::duration(invisible)),
            message_id: held.message_id.clone(),
            ..ChangeInvisibleDurationRequest::default()
        };
        let (start_ms, began) = (context.now_ms(), Instant::now());
        let response = client.call(request, CALL_LIMIT, |mut stub, request| async move {
            stub.change_invisible_duration(request).await
        });
        let (outcome, next) = match response.await {
            Ok(response) => (outcome(response.status.as_ref()), Some(response.receipt_handle)),
            Err(Failure::Lost(error)) => (Outcome::Open(error), None),
            Err(Failure::NotSent) => return Some(held),
        };
        let next = next.filter(|_| outcome == Outcome::Ok);
        context.record(MessageEvent::Moved {
            start_ms,
            time_ms: context.now_ms(),
            spot: held.spot,
            receipt: fnv1a(held.receipt_handle.as_bytes()),
            invisible_ms: at_least_ms(context, invisible),
            outcome: if began.elapsed() < TRIED_ONCE { outcome } else { perhaps_done(outcome) },
            next: next.as_ref().map(|handle| fnv1a(handle.as_bytes())),
        });
        next.map(|receipt_handle| Held { receipt_handle, ..held })
    }

    async fn acknowledge(&mut self, mut held: Vec<Held>) {
        let Self { context, client, topic, group, role, .. } = self;
        let of_topic = context.topic(*topic);
        for attempt in 0..ACKS_MAX {
            if held.is_empty() {
                return;
            }
            let entry = |held: &Held| AckMessageEntry {
                message_id: held.message_id.clone(),
                receipt_handle: held.receipt_handle.clone(),
                lite_topic: None,
            };
            let request = AckMessageRequest {
                group: Some(codec::resource(group)),
                topic: Some(codec::resource(&of_topic.name)),
                entries: held.iter().map(entry).collect(),
            };
            let (start_ms, began) = (context.now_ms(), Instant::now());
            let response =
                client.call(request, CALL_LIMIT, |mut stub, request| async move { stub.ack_message(request).await });
            let response = response.await;
            let is_tried_once = attempt == 0 && began.elapsed() < TRIED_ONCE;
            if let Err(Failure::NotSent) = response {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let time_ms = context.now_ms();
            let mut open = Vec::new();
            for (at, held) in held.into_iter().enumerate() {
                let attempt_outcome = match &response {
                    Ok(response) => outcome(status(response, at)),
                    Err(failure) => Outcome::Open(failure.to_string()),
                };
                let is_known = !matches!(attempt_outcome, Outcome::Open(_));
                let outcome = if is_tried_once { attempt_outcome } else { perhaps_done(attempt_outcome) };
                if is_known && !matches!(outcome, Outcome::Rejected(_)) {
                    context.ledger.pay(role.debt(), held.value);
                }
                if let Role::Reader(_) = role {
                    let (spot, receipt) = (held.spot, fnv1a(held.receipt_handle.as_bytes()));
                    context.record(MessageEvent::AckSent { start_ms, time_ms, spot, receipt, outcome });
                }
                if !is_known {
                    open.push(held);
                }
            }
            held = open;
            if !held.is_empty() {
                client.fail_over().await;
            }
        }
        // The outcome is still unknown. If the acknowledgement failed, the message is redelivered.
        for held in held {
            context.ledger.pay(role.debt(), held.value);
        }
    }
}

/// The fields common to all messages of a response.
struct ResponseFields {
    start_ms: u64,
    role: Role,
    call: u64,
    topic: u16,
    invisible: Duration,
}

/// Records a delivery.
fn take(context: &Context, given: &ResponseFields, message: &Message) -> Held {
    let system = message.system_properties.clone().unwrap_or_default();
    let value = codec::value(message);
    let offset = system.queue_offset.unwrap_or(-1);
    let spot = MessagePosition { topic: given.topic, partition: system.queue_id, offset };
    let receipt_handle = system.receipt_handle.unwrap_or_default();
    let attempt = system.delivery_attempt.unwrap_or(0);
    context.ledger.delivered();
    let time_ms = context.now_ms();
    context.record(match given.role {
        Role::Copier(member) => MessageEvent::Copied { time_ms, member, spot, value },
        Role::Reader(reader) => MessageEvent::Delivered {
            start_ms: given.start_ms,
            time_ms,
            reader,
            call: given.call,
            spot,
            value,
            attempt,
            receipt: fnv1a(receipt_handle.as_bytes()),
            invisible_ms: at_least_ms(context, given.invisible),
        },
    });
    Held { attempt, spot, value, message_id: system.message_id, receipt_handle }
}

/// The minimum actual invisible time. Two nodes with different clock errors may start and end it.
fn at_least_ms(context: &Context, invisible: Duration) -> u64 {
    invisible.saturating_sub(2 * context.setup.skew).as_millis() as u64
}

/// Sends one receive request and returns its messages.
///
/// An incomplete response is discarded, as in the Java client. A retry with the same attempt id gets its messages again.
///
/// # Errors
/// The response was an error, missing or incomplete. The backoff has already elapsed.
pub async fn receive(client: &mut Client, request: ReceiveMessageRequest) -> Result<Vec<Message>, Failure> {
    let response =
        client.call(request, RECEIVE_LIMIT, |mut stub, request| async move { stub.receive_message(request).await });
    let (mut result, mut messages) = (response.await, Vec::new());
    let limit = client.context.scale(CALL_LIMIT);
    while let Ok(response) = &mut result {
        match tokio::time::timeout(limit, response.message()).await {
            Ok(Ok(Some(ReceiveMessageResponse { content: Some(Content::Message(message)) }))) => {
                messages.push(message);
            }
            Ok(Ok(Some(ReceiveMessageResponse { content: Some(Content::Status(status)) })))
                if !matches!(status.code(), Code::Ok | Code::MessageNotFound) =>
            {
                result = Err(Failure::Lost(status.message));
            }
            // The other parts of the response are not needed.
            Ok(Ok(Some(_))) => {}
            Ok(Ok(None)) => return Ok(messages),
            Ok(Err(status)) => result = Err(Failure::of(&status)),
            Err(_) => result = Err(Failure::Lost(format!("the response stalled for {} ms", limit.as_millis()))),
        }
    }
    client.fail_over().await;
    result.map(|_| Vec::new())
}

/// The entry's status, or else that of the response.
fn status(response: &AckMessageResponse, at: usize) -> Option<&Status> {
    response.entries.get(at).and_then(|entry| entry.status.as_ref()).or(response.status.as_ref())
}

pub fn everything() -> FilterExpression {
    FilterExpression { r#type: FilterType::Tag.into(), expression: "*".to_string() }
}

fn filter_expression(kind: Kind) -> FilterExpression {
    match kind {
        Kind::Filtered => FilterExpression { r#type: FilterType::Tag.into(), expression: SUBSCRIBED_TAG.to_string() },
        _ => everything(),
    }
}

fn settings(topic: &MessageTopic, group: &str, is_push: bool) -> Settings {
    let entry = SubscriptionEntry {
        topic: Some(codec::resource(&topic.name)),
        expression: Some(filter_expression(topic.kind)),
    };
    let subscription =
        Subscription { group: Some(codec::resource(group)), subscriptions: vec![entry], ..Subscription::default() };
    let mut settings = Settings { pub_sub: Some(PubSub::Subscription(subscription)), ..Settings::default() };
    if topic.kind == Kind::Letters {
        settings.backoff_policy = Some(RetryPolicy { max_attempts: LETTER_ATTEMPTS_MAX, strategy: None });
    }
    settings.set_client_type(if is_push { ClientType::PushConsumer } else { ClientType::SimpleConsumer });
    settings
}
