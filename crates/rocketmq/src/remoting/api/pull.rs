//! Pulls of push consumers and lite pull consumers, with long polling.
//!
//! A pull may also carry an offset to commit. It is ignored, because each commit is replicated. Consumers commit every
//! five seconds anyway, and before they give up a queue.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use duolog_broker::BrokerError;
use duolog_broker::api::messages::{Pull, Pulled};
use duolog_broker::api::queues::Queue;
use duolog_broker::api::{PullPosition, Redirect, TopicRef};
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::{Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::offsets::consumed_queue;
use crate::remoting::clients::Consumption;
use crate::remoting::protocol::codec::BODY_BYTES_MAX;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{SQL92, Subscription, broker_name, filter_of};
use crate::remoting::request::Request;
use crate::remoting::routing::poll_at_leader;
use crate::remoting::server_state::Server;
use crate::remoting::{access, convert, members, quotas};

/// Bits of the field `sysFlag`.
const MAY_HOLD: i32 = 2;
const HAS_SUBSCRIPTION: i32 = 4;
/// The field in which the node that received a pull names its broadcasting consumer.
const BROADCASTING_CLIENT: &str = "duologBroadcastingClient";

/// Clients wait 30 s for a response.
const HOLD_MAX: Duration = Duration::from_secs(20);
const MESSAGES_MAX: u32 = 1_024;
/// RocketMQ's `maxTransferBytesOnMessageInMemory`. The last message may exceed it.
const BYTES_MAX: usize = 256 << 10;
/// The same limit after gzip bodies are decompressed. Only a single message may exceed it.
const DECOMPRESSED_BYTES_MAX: usize = 4 << 20;
/// The shortest time between two warnings about an oversized message in one queue.
const OVERSIZED_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// What most messages need beside their body.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

pub(super) async fn pull(server: &Server, request: &Request) -> Result<Command> {
    let (group, queue) = consumed_queue(server, request).await?;
    server.broker.metadata().check_readable(queue.partition)?;
    server.broker.metadata().check_not_paused(&group, queue.broker_group)?;
    let flags: i32 = request.command.field("sysFlag")?;
    let offset = Offset(request.command.field("queueOffset")?);
    if offset < Offset(0) {
        // An orderly consumer of Java 4 does so after it failed to read its offset. It commits the one that it is sent to.
        let committed = server.broker.groups().fetch_at_coordinator(&group, Some(vec![queue.partition])).await?.pop();
        let to = committed.map_or(Offset(0), |(_, offset)| offset);
        return Ok(response(codes::PULL_OFFSET_MOVED, to, to..to));
    }
    let subscription = match flags & HAS_SUBSCRIPTION {
        0 => Some(find_subscription(server, request, &group).await?),
        _ => None,
    };
    let completed = subscription.as_ref().map(|subscription| with_subscription(request, subscription, flags));
    let request = completed.as_ref().unwrap_or(request);
    let identified = with_broadcasting_client(server, request, &group);
    let request = identified.as_ref().unwrap_or(request);
    let hold_ms: Option<i64> = request.command.optional("suspendTimeoutMillis")?.filter(|_| flags & MAY_HOLD != 0);
    let requested_hold = Duration::from_millis(hold_ms.unwrap_or(0).max(0).cast_unsigned());
    let hold = request.hold_left.unwrap_or(requested_hold).min(HOLD_MAX);
    let until = Instant::now() + hold;
    if !quotas::admit_poll(server, request).await {
        return Ok(response(codes::PULL_NOT_FOUND, offset, offset..offset));
    }
    let polled = poll_at_leader(server, request, queue.broker_group, hold, || {
        read(server, request, &group, &queue, offset, until)
    });
    let served = match server.stop.run_until_cancelled(polled).await {
        Some(served) => served?,
        None => return Err(RemotingError::new(codes::SERVICE_NOT_AVAILABLE, "the node is shutting down")),
    };
    // A permission may have been revoked, or the group paused, while the pull was held.
    access::require_consumer(server, request, &group, &queue.topic)?;
    server.broker.metadata().check_readable(queue.partition)?;
    server.broker.metadata().check_not_paused(&group, queue.broker_group)?;
    // The former filter may have skipped messages that the new one matches.
    if let Some(used) = &subscription
        && own_subscription(server, request, &group).is_some_and(|current| !current.has_filter_of(used))
    {
        return Ok(response(codes::PULL_RETRY_IMMEDIATELY, offset, offset..offset));
    }
    quotas::charge_poll(server, request, served.body.len());
    Ok(served)
}

/// The subscription for a pull that carries none.
///
/// The client's heartbeat may be missing or outdated, and an old filter would lose messages. Clients check tags again, so
/// they then get all messages. They do not check SQL92 again, so they need the filter from a heartbeat to another broker.
async fn find_subscription(server: &Server, request: &Request, group: &GroupId) -> Result<Subscription> {
    let (command, topic) = (&request.command, request.command.text("topic")?);
    match own_subscription(server, request, group) {
        Some(known) => Ok(known),
        // Go names the type TAG in every pull.
        None if command.optional_text("expressionType") == Some(SQL92) || command.is_from_go() => {
            let members = Box::pin(members::list(server, group)).await;
            members.iter().find_map(|member| current_subscription(command, &member.consumption)).ok_or_else(|| {
                let remark =
                    format!("the filter for topic {topic} has not arrived yet: it comes with the next heartbeat");
                RemotingError::new(codes::SUBSCRIPTION_NOT_LATEST, remark)
            })
        }
        None => Ok(Subscription::default()),
    }
}

/// The subscription in the last heartbeat on the pull's connection.
fn own_subscription(server: &Server, request: &Request, group: &GroupId) -> Option<Subscription> {
    let client = server.clients.get(request.connection.as_ref()?.id)?;
    current_subscription(&request.command, client.consumer_groups.get(group)?)
}

/// The subscription to the pull's topic, unless it is older than the pull.
fn current_subscription(pull: &Command, consumption: &Consumption) -> Option<Subscription> {
    let (topic, version) = (pull.optional_text("topic")?, pull.optional::<i64>("subVersion").ok()?.unwrap_or(0));
    consumption.subscriptions.iter().find(|known| known.topic == topic && known.sub_version >= version).cloned()
}

/// Adds the filter to a pull, so that any node can serve it.
fn with_subscription(request: &Request, subscription: &Subscription, flags: i32) -> Request {
    let command = request
        .command
        .clone()
        .with("sysFlag", flags | HAS_SUBSCRIPTION)
        .with("expressionType", subscription.expression_type.as_deref().unwrap_or_default())
        .with("subscription", subscription.sub_string.as_deref().unwrap_or_default());
    Request { command, origin: request.origin.clone(), connection: request.connection.clone(), ..*request }
}

/// Adds the client id to the pull of a broadcasting consumer, because each one has its own resets.
fn with_broadcasting_client(server: &Server, request: &Request, group: &GroupId) -> Option<Request> {
    let client = server.clients.get(request.connection.as_ref()?.id)?;
    client.consumer_groups.get(group)?.is_broadcasting().then(|| {
        let command = request.command.clone().with(BROADCASTING_CLIENT, &client.identity.client_id);
        Request { command, origin: request.origin.clone(), connection: request.connection.clone(), ..*request }
    })
}

/// Serves a pull at the queue's leader.
async fn read(
    server: &Server,
    request: &Request,
    group: &GroupId,
    queue: &Queue,
    offset: Offset,
    until: Instant,
) -> Result<Command> {
    let command = &request.command;
    let bytes_max = command.optional::<i64>("maxMsgBytes")?.and_then(|bytes| usize::try_from(bytes).ok());
    let pull = Pull {
        group: group.clone(),
        topic: TopicRef::Id(queue.partition.topic),
        partition: queue.partition.partition.cast_signed(),
        offset,
        count_max: command.field::<i32>("maxMsgNums")?.max(1).cast_unsigned().min(MESSAGES_MAX),
        bytes_max: bytes_max.filter(|bytes| *bytes > 0).unwrap_or(BYTES_MAX).min(BYTES_MAX),
        filter: filter_of(command.optional_text("expressionType"), command.optional_text("subscription"))?,
        wait_max: until.saturating_duration_since(Instant::now()),
    };
    let broadcasting_client = command.optional_text(BROADCASTING_CLIENT);
    let position = PullPosition { group, broadcasting_client, partition: queue.partition, offset };
    // Pinned here, so that the outer future holds no second copy.
    let reading = pin!(server.broker.partitions().pull(pull));
    let pulled = match server.broker.groups().unless_reset(position, reading).await? {
        Ok(pulled) => pulled,
        // A broadcasting consumer of Java 4 drops the queue after code 21, and then forgets the new offset.
        Err(Redirect { to, is_first: false }) if broadcasting_client.is_some() => {
            return Ok(response(codes::PULL_RETRY_IMMEDIATELY, to, to..to));
        }
        Err(Redirect { to, .. }) => return Ok(response(codes::PULL_OFFSET_MOVED, to, to..to)),
    };
    match pulled {
        Ok(pulled) => encode_response(server, request, queue, offset, &pulled),
        Err(BrokerError::OffsetOutOfRange { found, start, end_inclusive }) => {
            let next = Offset(found.clamp(start, end_inclusive.max(start)));
            Ok(response(codes::PULL_OFFSET_MOVED, next, Offset(start)..Offset(end_inclusive)))
        }
        Err(BrokerError::InvalidRequest(why)) => Err(RemotingError::new(codes::SUBSCRIPTION_PARSE_FAILED, why)),
        Err(error) => Err(error.into()),
    }
}

fn encode_response(
    server: &Server,
    request: &Request,
    queue: &Queue,
    offset: Offset,
    pulled: &Pulled,
) -> Result<Command> {
    let expected_bytes = |record: &Record| record.value.as_ref().map_or(0, Bytes::len) + MESSAGE_OVERHEAD_BYTES;
    let mut body = BytesMut::with_capacity(pulled.records.iter().map(expected_bytes).sum());
    let mut next = pulled.next_offset;
    let mut count = 0;
    for record in &pulled.records {
        let before_bytes = body.len();
        convert::to_message(record, queue, request.origin.store_host).encode(&mut body);
        if body.len() > DECOMPRESSED_BYTES_MAX && count > 0 {
            body.truncate(before_bytes);
            next = record.offset;
            break;
        }
        if body.len() > BODY_BYTES_MAX {
            return Err(oversized(request, queue, record.offset, body.len()));
        }
        count += 1;
    }
    server.metrics.delivered_messages.inc_by(count);
    let code = match (body.is_empty(), next > offset) {
        (false, _) => codes::SUCCESS,
        (true, true) => codes::PULL_RETRY_IMMEDIATELY,
        (true, false) => codes::PULL_NOT_FOUND,
    };
    Ok(response(code, next, pulled.log_start_offset..pulled.last_stable_offset).with_body(body))
}

/// The error for a message that fits in no frame. Consumers repeat their pull, so the warning is limited per queue.
fn oversized(request: &Request, queue: &Queue, offset: Offset, size_bytes: usize) -> RemotingError {
    static WARNED_AT: Mutex<BTreeMap<TopicPartition, Instant>> = Mutex::new(BTreeMap::new());
    let (topic, id, broker, next) = (&queue.topic, queue.id, broker_name(queue.broker_group), offset.plus(1));
    let (group, address) =
        (request.command.optional_text("consumerGroup").unwrap_or_default(), request.origin.store_host);
    let remark = format!(
        "the message at offset {offset} of topic {topic}, queue {id} of {broker}, has {size_bytes} bytes: classic clients \
         read at most {BODY_BYTES_MAX}. Read it from partition {} with a Kafka client, and skip it with version 5 of \
         `mqadmin resetOffsetByTime -g {group} -t {topic} -s now -b {address} -q {id} -o {next}`",
        queue.partition.partition
    );
    let is_due = {
        let mut warned_at = WARNED_AT.lock();
        warned_at.retain(|_, at| at.elapsed() < OVERSIZED_WARNING_INTERVAL);
        !warned_at.contains_key(&queue.partition) && warned_at.insert(queue.partition, Instant::now()).is_none()
    };
    if is_due {
        tracing::warn!(consumer_group = group, reason = %remark, "a message is too large, and blocks its queue");
    }
    RemotingError::new(codes::SYSTEM_ERROR, remark)
}

fn response(code: i32, next: Offset, retained: Range<Offset>) -> Command {
    Command::response(code)
        .with("nextBeginOffset", next.0)
        .with("minOffset", retained.start.0)
        .with("maxOffset", retained.end.0)
        .with("suggestWhichBrokerId", 0)
}
