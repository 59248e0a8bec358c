//! Queries for messages: by key, by unique key, and by commit-log offset.

use std::cmp::Reverse;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use duolog_broker::api::properties::derived_id;
use duolog_broker::api::queues::Queue;
use duolog_broker::api::search::{Criterion, Search};
use duolog_broker::{Boundary, Call, CallOptions, CallResult, Traffic};
use duolog_record::Record;
use duolog_types::{AclOperation, BrokerGroupId, Offset, TimestampMs, TopicPartition};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Semaphore;

use super::half_topics::{self, HalfQuery, is_half_topic};
use super::name_server;
use crate::remoting::convert::Store;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::message::property;
use crate::remoting::protocol::offset_id::Position;
use crate::remoting::request::{Origin, Request};
use crate::remoting::routing::{at_leader, by_host, call_host, poll_at_leader};
use crate::remoting::server_state::Server;
use crate::remoting::{access, convert, quotas};

/// RocketMQ's `maxMsgsNumBatch`.
const MESSAGES_MAX: usize = 64;
/// Only a single message may exceed it.
const BYTES_MAX: usize = 4 << 20;
/// How long a leader searches. Clients wait 18 s.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The offsets whose derived ids one query computes. The queues share them evenly.
const DERIVED_IDS_MAX: i64 = 1_000_000;

/// Bounds the concurrent searches of the process.
static SEARCHES: Semaphore = Semaphore::const_new(4);

/// A client queries each broker of the topic and joins the results, so a broker searches only its own queues.
pub(super) async fn query(server: &Server, request: &Request) -> Result<Command> {
    let topic = request.command.text("topic")?;
    let broker_group = request.broker_group();
    let mut queues = Vec::new();
    if !is_half_topic(topic) {
        access::require_topic(server, request, AclOperation::Read, topic)?;
        queues = server.broker.metadata().queues(topic)?;
    }
    queues.retain(|queue| queue.broker == broker_group);
    let search = search_of(&request.command, queues.iter().map(|queue| queue.partition).collect())?;
    admit(server, request).await?;
    let serve_locally = || find(server, request, &search);
    let response = poll_at_leader(server, request, broker_group, TIME_MAX, serve_locally).await?;
    quotas::charge_poll(server, request, response.body.len());
    Ok(response)
}

fn search_of(command: &Command, partitions: Vec<TopicPartition>) -> Result<Search> {
    let index_type = command.optional_text("indexType");
    if !matches!(index_type, None | Some("K" | "U")) || command.optional_text("lastKey").is_some() {
        return Err(RemotingError::invalid("queries by tag and paging are not supported: query by key or unique key"));
    }
    let key = command.text("key")?.to_owned();
    let is_unique = index_type == Some("U") || command.flag("_UNIQUE_KEY_QUERY");
    // Clients invent the time range for a unique key. Java 4 reads it from the id, also if the id has no time.
    let (criterion, times) =
        if is_unique { (Criterion::Id(key), None) } else { (Criterion::Key(key), times_of(command)?) };
    let count_max = usize::try_from(command.field::<i32>("maxNum")?).unwrap_or(0).clamp(1, MESSAGES_MAX);
    Ok(Search { partitions, criterion, times, count_max, bytes_max: BYTES_MAX, time_max: TIME_MAX })
}

/// `None` for the range that clients send to mean all messages.
fn times_of(command: &Command) -> Result<Option<RangeInclusive<TimestampMs>>> {
    let begin: i64 = command.field("beginTimestamp")?;
    let end: i64 = command.field("endTimestamp")?;
    Ok((begin > 0 || end < i64::MAX).then_some(TimestampMs(begin.max(0))..=TimestampMs(end)))
}

/// Joins the newest matches of all hosts.
async fn find(server: &Server, request: &Request, search: &Search) -> Result<Command> {
    let mut calls = Vec::new();
    let mut messages = Vec::new();
    let mut is_late = false;
    let mut hosts = by_host(server, &search.partitions)?;
    if is_half_topic(request.command.text("topic")?) {
        hosts.extend(
            server.broker.metadata().hosts_of(request.broker_group()).into_iter().map(|host| (host, Vec::new())),
        );
    }
    for (host, partitions) in hosts {
        let call = FindMessages { query: request.command.clone(), origin: request.origin.clone(), host, partitions };
        calls.push(call_host(server, host, call));
    }
    for matches in try_join_all(calls).await? {
        is_late |= matches.is_late;
        messages.extend(matches.messages);
    }
    if messages.is_empty() {
        let remark = match is_late {
            true => "no recent message matches, and the time ran out: query by key with a narrower time range",
            false => "no message matches",
        };
        return Err(RemotingError::new(codes::QUERY_NOT_FOUND, remark));
    }
    messages.sort_by_key(|(arrival, _)| Reverse(*arrival));
    let mut body = BytesMut::new();
    for (_, message) in messages.iter().take(search.count_max) {
        if !body.is_empty() && body.len() + message.len() > BYTES_MAX {
            break;
        }
        body.extend_from_slice(message);
    }
    // There is no separate index that could lag.
    let response = Command::success()
        .with("indexLastUpdateTimestamp", server.broker.clock().now().0)
        .with("indexLastUpdatePhyoffset", 0);
    Ok(response.with_body(body))
}

/// Serves a query in the partitions of one broker group.
#[derive(Serialize, Deserialize)]
pub(super) struct FindMessages {
    query: Command,
    origin: Origin,
    host: BrokerGroupId,
    partitions: Vec<TopicPartition>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Matches {
    /// The encoded messages with their arrival times, newest first.
    messages: Vec<(TimestampMs, Bytes)>,
    /// Whether the time ran out.
    is_late: bool,
}

impl Call for FindMessages {
    const NAME: &'static str = "remoting.find_messages";
    type Service = Server;
    type Response = Matches;

    fn options(&self) -> CallOptions {
        CallOptions::idempotent(2 * TIME_MAX).with_traffic(Traffic::LongPolls)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Ok(_permit) = tokio::time::timeout(TIME_MAX, SEARCHES.acquire()).await else {
            return Err(RemotingError::new(codes::SYSTEM_BUSY, "too many queries are running: try again later"));
        };
        let queues: Vec<Queue> =
            self.partitions.iter().filter_map(|at| server.broker.metadata().queue_of(*at)).collect();
        let search = search_of(&self.query, self.partitions)?;
        let topic = self.query.text("topic")?;
        let store_host = self.origin.store_host;
        if is_half_topic(topic) {
            let query = HalfQuery { topic, host: self.host, session: &self.origin.session, store_host };
            let (messages, is_late) = query.run(server, search).await?;
            return Ok(Matches { messages, is_late });
        }
        let mut found = server.broker.partitions().search(&search).await?;
        if let (Criterion::Id(id), true) = (&search.criterion, found.records.is_empty()) {
            found.records.extend(find_derived(server, &queues, id).await?);
        }
        let messages = found.records.iter().filter_map(|(partition, record)| {
            let queue = queues.iter().find(|queue| queue.partition == *partition)?;
            Some((record.arrival, encode(record, queue, server.store(store_host))))
        });
        Ok(Matches { messages: messages.collect(), is_late: found.is_late })
    }
}

/// Finds a Kafka record by the id that consumers see. That id is a hash of its position and is not stored.
async fn find_derived(server: &Server, queues: &[Queue], id: &str) -> Result<Option<(TopicPartition, Record)>> {
    if id.len() != 34 || !id.starts_with("01") {
        return Ok(None);
    }
    let share = DERIVED_IDS_MAX / i64::try_from(queues.len().max(1)).unwrap_or(i64::MAX);
    for queue in queues {
        let first = server.broker.partitions().boundary(queue, Boundary::First).await?;
        let end = server.broker.partitions().boundary(queue, Boundary::End).await?;
        if let Some(offset) = offset_of_derived(queue.partition, first.0.max(end.0 - share)..end.0, id).await {
            let record = server.broker.partitions().message_at(queue.partition, offset).await?;
            return Ok(record.map(|record| (queue.partition, record)));
        }
    }
    Ok(None)
}

async fn offset_of_derived(partition: TopicPartition, offsets: Range<i64>, id: &str) -> Option<Offset> {
    for offset in offsets.rev().map(Offset) {
        if derived_id(partition, offset) == id {
            return Some(offset);
        }
        if offset.0 % 256 == 0 {
            tokio::task::yield_now().await;
        }
    }
    None
}

/// The queue and the offset of a commit-log offset, if the client may read them.
pub(super) fn locate(server: &Server, request: &Request, number: i64) -> Result<(Queue, Offset)> {
    let (queue, offset) = match Position::decode(number).ok_or_else(|| unknown_offset(number))? {
        Position::Visible { partition_number, offset } => {
            (server.broker.metadata().queue_by_number(partition_number).ok_or_else(|| unknown_offset(number))?, offset)
        }
        // It names a log entry, which may hold several such messages.
        Position::Deferred { .. } => {
            let remark = "the offset id is that of a delayed or transactional send: query by the message's unique key";
            return Err(RemotingError::new(codes::QUERY_NOT_FOUND, remark));
        }
    };
    access::require_topic(server, request, AclOperation::Read, &queue.topic)?;
    Ok((queue, offset))
}

fn unknown_offset(number: i64) -> RemotingError {
    RemotingError::new(codes::QUERY_NOT_FOUND, format!("no message has the commit-log offset {number}"))
}

/// Any broker serves any commit-log offset.
pub(super) async fn view(server: &Server, request: &Request) -> Result<Command> {
    let number: i64 = request.command.field("offset")?;
    let unknown = || unknown_offset(number);
    let position = Position::decode(number).ok_or_else(unknown)?;
    let (Position::Visible { partition_number, .. } | Position::Deferred { partition_number, .. }) = position;
    let queue = server.broker.metadata().queue_by_number(partition_number).ok_or_else(unknown)?;
    access::require_topic(server, request, AclOperation::Read, &queue.topic)?;
    admit(server, request).await?;
    let serve_locally = || async {
        // Tools find the message's broker by comparing this address with the routes.
        let store_host = name_server::store_host(server, request, queue.broker).await;
        let offset = match position {
            Position::Visible { offset, .. } => offset,
            Position::Deferred { index, .. } => return half_topics::view(server, &queue, index, store_host).await,
        };
        let record = server.broker.partitions().message_at(queue.partition, offset).await?.ok_or_else(unknown)?;
        Ok(Command::success().with_body(encode(&record, &queue, server.store(store_host))))
    };
    let response = at_leader(server, request, queue.partition, serve_locally).await?;
    quotas::charge_poll(server, request, response.body.len());
    Ok(response)
}

/// Describes the messages at some offsets of a queue, as RocketMQ's consume queue does.
pub(super) async fn consume_queue(server: &Server, request: &Request) -> Result<Command> {
    access::require_topic(server, request, AclOperation::Read, request.command.text("topic")?)?;
    let queue = request.queue(server)?;
    at_leader(server, request, queue.partition, || queue_entries(server, request, &queue)).await
}

async fn queue_entries(server: &Server, request: &Request, queue: &Queue) -> Result<Command> {
    let from: i64 = request.command.field("index")?;
    let count: usize = request.command.field("count")?;
    let first = server.broker.partitions().boundary(queue, Boundary::First).await?;
    let end = server.broker.partitions().boundary(queue, Boundary::End).await?;
    let mut entries = Vec::new();
    for offset in (from.max(0)..end.0).take(count.min(MESSAGES_MAX)) {
        let Some(record) = server.broker.partitions().message_at(queue.partition, Offset(offset)).await? else {
            // `mqadmin` numbers the entries by their position.
            entries.push(json!({ "physicOffset": -1, "msg": "no message is at this offset" }));
            continue;
        };
        let message = convert::to_message(&record, queue, server.store(request.origin.store_host));
        let mut encoded = BytesMut::new();
        let tag_hash = message.properties.get(property::TAGS).map_or(0, |tag| java_hash(tag));
        message.encode(&mut encoded);
        entries.push(
            json!({ "physicOffset": message.commit_log_offset, "physicSize": encoded.len(), "tagsCode": tag_hash }),
        );
    }
    Ok(Command::success().with_json(&json!({ "minQueueIndex": first.0, "maxQueueIndex": end.0, "queueData": entries })))
}

/// Java's `String.hashCode`.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

async fn admit(server: &Server, request: &Request) -> Result<()> {
    match quotas::admit_poll(server, request).await {
        true => Ok(()),
        false => Err(RemotingError::new(codes::SYSTEM_BUSY, "the client is being throttled: try again later")),
    }
}

fn encode(record: &Record, queue: &Queue, store: Store<'_>) -> Bytes {
    let mut body = BytesMut::new();
    convert::to_message(record, queue, store).encode(&mut body);
    body.freeze()
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::*;
    use crate::remoting::protocol::command::Kind;

    fn parse(fields: &[(&str, &str)]) -> Result<Search> {
        let usual = [("key", "k"), ("maxNum", "32"), ("beginTimestamp", "5"), ("endTimestamp", "9")];
        let command = Command::new(Kind::Request, 12);
        let command = usual.iter().chain(fields).fold(command, |command, (name, value)| command.with(name, value));
        search_of(&command, Vec::new())
    }

    #[test]
    fn time_range_applies_only_to_keys() {
        let key = Criterion::Key("k".to_owned());
        let id = Criterion::Id("k".to_owned());
        for (fields, criterion, times) in [
            (vec![("_UNIQUE_KEY_QUERY", "false")], &key, Some(TimestampMs(5)..=TimestampMs(9))),
            (vec![("indexType", "K"), ("beginTimestamp", "0"), ("endTimestamp", "9223372036854775807")], &key, None),
            (vec![("_UNIQUE_KEY_QUERY", "true")], &id, None),
            (vec![("indexType", "U")], &id, None),
        ] {
            let search = parse(&fields).unwrap();
            assert_eq!((&search.criterion, search.times), (criterion, times), "{fields:?}");
        }
    }

    #[test]
    fn query_is_limited() {
        assert_eq!(["-1", "7", "1000"].map(|count| parse(&[("maxNum", count)]).unwrap().count_max), [1, 7, 64]);
        for field in [("indexType", "T"), ("lastKey", "x"), ("key", "")] {
            assert_eq!(parse(&[field]).unwrap_err().code, codes::INVALID_PARAMETER, "{field:?}");
        }
    }

    #[tokio::test]
    async fn derived_id_is_found_only_in_its_partition_and_range() {
        let [own, other] = [0, 1].map(|partition| TopicPartition { topic: TopicId([1; 16]), partition });
        let id = derived_id(own, Offset(100));
        assert_eq!((id.len(), &id[..2]), (34, "01"));
        assert_eq!(offset_of_derived(own, 100..600, &id).await, Some(Offset(100)));
        assert_eq!(offset_of_derived(own, 0..100, &id).await, None);
        assert_eq!(offset_of_derived(other, 0..600, &id).await, None);
    }
}
