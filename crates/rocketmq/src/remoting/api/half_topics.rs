//! RocketMQ's two system topics of half messages, and the request that resumes the checks of one.
//!
//! The topics store nothing. A query searches the half messages of a broker's queues, in the topics that the client may read.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use duolog_broker::admin::deferred::describe_half;
use duolog_broker::api::properties::{CHECK_TIMES, store_time};
use duolog_broker::api::queues::Queue;
use duolog_broker::api::search::{HalfSearch, Search};
use duolog_broker::{BrokerError, Transaction, TransactionState};
use duolog_types::{AclOperation, BrokerGroupId, LogIndex, Session, TimestampMs};
use futures_util::future::join_all;

use super::transaction::half_message;
use crate::remoting::access;
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::offset_id::{Position, commit_log_offset};
use crate::remoting::request::Request;
use crate::remoting::routing::at_leader;
use crate::remoting::server_state::Server;

/// The topic of all half messages without an outcome.
pub(super) const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic of the parked ones.
pub(super) const PARKED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

pub(super) fn is_half_topic(topic: &str) -> bool {
    [HALF_TOPIC, PARKED_TOPIC].contains(&topic)
}

/// A query of one of the two topics, in one broker group.
pub(super) struct HalfQuery<'a> {
    pub(super) topic: &'a str,
    pub(super) host: BrokerGroupId,
    pub(super) session: &'a Session,
    pub(super) store_host: SocketAddr,
}

impl HalfQuery<'_> {
    /// Returns the encoded matches with their store times, and whether the time ran out.
    pub(super) async fn run(&self, server: &Server, search: Search) -> Result<(Vec<(TimestampMs, Bytes)>, bool)> {
        let Search { criterion, times, count_max, bytes_max, time_max, .. } = search;
        let search = HalfSearch { host: self.host, criterion, only_parked: self.topic == PARKED_TOPIC, time_max };
        let mut messages = Vec::new();
        let mut bytes = 0;
        let mut accept = |half: Transaction| {
            let store_time = store_time(&half.record);
            if times.as_ref().is_none_or(|times| times.contains(&store_time))
                && access::is_topic_allowed(server, self.session, AclOperation::Read, &half.topic)
                && let Some(queue) = server.broker.metadata().queue_of(half.handle.partition)
            {
                let message = encode(server, &half, &queue, self.topic, self.store_host);
                bytes += message.len();
                messages.push((store_time, message));
            }
            messages.len() < count_max && bytes < bytes_max
        };
        let is_late = server.broker.deferred().search_half_messages(&search, &mut accept).await?;
        Ok((messages, is_late))
    }
}

/// Shows the half message of a log entry by its offset id. The caller has checked the permission.
pub(super) async fn view(server: &Server, queue: &Queue, index: LogIndex, store_host: SocketAddr) -> Result<Command> {
    let deferred = server.broker.deferred();
    let half = match deferred.half_messages_in(queue.partition, index)?[..] {
        [handle] => describe_half(server.broker.operations(), handle).await?,
        _ => None,
    };
    let remark = "the offset id names no single half message without an outcome: query by the message's unique key";
    let half = half.ok_or_else(|| RemotingError::new(codes::QUERY_NOT_FOUND, remark))?;
    Ok(Command::success().with_body(encode(server, &half, queue, HALF_TOPIC, store_host)))
}

fn encode(server: &Server, half: &Transaction, queue: &Queue, topic: &str, store_host: SocketAddr) -> Bytes {
    let mut message = half_message(&half.record, half.handle, queue, server.store(store_host));
    (message.topic, message.queue_id) = (topic.to_owned(), 0);
    if let TransactionState::Open { checks, .. } | TransactionState::Parked { checks, .. } = half.state {
        message.properties.insert(CHECK_TIMES.into(), checks.to_string().into());
    }
    let mut body = BytesMut::new();
    message.encode(&mut body);
    body.freeze()
}

/// An offset id names a log entry, so the request resumes all parked messages that the entry holds for the queue.
pub(super) async fn resume(server: &Server, request: &Request) -> Result<Command> {
    let id = request.command.text("msgId")?;
    let unknown = || RemotingError::invalid(format!("msgId \"{id:.80}\" names no half message without an outcome"));
    let Some(Position::Deferred { partition_number, index }) = commit_log_offset(id).and_then(Position::decode) else {
        return Err(unknown());
    };
    let queue = server.broker.metadata().queue_by_number(partition_number).ok_or_else(unknown)?;
    access::require_topic(server, request, AclOperation::Write, &queue.topic)?;
    let serve_locally = || async {
        let handles = server.broker.deferred().half_messages_in(queue.partition, index)?;
        let results = join_all(handles.into_iter().map(|handle| server.broker.deferred().resume_checks(handle))).await;
        // A neighbour in the entry may have just ended.
        let mut results = results.into_iter().filter(|result| !matches!(result, Err(BrokerError::InvalidReceipt(_))));
        results.next().ok_or_else(unknown)??;
        results.collect::<std::result::Result<(), _>>()?;
        Ok(Command::success())
    };
    at_leader(server, request, queue.partition, serve_locally).await
}
