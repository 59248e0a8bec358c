//! The committed offsets of a consumer group, and the offsets of a queue.

use duolog_broker::api::queues::{Queue, retry_topic};
use duolog_broker::api::{EpochCheck, ItemResult, OffsetQuery, TopicRef};
use duolog_broker::{BrokerError, Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;
use crate::remoting::{access, consumer_offsets};

/// A new group starts at offset 0 of a queue that has its first message and no more than this many. RocketMQ does so
/// while the first message is in memory, so applications may start their producers before their consumers.
const YOUNG_QUEUE_MESSAGES_MAX: i64 = 100_000;

/// Authorizes a consumer's request, and returns its group and queue. The group's retry topic is created on first use.
pub(super) async fn consumed_queue(server: &Server, request: &Request) -> Result<(GroupId, Queue)> {
    let (group, topic) = (request.group("consumerGroup")?, request.command.text("topic")?);
    access::require_consumer(server, request, &group, topic)?;
    let queue = match request.queue(server) {
        Err(error) if error.code == codes::TOPIC_NOT_EXIST && topic == retry_topic(&group) => {
            Box::pin(server.broker.pop().ensure_retry_topic(&group)).await?;
            request.queue(server)?
        }
        queue => queue?,
    };
    Ok((group, queue))
}

pub(super) async fn query_consumer_offset(server: &Server, request: &Request) -> Result<Command> {
    let (group, queue) = consumed_queue(server, request).await?;
    let mut offset =
        consumer_offsets::fetch(server, &group, Some(vec![queue.partition])).await?.pop().map(|(_, at)| at);
    if offset.is_none() && request.command.optional("setZeroIfNotFound")? != Some(false) {
        offset = start_offset(server, &group, &queue).await?;
    }
    offset.map(with_offset).ok_or_else(|| {
        let remark = format!("group {group} has no committed offset for queue {} of topic {}", queue.id, queue.topic);
        RemotingError::new(codes::QUERY_NOT_FOUND, remark)
    })
}

/// The offset for a group without a committed one. `None` lets the client apply its own start position.
async fn start_offset(server: &Server, group: &GroupId, queue: &Queue) -> Result<Option<Offset>> {
    if list(server, queue, Boundary::First).await? > Offset(0) {
        return Ok(None);
    }
    let is_young = (1..=YOUNG_QUEUE_MESSAGES_MAX).contains(&list(server, queue, Boundary::End).await?.0);
    // The queue may have been added to a topic that the group consumes.
    let is_read = is_young || server.broker.pop().missed_from(group, queue.partition).await?.is_some();
    Ok(is_read.then_some(Offset(0)))
}

/// The sender need not be a member: a consumer's last commit may follow its leaving.
pub(super) async fn update_consumer_offset(server: &Server, request: &Request) -> Result<Command> {
    let _order = request.before_later_releases().await;
    let (group, queue) = consumed_queue(server, request).await?;
    let offset: i64 = request.command.field("commitOffset")?;
    if offset < 0 {
        return Err(RemotingError::invalid(format!("offset {offset}: expected 0 or greater")));
    }
    consumer_offsets::commit(server, &group, vec![(queue.partition, Offset(offset))]).await?;
    Ok(Command::success())
}

pub(super) async fn min_offset(server: &Server, request: &Request) -> Result<Command> {
    queue_offset(server, request, Boundary::First).await
}

pub(super) async fn max_offset(server: &Server, request: &Request) -> Result<Command> {
    queue_offset(server, request, Boundary::End).await
}

/// The first offset at or after a time, or with `boundaryType` UPPER the last one at or before it.
pub(super) async fn search_offset(server: &Server, request: &Request) -> Result<Command> {
    let time: i64 = request.command.field("timestamp")?;
    let is_upper = request.command.optional_text("boundaryType").is_some_and(|name| name.eq_ignore_ascii_case("upper"));
    let boundary = if is_upper { Boundary::AtOrBefore } else { Boundary::AtOrAfter };
    queue_offset(server, request, boundary(TimestampMs(time))).await
}

/// The timestamp of the queue's first message, or −1 if it is empty.
pub(super) async fn earliest_time(server: &Server, request: &Request) -> Result<Command> {
    access::require_topic(server, request, AclOperation::Describe, request.command.text("topic")?)?;
    let queue = request.queue(server)?;
    let here = || async {
        let (topic, number) = (TopicRef::Id(queue.partition.topic), queue.partition.partition.cast_signed());
        let query = OffsetQuery::AtOrAfter(TimestampMs(0));
        let first = server.broker.partitions().list_offset(topic, number, query, EpochCheck::default()).await?;
        Ok(Command::success().with("timestamp", first.timestamp.0))
    };
    at_leader(server, request, queue.broker_group, here).await
}

async fn queue_offset(server: &Server, request: &Request, boundary: Boundary) -> Result<Command> {
    let topic = request.command.text("topic")?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    match request.queue(server) {
        // As in RocketMQ. A retry topic has a route before it exists.
        Err(error) if error.code == codes::TOPIC_NOT_EXIST => Ok(with_offset(Offset(0))),
        queue => list(server, &queue?, boundary).await.map(with_offset),
    }
}

fn with_offset(offset: Offset) -> Command {
    Command::success().with("offset", offset.0)
}

/// An offset of a queue.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Boundary {
    /// The first retained offset.
    First,
    /// The end, before any open Kafka transaction.
    End,
    /// The first message at or after a time, or else the end.
    AtOrAfter(TimestampMs),
    /// The last message at or before a time, or else the first offset.
    AtOrBefore(TimestampMs),
}

/// Finds an offset at the queue's leader.
pub(super) async fn list(server: &Server, queue: &Queue, boundary: Boundary) -> Result<Offset> {
    server.broker.calls().call_leader(queue.broker_group, ListOffset(queue.partition, boundary)).await
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListOffset(TopicPartition, Boundary);

impl Call for ListOffset {
    const NAME: &'static str = "remoting.list_offset";
    type Service = Server;
    type Response = Offset;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self(partition, boundary) = self;
        Ok(match boundary {
            Boundary::First => find(server, partition, OffsetQuery::Earliest).await?,
            Boundary::End => find(server, partition, OffsetQuery::LastStable).await?,
            Boundary::AtOrAfter(time) => at_or_after(server, partition, time).await?,
            Boundary::AtOrBefore(time) => {
                let next = at_or_after(server, partition, TimestampMs(time.0.saturating_add(1))).await?;
                Offset(next.0 - 1).max(find(server, partition, OffsetQuery::Earliest).await?)
            }
        })
    }
}

async fn at_or_after(server: &Server, partition: TopicPartition, time: TimestampMs) -> ItemResult<Offset> {
    // The end is read first, so that a message that arrives in between is not skipped.
    let end = find(server, partition, OffsetQuery::LastStable).await?;
    let found = find(server, partition, OffsetQuery::AtOrAfter(time.max(TimestampMs(0)))).await?;
    Ok(if found.0 < 0 { end } else { found.min(end) })
}

async fn find(server: &Server, partition: TopicPartition, query: OffsetQuery) -> Result<Offset, BrokerError> {
    let (topic, number) = (TopicRef::Id(partition.topic), partition.partition.cast_signed());
    Ok(server.broker.partitions().list_offset(topic, number, query, EpochCheck::default()).await?.offset)
}
