//! The offsets of a topic's queues, and a consumer group's progress in them.

use std::collections::{BTreeMap, BTreeSet};

use duolog_broker::activity::Subject;
use duolog_broker::api::progress::{Backlog, Detail, KnownGroup, StoredProgress};
use duolog_broker::api::queues::Queue;
use duolog_broker::api::{EpochCheck, OffsetQuery, TopicRef};
use duolog_broker::{Boundary, Call, CallResult};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, BrokerGroupId, MessageType, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{data_group, offset_table, queues_in, statistics};
use crate::remoting::access;
use crate::remoting::api::light::Light;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{MessageQueue, broker_name, queue_map};
use crate::remoting::request::Request;
use crate::remoting::routing::{at_leader, call_host};
use crate::remoting::server_state::Server;

pub(in crate::remoting) async fn topic_stats(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let broker_group = data_group(server, request)?;
    at_leader(server, request, broker_group, || topic_table(server, topic, broker_group)).await
}

async fn topic_table(server: &Server, topic: &str, broker_group: BrokerGroupId) -> Result<Command> {
    if let Some(light) = Light::named(server, topic, broker_group)? {
        let offsets = light.offsets(server).await?;
        let stats = topic_offset(offsets.start, offsets.end, light.time_before(server, offsets.end).await?);
        return Ok(offset_table(vec![(only_queue(topic, broker_group), stats)]));
    }
    let mut entries = Vec::new();
    let queues = queues_in(server, topic, broker_group)?;
    let subjects = Vec::from_iter(queues.first().map(|queue| Subject::ProducedTo(queue.partition.topic)));
    for queue in queues {
        let first = server.broker.partitions().boundary(&queue, Boundary::First).await?;
        let end = server.broker.partitions().boundary(&queue, Boundary::End).await?;
        let time_ms = ReadStoreTime { partition: queue.partition, next: end, is_end: true }.call(server).await?;
        entries.push((MessageQueue::from(&queue), topic_offset(first, end, time_ms)));
    }
    Ok(table_with_rate(entries, "topicPutTps", statistics::message_rate(server, broker_group, subjects).await))
}

fn table_with_rate(entries: Vec<(MessageQueue, Value)>, field: &str, rate: f64) -> Command {
    Command::success().with_body(format!("{{\"{field}\":{rate:.3},\"offsetTable\":{}}}", queue_map(entries)))
}

/// RocketMQ's `TopicOffset`.
pub(super) fn topic_offset(first: Offset, end: Offset, time_ms: i64) -> Value {
    json!({ "minOffset": first.0, "maxOffset": end.0, "lastUpdateTimestamp": time_ms })
}

/// The queue by which clients name a light message queue.
pub(super) fn only_queue(topic: &str, broker_group: BrokerGroupId) -> MessageQueue {
    MessageQueue { broker_name: broker_name(broker_group), queue_id: 0, topic: topic.to_owned() }
}

/// The progress in the named topics, or else in those with a committed offset that the client may describe.
pub(in crate::remoting) async fn consume_stats(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let named = command.optional_text("topicList").or(command.optional_text("topic")).unwrap_or_default();
    let named: BTreeSet<String> = named.split(';').filter(|topic| !topic.is_empty()).map(str::to_owned).collect();
    for topic in &named {
        access::require_topic(server, request, AclOperation::Describe, topic)?;
    }
    let broker_group = data_group(server, request)?;
    at_leader(server, request, broker_group, || group_table(server, request, &group, named.clone(), broker_group)).await
}

async fn group_table(
    server: &Server,
    request: &Request,
    group: &GroupId,
    mut topics: BTreeSet<String>,
    broker_group: BrokerGroupId,
) -> Result<Command> {
    let stored = stored_progress(server, group).await?;
    let backlogs = backlogs(server, &[(group, &stored)], broker_group).await?.swap_remove(0);
    if topics.is_empty() {
        topics = visible_topics(server, request, &stored);
    }
    let mut entries = Vec::new();
    let mut subjects = Vec::new();
    for topic in topics {
        if let Some(light) = Light::named(server, &topic, broker_group)? {
            let offsets = light.offsets(server).await?;
            let consumed = light.committed(server, group).await?.unwrap_or(offsets.start);
            let time_ms = light.time_before(server, consumed).await?;
            entries.push((only_queue(&topic, broker_group), offset_wrapper(consumed, offsets.end, time_ms)));
            continue;
        }
        let queues = match queues_in(server, &topic, broker_group) {
            // A retry topic has a route before it exists.
            Err(error) if error.code == codes::TOPIC_NOT_EXIST => continue,
            queues => queues?,
        };
        subjects.extend(queues.first().map(|queue| Subject::ConsumedBy(queue.partition.topic, group.clone())));
        for queue in queues {
            let progress = progress(server, &queue, &backlogs).await?;
            entries.push((MessageQueue::from(&queue), progress));
        }
    }
    Ok(table_with_rate(entries, "consumeTps", statistics::message_rate(server, broker_group, subjects).await))
}

async fn stored_progress(server: &Server, group: &GroupId) -> Result<StoredProgress> {
    Ok(server.broker.operations().group_overview(group).await?.map(|found| found.progress).unwrap_or_default())
}

type Backlogs = BTreeMap<TopicPartition, Backlog>;

/// What each group has left to read in the queues of a broker, in order.
async fn backlogs(
    server: &Server,
    groups: &[(&GroupId, &StoredProgress)],
    broker_group: BrokerGroupId,
) -> Result<Vec<Backlogs>> {
    let known: Vec<_> = groups.iter().map(|(id, stored)| KnownGroup { id, stored, clients: &[] }).collect();
    let is_on_broker = |at| server.broker.metadata().queue_of(at).is_some_and(|queue| queue.broker == broker_group);
    let (found, _) = server.broker.operations().progress(&known, &is_on_broker, Detail::None).await;
    if found.iter().flat_map(BTreeMap::values).any(Option::is_none) {
        let remark = format!("a queue of {} has no reachable leader", broker_name(broker_group));
        return Err(RemotingError::new(codes::SERVICE_NOT_AVAILABLE, remark));
    }
    Ok(found.into_iter().map(|of| of.into_iter().filter_map(|(at, of)| Some((at, of?.backlog?))).collect()).collect())
}

/// The topics with a committed offset that the client may describe.
fn visible_topics(server: &Server, request: &Request, stored: &StoredProgress) -> BTreeSet<String> {
    let ids: BTreeSet<TopicId> = stored.commits.keys().map(|partition| partition.topic).collect();
    let names = ids.into_iter().filter_map(|id| server.broker.metadata().topic_name(id).ok());
    names
        .filter(|topic| access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic))
        .collect()
}

/// The topics in which a group has offsets. Every broker lists them all.
pub(in crate::remoting) async fn topics_of_group(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("group")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let stored = stored_progress(server, &group).await?;
    Ok(Command::success().with_json(&json!({ "topicList": visible_topics(server, request, &stored) })))
}

/// The store times of the first, the last and the last consumed message of each of a broker's queues.
pub(in crate::remoting) async fn time_spans(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    let group = request.group("group")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let broker_group = data_group(server, request)?;
    let serve_locally = || async {
        let stored = stored_progress(server, &group).await?;
        let backlogs = backlogs(server, &[(&group, &stored)], broker_group).await?.swap_remove(0);
        let mut spans = Vec::new();
        for queue in queues_in(server, topic, broker_group)? {
            spans.push(time_span(server, &queue, backlogs.get(&queue.partition).map(|of| of.first_offset)).await?);
        }
        Ok(Command::success().with_json(&json!({ "consumeTimeSpanSet": spans })))
    };
    at_leader(server, request, broker_group, serve_locally).await
}

/// A queue's `QueueTimeSpan`. A missing time is −1. The delay is the age of the first message that is not consumed.
async fn time_span(server: &Server, queue: &Queue, committed: Option<Offset>) -> Result<Value> {
    let first = server.broker.partitions().boundary(queue, Boundary::First).await?;
    let end = server.broker.partitions().boundary(queue, Boundary::End).await?;
    let time_before = async |next: Offset| -> Result<Option<i64>> {
        let time_ms = ReadStoreTime { partition: queue.partition, next, is_end: next == end }.call(server).await?;
        Ok(Some(time_ms).filter(|time_ms| *time_ms > 0))
    };
    let consumed = committed.unwrap_or(first).max(first);
    let oldest_waiting_ms = if consumed < end { time_before(consumed.plus(1)).await? } else { None };
    Ok(json!({
        "messageQueue": MessageQueue::from(queue),
        "minTimeStamp": time_before(first.plus(1)).await?.unwrap_or(-1),
        "maxTimeStamp": time_before(end).await?.unwrap_or(-1),
        "consumeTimeStamp": time_before(consumed.max(first.plus(1))).await?.unwrap_or(-1),
        "delayTime": oldest_waiting_ms.map_or(0, |time_ms| (server.broker.clock().now().0 - time_ms).max(0)),
    }))
}

/// The progress of all groups in a broker's queues, as far as the client may describe them.
pub(in crate::remoting) async fn broker_consume_stats(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let broker_group = data_group(server, request)?;
    at_leader(server, request, broker_group, || broker_table(server, request, broker_group)).await
}

async fn broker_table(server: &Server, request: &Request, broker_group: BrokerGroupId) -> Result<Command> {
    let (mut groups, warnings) = server.broker.operations().group_overviews().await;
    if !warnings.is_empty() {
        return Err(RemotingError::new(codes::SERVICE_NOT_AVAILABLE, warnings.join("; ")));
    }
    let session = &request.origin.session;
    let only_ordered = request.command.flag("isOrder");
    groups.retain(|group| access::is_group_allowed(server, session, AclOperation::Describe, &group.id));
    let groups: BTreeMap<_, _> = groups.iter().map(|group| (&group.id, &group.progress)).collect();
    let groups = Vec::from_iter(groups);
    let mut tables = Vec::new();
    let mut lag = 0_i64;
    for ((group, stored), backlogs) in groups.iter().zip(backlogs(server, &groups, broker_group).await?) {
        let mut entries = Vec::new();
        for topic in visible_topics(server, request, stored) {
            // The topic may have just been deleted.
            let mut queues = queues_in(server, &topic, broker_group).unwrap_or_default();
            queues.retain(|queue| !only_ordered || queue.head.message_type == MessageType::Fifo);
            for queue in queues {
                let progress = progress(server, &queue, &backlogs).await?;
                let [end, consumed] = ["brokerOffset", "consumerOffset"].map(|key| progress[key].as_i64().unwrap_or(0));
                lag += (end - consumed.max(0)).max(0);
                entries.push((MessageQueue::from(&queue), progress));
            }
        }
        tables.push(format!("{{{}:[{{\"offsetTable\":{}}}]}}", Value::from(group.0.as_str()), queue_map(entries)));
    }
    Ok(Command::success().with_body(format!("{{\"consumeStatsList\":[{}],\"totalDiff\":{lag}}}", tables.join(","))))
}

/// A queue's `OffsetWrapper`. Without a committed offset, all retained messages count as lag.
///
/// Tools derive both the lag and a message's track from one offset. As in RocketMQ, it passes the messages that wait for a retry.
async fn progress(server: &Server, queue: &Queue, backlogs: &Backlogs) -> Result<Value> {
    let consumed = match backlogs.get(&queue.partition) {
        Some(backlog) => backlog.settled_end,
        None => server.broker.partitions().boundary(queue, Boundary::First).await?,
    };
    let end = server.broker.partitions().boundary(queue, Boundary::End).await?;
    let time_ms = ReadStoreTime { partition: queue.partition, next: consumed, is_end: false }.call(server).await?;
    Ok(offset_wrapper(consumed, end, time_ms))
}

pub(super) fn offset_wrapper(consumed: Offset, end: Offset, time_ms: i64) -> Value {
    // Pulls are not tracked. `mqadmin` shows the distance between the two consumer offsets as messages in flight.
    json!({ "brokerOffset": end.0, "consumerOffset": consumed.0, "pullOffset": consumed.0, "lastTimestamp": time_ms })
}

/// Returns the store time of the message just before an offset, in milliseconds; 0 if it cannot be read.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct ReadStoreTime {
    partition: TopicPartition,
    next: Offset,
    /// Whether `next` is the end of the queue.
    is_end: bool,
}

impl ReadStoreTime {
    async fn call(self, server: &Server) -> Result<i64> {
        call_host(server, server.broker.metadata().host_of(self.partition)?, self).await
    }
}

impl Call for ReadStoreTime {
    const NAME: &'static str = "remoting.read_store_time";
    type Service = Server;
    type Response = i64;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self { partition, next, is_end } = self;
        let partitions = server.broker.partitions();
        if let Ok(Some(arrival)) = partitions.arrival_at(partition, Offset(next.0.saturating_sub(1))).await {
            return Ok(arrival.0.max(0));
        }
        if !is_end {
            return Ok(0);
        }
        // The queue may end with the marker of a Kafka transaction, whose timestamp is the broker's.
        let id = TopicRef::Id(partition.topic);
        let number = partition.partition.cast_signed();
        let latest = partitions.list_offset(id, number, OffsetQuery::MaxTimestamp, EpochCheck::default());
        Ok(latest.await?.timestamp.0.max(0))
    }
}
