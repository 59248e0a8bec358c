//! Sends: single messages, batches, delayed messages, half messages, and a consumer's own retries.
//!
//! A send reaches the sequencer or its forwarding queue in its first poll, so pipelined sends keep their order. The
//! exceptions are a send that waits for a quota, a leader, a new topic or a group's first light message queue, and a consumer's retry.

pub(super) mod forward;
mod origin;
mod queue;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use duolog_broker::api::messages::{Delivery, SendMessage, Sent, TopicHead};
use duolog_broker::api::queues::{Numbering, Queue, Resend};
use duolog_broker::api::{TopicRef, Unconfirmed};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, BrokerGroupId, Offset, limits};
use tokio::time::Instant;

use self::forward::forward_send;
use super::recall;
use crate::common::lite;
use crate::remoting::convert::{Arrival, Converted, to_batch};
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::message::{find_property, property, with_property};
use crate::remoting::protocol::offset_id::{Position, deferred_queue_offset};
use crate::remoting::protocol::send_header::SendHeader;
use crate::remoting::request::{Request, group_named};
use crate::remoting::routing::{Target, at_leader, route};
use crate::remoting::server_state::{LEADER_WAIT, Server};
use crate::remoting::{access, quotas};

/// A client waits 3 s for all its attempts together. The rest lets it try another broker.
const TIMEOUT: Duration = Duration::from_millis(2_500);
/// Nobody repeats a one-way send. While it waits, its memory slows its producer down.
const ONE_WAY_TIMEOUT: Duration = Duration::from_mins(10);
/// A send that has waited for a leader still gets this time.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The delay level of a consumer's first retry.
const FIRST_RETRY_LEVEL: u32 = 3;

pub(super) async fn send(server: &Server, request: &Request) -> Result<Command> {
    let is_one_way = request.command.kind == Kind::OneWay;
    let deadline = Instant::now() + timeout_of(&request.command);
    let header = admit(server, request).await?;
    // The rare paths are boxed, so that they do not enlarge the future of every send.
    if let Some(group) = header.topic.strip_prefix(limits::RETRY_TOPIC_PREFIX) {
        let group = group_named(group)?;
        let stated = find_property(header.properties, property::RETRY_TOPIC);
        let origin = stated.map(|stated| origin::authorize(server, request, &group, stated)).transpose()?;
        let serve_locally = || resend(server, request, &header, &group, origin.as_deref());
        let broker = request.broker_group();
        let retry_queue = server.broker.metadata().queue(header.topic, broker, 0);
        let target = retry_queue.map_or(Target::Group(broker), |queue| Target::Partition(queue.partition));
        return Box::pin(at_leader(server, request, target, serve_locally)).await;
    }
    let queue = find_queue(server, request, &header).await?;
    let serve_locally = || async { store(server, request, &header, &queue, deadline).await?.confirm(server) };
    let Some(connection) = request.connection.as_deref() else { return serve_locally().await };
    let until = Instant::now() + LEADER_WAIT;
    let queued_until = if is_one_way { deadline } else { until };
    let topic = queue.partition.topic;
    let forward =
        |group: BrokerGroupId| Box::pin(forward_send(server, request, connection, group, topic, queued_until));
    route(server, Target::Partition(queue.partition), until, forward, serve_locally).await
}

fn timeout_of(command: &Command) -> Duration {
    if command.kind == Kind::OneWay { ONE_WAY_TIMEOUT } else { TIMEOUT }
}

/// Authorizes a send, and waits for its quota.
async fn admit<'a>(server: &Server, request: &'a Request) -> Result<SendHeader<'a>> {
    let header = SendHeader::of(&request.command)?;
    access::require_topic(server, request, AclOperation::Write, header.topic)?;
    quotas::admit_send(server, request).await?;
    Ok(header)
}

async fn find_queue(server: &Server, request: &Request, header: &SendHeader<'_>) -> Result<Queue> {
    let queue = match queue::find(server, request, header)? {
        Some(queue) => queue,
        None => Box::pin(queue::find_missing(server, request, header)).await?,
    };
    Ok(queue::for_light_queues(server, header, &queue).unwrap_or(queue))
}

/// A send that has reached its ack point.
struct Stored {
    response: Unconfirmed<Command>,
    message_count: u32,
}

impl Stored {
    /// Returns the response. No await may follow before it is sent.
    fn confirm(self, server: &Server) -> Result<Command> {
        let response = server.broker.partitions().confirm(self.response)?;
        server.metrics.sent_messages.inc_by(u64::from(self.message_count));
        Ok(response)
    }
}

/// Stores the messages at the queue's leader.
async fn store(
    server: &Server,
    request: &Request,
    header: &SendHeader<'_>,
    queue: &Queue,
    deadline: Instant,
) -> Result<Stored> {
    let Converted { batch, count, delivery, light_queues } = convert(server, request, header, Some(queue.head))?;
    for list in &light_queues {
        lite::check_dispatch(list).map_err(|why| RemotingError::new(codes::MESSAGE_ILLEGAL, why))?;
        lite::dispatched_to(list)
            .try_for_each(|name| access::require_topic(server, request, AclOperation::Write, name))?;
    }
    let topic = TopicRef::Id(queue.partition.topic);
    let partition = queue.partition.partition.cast_signed();
    let left = deadline.saturating_duration_since(Instant::now());
    let timeout = left.max(TIMEOUT_MIN);
    let message = SendMessage { topic, partition, batch, delivery, has_light_queues: !light_queues.is_empty() };
    let sent = server.broker.partitions().send_message(message, timeout).await?;
    let response = sent.map(|sent| {
        let mut response = acknowledgement(queue, &sent, count, request.origin.store_host);
        if queue.is_static && request.send_numbering() == Numbering::LogicalIfStatic {
            response = response.with("queueId", queue.logical_id());
        }
        let id = || find_property(header.properties, property::UNIQ_KEY).unwrap_or_default();
        match (delivery, sent.handle) {
            (Delivery::OnCommit { .. }, _) => response.with("transactionId", id()),
            (Delivery::At(time), Some(handle)) => {
                response.with("recallHandle", recall::write(queue, &handle, time, id()))
            }
            _ => response,
        }
    });
    Ok(Stored { response, message_count: count })
}

/// Stores a message that a Java consumer sends to its retry topic. An orderly consumer does so to get a dead letter, and
/// any other after a failed [`super::send_back`]. `origin` replaces the topic that the consumer has stated.
async fn resend(
    server: &Server,
    request: &Request,
    header: &SendHeader<'_>,
    group: &GroupId,
    origin: Option<&str>,
) -> Result<Command> {
    if header.is_batch {
        return Err(RemotingError::new(codes::MESSAGE_ILLEGAL, "a retry topic takes no batches: send single messages"));
    }
    let properties = origin.map(|origin| with_property(header.properties, property::RETRY_TOPIC, origin));
    let properties = properties.as_deref().unwrap_or(header.properties);
    let header = SendHeader { reconsume_times: retries(header), properties, ..header.clone() };
    let Converted { batch, delivery, .. } = convert(server, request, &header, None)?;
    let resend = Resend {
        group: group.clone(),
        broker_group: request.broker_group(),
        batch,
        retries: header.reconsume_times,
        retries_max: header.reconsume_times_max,
        deliver_at: if let Delivery::At(time) = delivery { Some(time) } else { None },
    };
    let sent = server.broker.pop().resend(resend).await?;
    server.metrics.sent_messages.inc();
    let deleted = || RemotingError::new(codes::TOPIC_NOT_EXIST, "the topic was deleted during the send");
    let queue = server.broker.metadata().queue_of(sent.partition).ok_or_else(deleted)?;
    Ok(acknowledgement(&queue, &sent, 1, request.origin.store_host))
}

/// The retries of a resent message, including this one.
///
/// The orderly consumer of Java 4.9 sends the count without this retry, and expects a dead letter when that equals its
/// limit. The delay level tells the two counts apart, because every consumer derives it from the earlier retries.
fn retries(header: &SendHeader<'_>) -> u32 {
    let level = find_property(header.properties, property::DELAY_LEVEL).and_then(|level| level.parse::<u32>().ok());
    header.reconsume_times + u32::from(level == Some(FIRST_RETRY_LEVEL + header.reconsume_times))
}

fn convert(server: &Server, request: &Request, header: &SendHeader<'_>, topic: Option<TopicHead>) -> Result<Converted> {
    let arrival = Arrival {
        session: &request.origin.session,
        now: server.broker.clock().now(),
        delay_levels: &server.broker.settings().delay_levels,
        topic,
    };
    to_batch(header, &request.command.body, arrival)
}

/// The response for `count` stored messages. A producer returns a half message's offset id and queue offset when it ends
/// the transaction.
fn acknowledgement(queue: &Queue, sent: &Sent, count: u32, host: SocketAddr) -> Command {
    let partition_number = queue.number;
    let first = sent.offset.unwrap_or_default();
    let host = SocketAddr::new(host.ip().to_canonical(), host.port());
    let (ids, queue_offset) = match sent.handle {
        Some(handle) => {
            // The Go client reads every offset id as one with an IPv4 address.
            let host = if host.is_ipv4() { host } else { SocketAddr::from((Ipv4Addr::UNSPECIFIED, host.port())) };
            let position = Position::Deferred { partition_number, index: handle.index };
            (position.offset_id(host), deferred_queue_offset(&handle))
        }
        None => {
            let id =
                |n: u32| Position::Visible { partition_number, offset: Offset(first.0 + i64::from(n)) }.offset_id(host);
            (if count == 1 { id(0) } else { (0..count).map(id).collect::<Vec<_>>().join(",") }, first.0)
        }
    };
    // Without the switch, the Go client does not trace the send.
    Command::success()
        .with("msgId", ids)
        .with("queueId", queue.id)
        .with("queueOffset", queue_offset)
        .with("TRACE_ON", "true")
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::messages::DeferredHandle;
    use duolog_types::{BrokerGroupId, LogIndex, Term};

    use super::*;
    use crate::remoting::api::fixtures::queue_at;
    use crate::remoting::protocol::offset_id::deferred_handle;

    #[test]
    fn batch_gets_an_offset_id_per_message() {
        let queue = queue_at(BrokerGroupId(1), 2);
        let sent = Sent { partition: queue.partition, offset: Some(Offset(15)), handle: None };
        let response = acknowledgement(&queue, &sent, 2, "127.0.0.1:1".parse().unwrap());
        assert_eq!(
            ["msgId", "queueId", "queueOffset"].map(|name| response.text(name).unwrap()),
            ["7F00000100000001000004000000000F,7F000001000000010000040000000010", "2", "15"]
        );
    }

    #[test]
    fn go_client_finds_half_message_also_on_ipv6() {
        let queue = queue_at(BrokerGroupId(1), 2);
        let handle = DeferredHandle { partition: queue.partition, index: LogIndex(77), term: Term(3), slot: 4 };
        let sent = Sent { partition: queue.partition, offset: None, handle: Some(handle) };
        for host in ["10.0.0.1:1", "[2001:db8::1]:1"] {
            let response = acknowledgement(&queue, &sent, 1, host.parse().unwrap());
            let number = i64::from_str_radix(&response.text("msgId").unwrap()[16..], 16).unwrap();
            assert_eq!(Position::decode(number), Some(Position::Deferred { partition_number: 1, index: handle.index }));
            assert_eq!(deferred_handle(queue.partition, handle.index, response.field("queueOffset").unwrap()), handle);
        }
    }

    #[test]
    fn third_retry_counts_three_in_every_client_version() {
        let count =
            |reconsume_times, properties| retries(&SendHeader { reconsume_times, properties, ..SendHeader::default() });
        assert_eq!(count(3, "DELAY\u{1}5"), 3, "Java 5.5, and the concurrent consumer of 4.9");
        assert_eq!(count(2, "DELAY\u{1}5"), 3, "the orderly consumer of 4.9");
        assert_eq!(count(0, ""), 0, "an application's own message");
    }
}
