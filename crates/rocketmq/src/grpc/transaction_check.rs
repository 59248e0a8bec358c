//! Transaction checks for gRPC producers.
//!
//! A check goes to a local producer if there is one. Otherwise another node relays it to one of its producers. A check
//! contains the message, so only producers that currently may publish to the topic receive it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{DeferredHandle, TransactionCheck};
use duolog_broker::api::properties::CHECK_TIMES;
use duolog_broker::{Call, CallResult};
use duolog_types::{MessageType, NodeId};
use futures_util::future::BoxFuture;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::common::receipt_handle;
use crate::common::transaction_checks::Producers;
use crate::grpc::auth::access::{authorize, verify_signature};
use crate::grpc::auth::permissions;
use crate::grpc::protocol::convert::{RecordLocation, to_message};
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::telemetry_command::Command;
use crate::proto::{RecoverOrphanedTransactionCommand, Resource, TelemetryCommand};

/// Sends a check to one of a node's producers of a topic. The response says whether the node has one.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RelayCheck {
    topic: String,
    /// An encoded `TelemetryCommand`. `None` only queries whether such a producer is connected.
    command: Option<Bytes>,
}

impl Call for RelayCheck {
    const NAME: &'static str = "grpc.relay_check";
    type Service = ServerState;
    type Response = bool;

    async fn serve(self, server: &ServerState) -> CallResult<Self> {
        let Self { topic, command } = self;
        Ok(match command.map(TelemetryCommand::decode) {
            None => server.clients.has_producer(&topic, |context| is_authorized(server, context, &topic)),
            Some(command) => {
                command.is_ok_and(|command| check_locally(server, &topic, server.next_turn().into(), &command))
            }
        })
    }
}

impl Producers for ServerState {
    fn send_checks(&self, checks: Vec<TransactionCheck>) -> BoxFuture<'_, Vec<(DeferredHandle, u32)>> {
        Box::pin(send_all(self, checks))
    }
}

async fn send_all(server: &ServerState, checks: Vec<TransactionCheck>) -> Vec<(DeferredHandle, u32)> {
    let mut elsewhere: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    let mut sent = Vec::new();
    for orphan in checks {
        let command = check_command(server, &orphan);
        // Rotate per message. With a shared counter, a message could reach the same producer every time.
        let turn = orphan.handle.index.0 + u64::from(orphan.checks);
        if check_locally(server, &orphan.topic, turn, &command) {
            sent.push((orphan.handle, orphan.checks));
            continue;
        }
        let nodes = match elsewhere.entry(orphan.topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(nodes_with_producers(server, &orphan.topic).await),
        };
        let relay = RelayCheck { topic: orphan.topic.clone(), command: Some(command.encode_to_vec().into()) };
        if check_remotely(server, nodes, turn, relay).await {
            sent.push((orphan.handle, orphan.checks));
        } else {
            tracing::debug!(topic = orphan.topic, checks = orphan.checks, "no producer for transaction check");
        }
    }
    server.metrics.checks.inc_by(sent.len() as u64);
    sent
}

/// Whether a producer may see the topic's half messages. Its permissions may have been revoked since it registered.
fn is_authorized(server: &ServerState, context: &RequestContext, topic: &str) -> bool {
    let verified = verify_signature(server, context);
    verified.and_then(|()| authorize(server, context, || Ok(vec![permissions::publishing(topic)]))).is_ok()
}

/// Sends a check to a local producer, rotating with `turn`.
fn check_locally(server: &ServerState, topic: &str, turn: u64, command: &TelemetryCommand) -> bool {
    let may = |context: &RequestContext| is_authorized(server, context, topic);
    server.clients.send_to_producer(topic, turn, command, may)
}

/// Returns the other reachable nodes to which a producer of the topic is connected.
async fn nodes_with_producers(server: &ServerState, topic: &str) -> Vec<NodeId> {
    let mut others = server.broker.calls().members();
    others.retain(|node| *node != server.broker.node_id() && server.broker.metadata().is_reachable(*node));
    let gathered = server.broker.calls().call_each(others, RelayCheck { topic: topic.to_owned(), command: None }).await;
    gathered.responses.into_iter().filter_map(|(node, has_producer)| has_producer.then_some(node)).collect()
}

/// Sends a check through another node, rotating with `turn`.
async fn check_remotely(server: &ServerState, nodes: &[NodeId], turn: u64, relay: RelayCheck) -> bool {
    let first = (turn as usize).checked_rem(nodes.len()).unwrap_or(0);
    for node in nodes[first..].iter().chain(&nodes[..first]) {
        if server.broker.calls().call(*node, relay.clone()).await == Ok(true) {
            return true;
        }
    }
    false
}

fn check_command(server: &ServerState, orphan: &TransactionCheck) -> TelemetryCommand {
    let topic = Resource { resource_namespace: String::new(), name: orphan.topic.clone() };
    let head = server.broker.metadata().topic_head(&TopicRef::Name(orphan.topic.clone()));
    let is_fifo = head.is_ok_and(|head| head.message_type == MessageType::Fifo);
    let host = server.config.own_address.as_str();
    let mut message =
        to_message(&orphan.record, RecordLocation { topic: &topic, partition: orphan.handle.partition, is_fifo, host });
    message.user_properties.insert(CHECK_TIMES.to_owned(), (orphan.checks + 1).to_string());
    message.system_properties.get_or_insert_default().delivery_attempt = Some(1);
    let message_id = message.system_properties.as_ref().map(|system| system.message_id.clone()).unwrap_or_default();
    let transaction_id = receipt_handle::write_deferred(&orphan.handle, &message_id);
    let check = RecoverOrphanedTransactionCommand { message: Some(message), transaction_id };
    TelemetryCommand { status: None, command: Some(Command::RecoverOrphanedTransactionCommand(check)) }
}
