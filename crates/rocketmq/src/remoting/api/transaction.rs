//! The end of a transaction, and the checks that query a producer for it.
//!
//! All clients name a half message by two numbers: its commit-log offset and its queue offset. They take them from the
//! response to the send, or from the check. Only Java 5 also names the topic.

use std::net::{Ipv4Addr, SocketAddr};

use bytes::BytesMut;
use duolog_broker::api::messages::{DeferredHandle, Resolution, TransactionCheck};
use duolog_broker::api::properties::CHECK_TIMES;
use duolog_broker::api::queues::Queue;
use duolog_broker::{Call, CallResult};
use duolog_record::Record;
use duolog_types::AclOperation;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::common::transaction_checks::Producers;
use crate::remoting::convert::Store;
use crate::remoting::protocol::codes::to_client;
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::broker_name;
use crate::remoting::protocol::message::{Message, property};
use crate::remoting::protocol::offset_id::{Position, deferred_handle, deferred_queue_offset};
use crate::remoting::request::Request;
use crate::remoting::routing::{at_leader, call_until_accepted};
use crate::remoting::server_state::Server;
use crate::remoting::{access, convert};

/// The values of the field `commitOrRollback`.
const UNKNOWN: i32 = 0;
const COMMIT: i32 = 8;
const ROLLBACK: i32 = 12;

/// Producer groups are not authenticated, so the permission is that of the message's topic. The broker rejects the handle
/// of a delayed message. No client waits for the response: after an error, a check repairs the transaction.
pub(super) async fn end_transaction(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let resolution = match command.field::<i32>("commitOrRollback")? {
        COMMIT => Resolution::Commit,
        ROLLBACK => Resolution::Rollback,
        UNKNOWN => return Ok(Command::success()),
        other => return Err(RemotingError::invalid(format!("field commitOrRollback is {other}: expected 0, 8 or 12"))),
    };
    let number: i64 = command.field("commitLogOffset")?;
    let unknown = || RemotingError::invalid(format!("no half message has the commit-log offset {number}"));
    let Some(Position::Deferred { partition_number, index }) = Position::decode(number) else { return Err(unknown()) };
    let queue = server.broker.metadata().queue_by_number(partition_number).ok_or_else(unknown)?;
    access::require_topic(server, request, AclOperation::Write, &queue.topic)?;
    let handle = deferred_handle(queue.partition, index, command.field("tranStateTableOffset")?);
    let serve_locally = || async {
        server.broker.deferred().end_transaction(handle, resolution).await?;
        Ok(Command::success())
    };
    at_leader(server, request, queue.partition, serve_locally).await
}

/// A half message, with the two numbers that name it.
pub(super) fn half_message<'a>(
    record: &'a Record,
    handle: DeferredHandle,
    queue: &Queue,
    store: Store<'a>,
) -> Message<'a> {
    let mut message = convert::to_message(record, queue, store);
    // RocketMQ keeps it in a system topic until its commit.
    message.properties.insert(property::REAL_TOPIC.into(), queue.topic.to_string().into());
    message.properties.insert(property::REAL_QUEUE_ID.into(), queue.id.to_string().into());
    Message {
        commit_log_offset: Position::Deferred { partition_number: queue.number, index: handle.index }.encode(),
        queue_offset: deferred_queue_offset(&handle),
        ..message
    }
}

/// The classic producers of all nodes.
pub(in crate::remoting) struct RemotingProducers(pub(in crate::remoting) Server);

impl Producers for RemotingProducers {
    fn send_checks(&self, checks: Vec<TransactionCheck>) -> BoxFuture<'_, Vec<(DeferredHandle, u32)>> {
        let sends: Vec<_> = checks.into_iter().map(|check| send_check(&self.0, check)).collect();
        join_all(sends).map(|results| results.into_iter().flatten().collect::<Vec<_>>()).boxed()
    }
}

/// Returns the handle and the number of earlier checks, if the check reached a producer.
async fn send_check(server: &Server, check: TransactionCheck) -> Option<(DeferredHandle, u32)> {
    let call = SendCheck::new(
        &check,
        &server.broker.metadata().queue_of(check.handle.partition)?,
        &server.config.cluster_name,
    )?;
    if !call_until_accepted(server, call).await {
        tracing::debug!(topic = check.topic, checks = check.checks, "no producer for transaction check");
        return None;
    }
    server.metrics.checks.inc();
    Some((check.handle, check.checks))
}

/// Sends a check to one of a node's producers. The reply tells whether it has one.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SendCheck {
    producer_group: String,
    topic: String,
    /// Selects the producer. It rises with each check of a message, so that all producers are queried.
    turn: u64,
    command: Command,
}

impl SendCheck {
    /// `None` if the message names no producer group.
    fn new(check: &TransactionCheck, queue: &Queue, cluster: &str) -> Option<Self> {
        let store = Store { cluster, host: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)) };
        let mut message = half_message(&check.record, check.handle, queue, store);
        message.properties.insert(CHECK_TIMES.into(), (check.checks + 1).to_string().into());
        let id = message.properties.get(property::UNIQ_KEY)?;
        let mut body = BytesMut::new();
        message.encode(&mut body);
        let command = Command::new(Kind::OneWay, to_client::CHECK_TRANSACTION_STATE)
            .with("topic", &check.topic)
            .with("bname", broker_name(queue.broker))
            .with("commitLogOffset", message.commit_log_offset)
            .with("tranStateTableOffset", message.queue_offset)
            .with("msgId", id)
            .with("transactionId", id)
            .with_body(body);
        Some(Self {
            producer_group: message.properties.get(property::PRODUCER_GROUP)?.to_string(),
            topic: check.topic.clone(),
            turn: check.handle.index.0 + u64::from(check.checks),
            command,
        })
    }
}

impl Call for SendCheck {
    const NAME: &'static str = "remoting.send_check";
    type Service = Server;
    type Response = bool;

    /// A check contains the message, so only a producer that may write to the topic gets one.
    async fn serve(self, server: &Server) -> CallResult<Self> {
        let mut producers = server.clients.matching(|client| client.producer_groups.contains(&self.producer_group));
        producers.retain(|client| {
            access::is_topic_allowed(server, &client.identity.session, AclOperation::Write, &self.topic)
        });
        // A producer has a connection for each broker that this node leads. Its newest one is the least likely to be dead.
        producers.reverse();
        producers.dedup_by(|a, b| a.identity.client_id == b.identity.client_id);
        let first = (self.turn as usize).checked_rem(producers.len()).unwrap_or(0);
        producers.rotate_left(first);
        Ok(producers.iter().any(|producer| producer.connection.notify(self.command.clone())))
    }
}

#[cfg(test)]
mod tests {
    use duolog_broker::api::messages::MESSAGE_ID_HEADER;
    use duolog_broker::api::properties::PRODUCER_GROUP_HEADER;
    use duolog_record::RecordHeader;
    use duolog_types::{BrokerGroupId, LogIndex, Offset, Term, TimestampMs};

    use super::*;
    use crate::remoting::api::fixtures::queue_at;

    #[test]
    fn check_has_what_the_producer_needs_to_end_the_transaction() {
        let queue = queue_at(BrokerGroupId(2), 0);
        let handle = DeferredHandle { partition: queue.partition, index: LogIndex(77), term: Term(3), slot: 4 };
        let headers = vec![RecordHeader::text(MESSAGE_ID_HEADER, "ID"), RecordHeader::text(PRODUCER_GROUP_HEADER, "g")];
        let record = Record {
            offset: Offset(0),
            timestamp: TimestampMs(1),
            arrival: Record::NO_ARRIVAL,
            key: None,
            value: None,
            headers,
        };
        let mut check = TransactionCheck { handle, topic: "t".to_owned(), record, checks: 1 };

        let SendCheck { producer_group, turn, command, .. } = SendCheck::new(&check, &queue, "c").unwrap();
        assert_eq!((producer_group.as_str(), command.text("transactionId").unwrap()), ("g", "ID"));
        let position = Position::decode(command.field("commitLogOffset").unwrap());
        assert_eq!(position, Some(Position::Deferred { partition_number: queue.number, index: handle.index }));
        let queue_offset = command.field("tranStateTableOffset").unwrap();
        assert_eq!(deferred_handle(queue.partition, handle.index, queue_offset), handle);
        let body = String::from_utf8_lossy(&command.body);
        assert!(body.contains("PGROUP\u{1}g\u{2}") && body.contains("TRANSACTION_CHECK_TIMES\u{1}2\u{2}"), "{body:?}");

        check.checks += 1;
        assert_eq!(SendCheck::new(&check, &queue, "c").unwrap().turn, turn + 1);
        check.record.headers.pop();
        assert!(SendCheck::new(&check, &queue, "c").is_none());
    }
}
