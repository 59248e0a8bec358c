//! The pop request, with long polling.
//!
//! The broker releases the messages of a request that is dropped. Those of a lost response become visible again after
//! their invisible time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use duolog_broker::BrokerError;
use duolog_broker::api::TopicRef;
use duolog_broker::api::lite::LIGHT_QUEUE_PREFIX;
use duolog_broker::api::messages::{Consumer, DeliveredMessage, Receive};
use duolog_broker::api::queues::Queue;
use duolog_broker::resources::Client;
use duolog_types::{ConsumptionMode, ConsumptionOrder, GroupConfig, TopicPartition};
use tokio::time::Instant;

use super::checkpoint::{self, Invisibility};
use super::{consumer, invisible_ms};
use crate::common::pop::ATTEMPT_ID_BYTES_MAX;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::filter_of;
use crate::remoting::request::Request;
use crate::remoting::routing::poll_at_leader_with;
use crate::remoting::server_state::Server;
use crate::remoting::{access, convert, quotas};

/// A held pop for any queue does not follow a new leader while its node leads other queues of the topic.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// How long a pop for any queue waits at one leader of its broker, before the others are polled again.
const SLICE: Duration = Duration::from_millis(250);
/// RocketMQ's limit.
const MESSAGES_MAX: u32 = 32;
/// Clients close the connection at a frame of 16 MiB. Only a single message may exceed this size.
const BYTES_MAX: usize = 4 << 20;
/// A client with default settings acknowledges a message that fails its 17th delivery. One delivery less makes that
/// message a dead letter instead.
const ATTEMPTS_MAX: u32 = 16;

pub(in crate::remoting) async fn pop(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let group = request.group("consumerGroup")?;
    let topic = command.text("topic")?;
    access::require_consumer(server, request, &group, topic)?;
    if topic.starts_with(LIGHT_QUEUE_PREFIX) {
        return Err(RemotingError::invalid("a light message queue cannot be popped: use a push or pull consumer"));
    }
    // A negative id means any queue.
    let id = u32::try_from(command.field::<i32>("queueId")?).ok();
    let queue = server.broker.metadata().queue(topic, request.broker_group(), id.unwrap_or(0))?;
    server.broker.metadata().check_readable(queue.partition)?;
    let partition = id.map(|_| queue.partition.partition.cast_signed());
    let config = server.broker.metadata().group_config(&group);
    let receive = receive_of(
        command,
        consumer(request, group.clone()),
        TopicRef::Id(queue.partition.topic),
        partition,
        &config,
        request.client.clone(),
    )?;
    let hold = request.hold_left.unwrap_or(receive.wait_max);
    let until = Instant::now() + hold;
    if !quotas::admit_poll(server, request).await {
        return Ok(
            Invisibility { since: server.broker.clock().now(), duration_ms: receive.invisible_ms }.popped(Bytes::new())
        );
    }
    let polled = poll_leaders(server, request, &receive, &queue, until);
    let response = match server.stop.run_until_cancelled(polled).await {
        Some(response) => response?,
        None => return Err(RemotingError::new(codes::SERVICE_NOT_AVAILABLE, "the node is shutting down")),
    };
    // A permission may have been revoked while the pop was held.
    access::require_consumer(server, request, &group, topic)?;
    quotas::charge_poll(server, request, response.body.len());
    Ok(response)
}

/// Polls the leaders in turn. Concurrent polls could take more messages than the response holds.
async fn poll_leaders(
    server: &Server,
    request: &Request,
    receive: &Receive,
    queue: &Queue,
    until: Instant,
) -> Result<Command> {
    loop {
        let mut others = one_per_leader(server, request, receive, queue)?;
        let last = others.pop().unwrap_or(queue.partition);
        for &partition in &others {
            // A leader that fails does not block the others.
            if let Ok(response) = Box::pin(poll(server, request, receive, partition, Instant::now())).await
                && !response.body.is_empty()
            {
                return Ok(response);
            }
        }
        let slice_end = if others.is_empty() { until } else { until.min(Instant::now() + SLICE) };
        let response = poll(server, request, receive, last, slice_end).await?;
        if !response.body.is_empty() || slice_end == until {
            return Ok(response);
        }
    }
}

/// For a pop of any queue on a broker that has split: a partition of each node that leads some. Otherwise empty.
fn one_per_leader(server: &Server, request: &Request, receive: &Receive, queue: &Queue) -> Result<Vec<TopicPartition>> {
    let metadata = server.broker.metadata();
    if receive.partition.is_some() || request.is_forwarded() || metadata.hosts_of(queue.broker).len() == 1 {
        return Ok(Vec::new());
    }
    let views = metadata.topic(&receive.topic)?.into_readable()?.partitions;
    let own = views.iter().filter(|view| view.broker == queue.broker);
    let led: BTreeMap<_, u32> = own.filter_map(|view| Some((view.leader?, view.partition))).collect();
    let mut partitions: Vec<_> =
        led.into_values().map(|partition| TopicPartition { partition, ..queue.partition }).collect();
    // A client's request numbers may have a fixed stride, which would put the same leader first each time.
    let turn = crc32fast::hash(&request.command.opaque.to_be_bytes()) as usize % partitions.len().max(1);
    partitions.rotate_left(turn);
    Ok(partitions)
}

async fn poll(
    server: &Server,
    request: &Request,
    receive: &Receive,
    partition: TopicPartition,
    until: Instant,
) -> Result<Command> {
    let hold = until.saturating_duration_since(Instant::now());
    let forwarded = || request.command.clone().with("pollTime", hold.as_millis());
    poll_at_leader_with(server, request, partition, hold, forwarded, || deliver(server, request, receive, until)).await
}

/// The field `initMode` is ignored: the group's `consumption.start` applies.
fn receive_of(
    command: &Command,
    consumer: Consumer,
    topic: TopicRef,
    partition: Option<i32>,
    config: &GroupConfig,
    client: Client,
) -> Result<Receive> {
    let group = &consumer.group;
    if config.mode() == ConsumptionMode::Broadcasting {
        let remark =
            format!("group {group} is broadcasting, and a pop names no client: set consumption.mode=clustering");
        return Err(RemotingError::invalid(remark));
    }
    if command.flag("order") && config.order() != ConsumptionOrder::Fifo {
        let remark = format!("the pop is orderly, but group {group} is not: set consumption.order=fifo");
        return Err(RemotingError::invalid(remark));
    }
    let attempt_id = command.optional_text("attemptId");
    if let Some(found) = attempt_id.map(str::len).filter(|bytes| *bytes > ATTEMPT_ID_BYTES_MAX) {
        let remark = format!("attemptId has {found} bytes: expected at most {ATTEMPT_ID_BYTES_MAX}");
        return Err(RemotingError::invalid(remark));
    }
    let poll_ms = command.optional::<i64>("pollTime")?.unwrap_or(0).max(0).cast_unsigned();
    Ok(Receive {
        consumer,
        topic,
        partition,
        count_max: command.field::<i32>("maxMsgNums")?.max(1).cast_unsigned().min(MESSAGES_MAX),
        filter: filter_of(command.optional_text("expType"), command.optional_text("exp"))?,
        invisible_ms: invisible_ms(command, 1)?,
        auto_renew: false,
        connection: None,
        attempt_id: attempt_id.map(str::to_owned),
        attempts_max: config.attempts_max().unwrap_or(ATTEMPTS_MAX),
        wait_max: Duration::from_millis(poll_ms).min(HOLD_MAX),
        client,
    })
}

/// Serves a pop at the leader. A pop for any queue also covers the other brokers that this node leads.
async fn deliver(server: &Server, request: &Request, receive: &Receive, until: Instant) -> Result<Command> {
    let wait_max = until.saturating_duration_since(Instant::now());
    let delivered = match server.broker.pop().receive(Receive { wait_max, ..receive.clone() }).await {
        Err(BrokerError::InvalidRequest(why)) => return Err(RemotingError::new(codes::SUBSCRIPTION_PARSE_FAILED, why)),
        delivered => delivered?,
    };
    let invisibility = Invisibility { since: server.broker.clock().now(), duration_ms: receive.invisible_ms };
    let (body, count) = encode_fitting(&delivered, |delivered, body| {
        // The topic may have been deleted meanwhile.
        let Some(queue) = server.broker.metadata().queue_of(delivered.partition) else { return };
        let mut message = convert::to_message(&delivered.record, &queue, server.store(request.origin.store_host));
        // The retries of a dead letter do not count: the client discards a message with too many.
        message.reconsume_times = i32::try_from(delivered.attempt.saturating_sub(1)).unwrap_or(i32::MAX);
        let text = checkpoint::write(&queue, &delivered.receipt, invisibility);
        message.properties.insert(checkpoint::PROPERTY.into(), text.into());
        message.encode(body);
    });
    // In reverse, so that no remaining message follows a released one.
    for excess in delivered[count..].iter().rev() {
        if let Err(error) = server.broker.pop().release_message(receive.consumer.clone(), excess.receipt).await {
            let group = &receive.consumer.group;
            tracing::debug!(consumer_group = %group, %error, "failed to release an undelivered message");
            break;
        }
    }
    server.metrics.delivered_messages.inc_by(count as u64);
    Ok(invisibility.popped(body))
}

/// Encodes the first messages that fit a response, and returns their number.
fn encode_fitting(messages: &[DeliveredMessage], encode: impl Fn(&DeliveredMessage, &mut BytesMut)) -> (Bytes, usize) {
    let mut body = BytesMut::new();
    for (count, message) in messages.iter().enumerate() {
        let size_bytes = body.len();
        encode(message, &mut body);
        if body.len() > BYTES_MAX && count > 0 {
            body.truncate(size_bytes);
            return (body.freeze(), count);
        }
    }
    (body.freeze(), messages.len())
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::messages::{DeliveryId, Filter, ReceiptHandle};
    use duolog_record::Record;
    use duolog_record::group::GroupId;
    use duolog_types::{Offset, TimestampMs, TopicId, TopicPartition};

    use super::*;
    use crate::remoting::protocol::command::Kind;

    /// A pop of Java's push consumer, with other fields and group configs.
    fn parse(fields: &[(&str, &str)], configs: &[(&str, &str)]) -> Result<Receive> {
        let usual = [("maxMsgNums", "32"), ("invisibleTime", "60000"), ("pollTime", "15000"), ("order", "false")];
        let command = Command::new(Kind::Request, 200_050);
        let command = usual.iter().chain(fields).fold(command, |command, (name, value)| command.with(name, value));
        let consumer = Consumer { group: GroupId("g".to_owned()), client_id: String::new() };
        let config = GroupConfig::new(configs.iter().copied()).unwrap();
        receive_of(&command, consumer, TopicRef::Name("t".to_owned()), None, &config, Client::default())
    }

    #[test]
    fn pop_is_limited() {
        let receive = parse(&[("maxMsgNums", "1000"), ("expType", "TAG"), ("exp", "a")], &[]).unwrap();
        assert_eq!((receive.count_max, receive.wait_max.as_millis(), receive.attempts_max), (32, 5_000, 16));
        assert_eq!(receive.filter, Filter::Tags(vec!["a".to_owned()]));
        let receive = parse(&[("maxMsgNums", "-1"), ("pollTime", "-1")], &[("retry.max.times", "2")]).unwrap();
        assert_eq!((receive.count_max, receive.wait_max.as_millis(), receive.attempts_max), (1, 0, 3));
        let long = "x".repeat(129);
        for field in [("invisibleTime", "0"), ("invisibleTime", "43200001"), ("attemptId", long.as_str())] {
            assert_eq!(parse(&[field], &[]).unwrap_err().code, codes::INVALID_PARAMETER, "{field:?}");
        }
    }

    #[test]
    fn pop_must_agree_with_the_group() {
        assert!(parse(&[("order", "true")], &[("consumption.order", "fifo")]).is_ok());
        assert!(parse(&[("order", "true")], &[]).unwrap_err().remark.contains("consumption.order=fifo"));
        assert!(parse(&[], &[("consumption.mode", "broadcasting")]).unwrap_err().remark.contains("broadcasting"));
    }

    #[test]
    fn response_ends_before_the_first_message_that_does_not_fit() {
        let partition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let offset = Offset(0);
        let message = |mebibytes: &usize| {
            let value = Some(Bytes::from(vec![0_u8; *mebibytes << 20]));
            let record = Record {
                offset,
                timestamp: TimestampMs(1),
                arrival: Record::NO_ARRIVAL,
                key: None,
                value,
                headers: Vec::new(),
            };
            let receipt = ReceiptHandle { partition, offset, delivery: DeliveryId(1) };
            DeliveredMessage { partition, record, attempt: 1, receipt, lite_offset: None }
        };
        for (sizes, expected) in [(vec![], (0, 0)), (vec![2, 2], (4, 2)), (vec![1, 4, 1], (1, 1)), (vec![5, 1], (5, 1))]
        {
            let messages: Vec<DeliveredMessage> = sizes.iter().map(message).collect();
            let (body, count) = encode_fitting(&messages, |message, body| {
                body.extend_from_slice(message.record.value.as_ref().unwrap())
            });
            assert_eq!((body.len() >> 20, count), expected, "{sizes:?}");
        }
    }
}
