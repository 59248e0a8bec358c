//! SendMessage: validates each message, selects its partition and stores it at the leader. Results are per message.
//!
//! Clients repeat a whole request after any error. So an invalid message rejects the others too, and all messages that may go to any
//! partition go to the same one, where they are stored together.

use std::sync::Arc;

use bytes::Bytes;
use duolog_broker::api::Unconfirmed;
use duolog_broker::api::lite::LIGHT_QUEUES_HEADER;
use duolog_broker::api::messages::{Delivery, SendMessage, Sent};
use duolog_broker::api::properties::CHECK_IMMUNITY;
use duolog_broker::api::{TopicRef, handles};
use duolog_types::limits::DELAY_MS_MAX;
use duolog_types::{NodeId, PlaceBy, TimestampMs, TimestampType, TopicPartition};
use tokio::time::Instant;

use crate::common::sending::on_commit;
use crate::grpc::protocol::convert::{Stamp, to_batch};
use crate::grpc::protocol::error_codes::{RequestError, ok, overall};
use crate::grpc::protocol::normalize::normalize;
use crate::grpc::protocol::time::{from_duration, from_timestamp};
use crate::grpc::protocol::validator::{self, Kind};
use crate::grpc::request_context::RequestContext;
use crate::grpc::routing::forward;
use crate::grpc::routing::route::scatter;
use crate::grpc::server_state::ServerState;
use crate::grpc::{names, quotas};
use crate::proto::{Code, Message, SendMessageRequest, SendMessageResponse, SendResultEntry, Status, SystemProperties};

/// A validated message.
#[derive(Clone)]
struct Ready {
    topic: TopicRef,
    partition: u32,
    kind: Kind,
    batch: Bytes,
    delivery: Delivery,
    /// Kept for forwarding. Shared, because each attempt clones its items.
    message: Arc<Message>,
}

/// Result of a stored message.
enum Stored {
    Local(Unconfirmed<Sent>),
    /// The remote leader's result.
    Remote(SendResultEntry),
}

pub(crate) async fn handle(
    server: ServerState,
    context: RequestContext,
    request: SendMessageRequest,
) -> Result<SendMessageResponse, RequestError> {
    if request.messages.is_empty() {
        return Err(RequestError::new(Code::BadRequest, "the request has no messages"));
    }
    quotas::admit_send(&server, &context, &request).await?;
    let ids: Vec<String> = request.messages.iter().map(message_id).collect();
    let turn = server.next_turn();
    let prepared: Vec<_> =
        request.messages.into_iter().map(|message| prepare(&server, &context, message, turn)).collect();
    let results: Vec<Result<SendResultEntry, RequestError>> = match prepared.iter().position(Result::is_err) {
        Some(invalid) => {
            let reason = format!("not stored, because message {invalid} of the batch was rejected");
            let not_stored = |_| Err(RequestError::new(Code::BadRequest, reason.clone()));
            prepared.into_iter().map(|message| message.and_then(not_stored)).collect()
        }
        None => {
            let items: Vec<_> = prepared.into_iter().flatten().collect();
            let deadline = context.deadline(server.retry());
            let serve_locally = |messages| store(&server, messages, deadline);
            let serve_remotely = |node, messages| forward(&server, &context, node, messages, deadline);
            let stored = scatter(&server, &context, deadline, &items, serve_locally, serve_remotely).await;
            // There is no await between this confirmation and the response.
            let all = stored.into_iter().zip(&items).zip(&ids);
            all.map(|((stored, (_, ready)), id)| confirm(&server, stored?, ready.kind, id)).collect()
        }
    };
    let entries = results.into_iter().zip(ids).map(|(result, id)| {
        let entry = result.unwrap_or_else(|rejection| rejected(&rejection));
        SendResultEntry { message_id: id, ..entry }
    });
    let entries: Vec<SendResultEntry> = entries.collect();
    let status = overall(entries.iter().map(|entry| entry.status.as_ref()));
    Ok(SendMessageResponse { status: Some(status), entries })
}

fn message_id(message: &Message) -> String {
    message.system_properties.as_ref().map(|system| system.message_id.clone()).unwrap_or_default()
}

fn rejected(rejection: &RequestError) -> SendResultEntry {
    SendResultEntry { status: Some(rejection.status()), ..SendResultEntry::default() }
}

fn prepare(
    server: &ServerState,
    context: &RequestContext,
    mut message: Message,
    turn: u32,
) -> Result<(TopicPartition, Ready), RequestError> {
    let name = names::topic(message.topic.as_ref())?;
    let topic = server.broker.metadata().topic_head(&TopicRef::Name(name.clone()))?;
    normalize(&mut message, &context.session().host);
    let kind = validator::message(&message, topic.message_type)?;
    let system = message.system_properties.get_or_insert_default();
    let by = placement(system, kind).unwrap_or_else(|| {
        let own = || server.broker.metadata().own_partition(topic.id, turn);
        let preferred = preferred_partition(system, topic.partitions, context.is_forwarded, own).unwrap_or(turn);
        PlaceBy::Any { preferred, turn }
    });
    let mut partition = server.broker.metadata().partitioner(&topic).choose(by);
    if message.user_properties.contains_key(LIGHT_QUEUES_HEADER) {
        let chosen = TopicPartition { topic: topic.id, partition };
        partition = server.broker.metadata().light_queue_partition(chosen).unwrap_or(chosen).partition;
    }
    // Pin the choice, so that a remote leader selects the same partition.
    system.queue_id = i32::try_from(partition).unwrap_or(i32::MAX);
    let now = server.broker.clock().now();
    let delivery = delivery_of(system, message.user_properties.get(CHECK_IMMUNITY).map(String::as_str), kind, now)?;
    if kind == Kind::Transaction {
        server.clients.publishes(&context.client_id, &name);
    }
    let stamp = Stamp {
        host: &server.config.own_address,
        now,
        is_log_append_time: topic.timestamp_type == TimestampType::LogAppendTime,
    };
    let batch = to_batch(&message, kind, stamp)?;
    let target = TopicPartition { topic: topic.id, partition };
    let message = Arc::new(message);
    Ok((target, Ready { topic: TopicRef::Id(topic.id), partition, kind, batch, delivery, message }))
}

/// What overrides the producer's queue id.
fn placement(system: &SystemProperties, kind: Kind) -> Option<PlaceBy<'_>> {
    let lite_topic = system.lite_topic.as_deref().filter(|_| kind == Kind::Lite).map(PlaceBy::LiteTopic);
    let group = system.message_group.as_ref().map(|group| PlaceBy::MessageGroup(group.as_bytes()));
    lite_topic.or(group).or(system.priority.map(|priority| PlaceBy::Priority(priority.max(0).cast_unsigned())))
}

/// The producer's queue id; `None` means any. Most clients send 0 by default, so the locally led partitions rotate for it.
/// A forwarded message keeps any queue id, including 0.
fn preferred_partition(
    system: &SystemProperties,
    partitions: u32,
    is_forwarded: bool,
    own: impl FnOnce() -> Option<u32>,
) -> Option<u32> {
    let chosen = u32::try_from(system.queue_id).ok().filter(|chosen| *chosen < partitions);
    match chosen {
        Some(0) if !is_forwarded => own(),
        Some(chosen) => Some(chosen),
        None if is_forwarded => None,
        None => own(),
    }
}

/// `immunity` is the value of the property [`CHECK_IMMUNITY`]. One that is not a positive number is ignored.
fn delivery_of(
    system: &SystemProperties,
    immunity: Option<&str>,
    kind: Kind,
    now: TimestampMs,
) -> Result<Delivery, RequestError> {
    let delivery = match (kind, &system.delivery_timestamp) {
        (Kind::Delay, Some(time)) => {
            let time = from_timestamp(time);
            if time.0.saturating_sub(now.0) > DELAY_MS_MAX {
                let reason = format!("the delivery time is more than {DELAY_MS_MAX} ms in the future");
                return Err(RequestError::new(Code::IllegalDeliveryTime, reason));
            }
            Delivery::At(time)
        }
        (Kind::Transaction, _) => {
            let requested = system.orphaned_transaction_recovery_duration.as_ref().and_then(from_duration);
            on_commit(requested, immunity, now)
        }
        _ => Delivery::Now,
    };
    Ok(delivery)
}

async fn store(server: &ServerState, messages: Vec<Ready>, deadline: Instant) -> Vec<Result<Stored, RequestError>> {
    let left = deadline.saturating_duration_since(Instant::now());

    let count = messages.len();
    let messages = messages.into_iter().map(|ready| SendMessage {
        topic: ready.topic,
        partition: i32::try_from(ready.partition).unwrap_or(i32::MAX),
        batch: ready.batch,
        delivery: ready.delivery,
        has_light_queues: ready.message.user_properties.contains_key(LIGHT_QUEUES_HEADER),
    });
    let sent = server.broker.partitions().send_messages(messages.collect(), left).await;
    server.metrics.sent_messages.inc_by(sent.iter().filter(|result| result.is_ok()).count() as u64);
    debug_assert_eq!(sent.len(), count, "the broker returns a result per message");
    sent.into_iter().map(|result| result.map(Stored::Local).map_err(RequestError::from)).collect()
}

async fn forward(
    server: &ServerState,
    context: &RequestContext,
    node: NodeId,
    messages: Vec<Ready>,
    deadline: Instant,
) -> Vec<Result<Stored, RequestError>> {
    let count = messages.len();
    let messages = messages.into_iter().map(|ready| Arc::unwrap_or_clone(ready.message)).collect();
    let request = SendMessageRequest { messages };
    match forward::unary(server, node, context, request, deadline).await {
        Ok(response) if response.entries.len() == count => response.entries.into_iter().map(stored_there).collect(),
        Ok(response) => vec![response.status; count].into_iter().map(|status| Err(rejection_of(status))).collect(),
        Err(rejection) => vec![rejection; count].into_iter().map(Err).collect(),
    }
}

fn stored_there(entry: SendResultEntry) -> Result<Stored, RequestError> {
    match entry.status.as_ref().map(Status::code) {
        Some(Code::Ok) => Ok(Stored::Remote(entry)),
        _ => Err(rejection_of(entry.status)),
    }
}

fn rejection_of(status: Option<Status>) -> RequestError {
    let status = status.unwrap_or_default();
    match status.code() {
        Code::Ok => RequestError::new(Code::InternalServerError, "the leader did not return a result for each message"),
        code => RequestError::Own(code, status.message),
    }
}

/// Builds a message's result if its lease is still valid.
fn confirm(
    server: &ServerState,
    stored: Stored,
    kind: Kind,
    message_id: &str,
) -> Result<SendResultEntry, RequestError> {
    let sent = match stored {
        Stored::Local(sent) => server.broker.partitions().confirm(sent)?,
        Stored::Remote(entry) => return Ok(entry),
    };
    let handle = sent.handle.map(|handle| handles::write_deferred(&handle, message_id)).unwrap_or_default();
    let (transaction_id, recall_handle) = match kind {
        Kind::Transaction => (handle, String::new()),
        _ => (String::new(), handle),
    };
    Ok(SendResultEntry {
        status: Some(ok()),
        message_id: message_id.to_owned(),
        transaction_id,
        offset: sent.offset.map_or(0, |offset| offset.0),
        recall_handle,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::protocol::time::{to_duration, to_timestamp};

    #[test]
    fn message_group_overrides_producers_partition() {
        let free = |queue_id| SystemProperties { queue_id, ..SystemProperties::default() };
        let choose = |system: &SystemProperties, is_forwarded| preferred_partition(system, 4, is_forwarded, || Some(3));
        assert_eq!((choose(&free(2), false), choose(&free(2), true)), (Some(2), Some(2)));
        assert_eq!((choose(&free(0), false), choose(&free(0), true)), (Some(3), Some(0)), "what the node leads");
        assert_eq!((choose(&free(-1), false), choose(&free(-1), true)), (Some(3), None));
        assert_eq!((choose(&free(4), false), choose(&free(4), true)), (Some(3), None), "there is none");
        assert_eq!(preferred_partition(&free(0), 4, false, || None), None, "the node leads nothing");
        let grouped = SystemProperties { message_group: Some("abc".to_owned()), ..free(0) };
        assert_eq!(placement(&grouped, Kind::Fifo), Some(PlaceBy::MessageGroup(b"abc")));
        let urgent = SystemProperties { priority: Some(9), ..free(1) };
        assert_eq!(placement(&urgent, Kind::Priority), Some(PlaceBy::Priority(9)));
        assert_eq!(placement(&free(1), Kind::Normal), None);
    }

    #[test]
    fn message_type_determines_delivery_time() {
        let plain = SystemProperties::default();
        let at = TimestampMs(1_000);
        assert_eq!(delivery_of(&plain, None, Kind::Normal, at), Ok(Delivery::Now));
        let late = |ms| {
            let time = Some(to_timestamp(TimestampMs(ms)));
            delivery_of(&SystemProperties { delivery_timestamp: time, ..plain.clone() }, None, Kind::Delay, at)
        };
        for ms in [9, 1_000 + DELAY_MS_MAX] {
            assert_eq!(late(ms), Ok(Delivery::At(TimestampMs(ms))));
        }
        assert_eq!(late(1_001 + DELAY_MS_MAX).unwrap_err().code(), Code::IllegalDeliveryTime);
        let check = |system: &SystemProperties, immunity| match delivery_of(system, immunity, Kind::Transaction, at) {
            Ok(Delivery::OnCommit { check_at }) => check_at.0,
            other => panic!("{other:?}"),
        };
        for (immunity, check_at) in [(None, 11_000), (Some("60"), 61_000), (Some("-1"), 11_000), (Some("soon"), 11_000)]
        {
            assert_eq!(check(&plain, immunity), check_at, "{immunity:?}");
        }
        let requested = SystemProperties { orphaned_transaction_recovery_duration: Some(to_duration(500)), ..plain };
        assert_eq!(check(&requested, Some("60")), 1_500);
    }
}
