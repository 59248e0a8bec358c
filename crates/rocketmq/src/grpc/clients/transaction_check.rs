//! Background tasks for transaction checks and client expiry.
//!
//! A check goes to a local producer if there is one. Otherwise another node relays it to one of its producers. A check
//! contains the message, so only producers that currently may publish to the topic receive it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use bytes::Bytes;
use duolog_broker::api::TopicRef;
use duolog_broker::api::messages::{MessageApi, RelayRequest, TransactionCheck};
use duolog_broker::api::properties::CHECK_TIMES;
use duolog_types::{MessageType, NodeId};
use prost::Message as _;
use tokio::time::sleep;

use crate::common::convert::{RecordLocation, to_message};
use crate::common::receipt_handle;
use crate::grpc::auth::access::{authorize, verify_signature};
use crate::grpc::auth::permissions;
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::telemetry_command::Command;
use crate::proto::{RecoverOrphanedTransactionCommand, Resource, TelemetryCommand};

/// Pause between two scans for due checks, while there are half messages.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two scans for expired clients.
const EXPIRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until the front end stops.
pub(crate) async fn run<B: MessageApi>(server: ServerState<B>) {
    let check = async {
        loop {
            server.broker.wait_for_half_messages().await;
            send_due_checks(&server).await;
            sleep(CHECK_PAUSE).await;
        }
    };
    let expire = async {
        loop {
            server.clients.expire();
            server.metrics.clients.set(server.clients.count() as u64);
            sleep(EXPIRY_PAUSE).await;
        }
    };
    tokio::select! {
        () = check => {}
        () = expire => {}
        () = server.stop.cancelled() => {}
    }
}

/// Relays other nodes' transaction checks to local producers until the front end stops.
pub(crate) async fn relay<B: MessageApi>(server: ServerState<B>) {
    let mut relay_requests = server.broker.relay_requests();
    loop {
        let request = tokio::select! {
            request = relay_requests.recv() => request,
            () = server.stop.cancelled() => None,
        };
        let Some(RelayRequest { topic, payload, delivered }) = request else { return };
        let was_delivered = match TelemetryCommand::decode(payload.clone()) {
            Ok(_) if payload.is_empty() => {
                server.clients.has_producer(&topic, |context| is_authorized(&server, context, &topic))
            }
            Ok(command) => check_locally(&server, &topic, server.next_turn().into(), &command),
            // Sent by a node with another version.
            Err(_) => false,
        };
        // The other node may have timed out.
        let _ = delivered.send(was_delivered);
    }
}

async fn send_due_checks<B: MessageApi>(server: &ServerState<B>) {
    let mut elsewhere: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    let mut requested = Vec::new();
    for orphan in server.broker.due_checks().await {
        let command = check_command(server, &orphan);
        // Rotate per message. With a shared counter, a message could reach the same producer every time.
        let turn = orphan.handle.index.0 + u64::from(orphan.checks);
        if check_locally(server, &orphan.topic, turn, &command) {
            requested.push((orphan.handle, orphan.checks));
            continue;
        }
        let nodes = match elsewhere.entry(orphan.topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(server.broker.nodes_with_publishers(&orphan.topic).await),
        };
        if check_remotely(server, nodes, &orphan.topic, turn, command.encode_to_vec().into()).await {
            requested.push((orphan.handle, orphan.checks));
        } else {
            tracing::debug!(topic = orphan.topic, checks = orphan.checks, "no producer for transaction check");
        }
    }
    if !requested.is_empty() {
        server.metrics.checks.inc_by(requested.len() as u64);
        server.broker.record_checks(requested).await;
    }
}

/// Whether a producer may see the topic's half messages. Its permissions may have been revoked since it registered.
fn is_authorized<B: MessageApi>(server: &ServerState<B>, context: &RequestContext, topic: &str) -> bool {
    let verified = verify_signature(server, context);
    verified.and_then(|()| authorize(server, context, || Ok(vec![permissions::publishing(topic)]))).is_ok()
}

/// Sends a check to a local producer, rotating with `turn`.
fn check_locally<B: MessageApi>(server: &ServerState<B>, topic: &str, turn: u64, command: &TelemetryCommand) -> bool {
    let may = |context: &RequestContext| is_authorized(server, context, topic);
    server.clients.send_to_producer(topic, turn, command, may)
}

/// Sends a check through another node, rotating with `turn`.
async fn check_remotely<B: MessageApi>(
    server: &ServerState<B>,
    nodes: &[NodeId],
    topic: &str,
    turn: u64,
    payload: Bytes,
) -> bool {
    let first = (turn as usize).checked_rem(nodes.len()).unwrap_or(0);
    for node in nodes[first..].iter().chain(&nodes[..first]) {
        if server.broker.relay_to(*node, topic, payload.clone()).await {
            return true;
        }
    }
    false
}

fn check_command<B: MessageApi>(server: &ServerState<B>, orphan: &TransactionCheck) -> TelemetryCommand {
    let topic = Resource { resource_namespace: String::new(), name: orphan.topic.clone() };
    let head = server.broker.topic_head(&TopicRef::Name(orphan.topic.clone()));
    let is_fifo = head.is_ok_and(|head| head.message_type == MessageType::Fifo);
    let host = server.config.own_address.as_str();
    let mut message =
        to_message(&orphan.record, RecordLocation { topic: &topic, partition: orphan.handle.partition, is_fifo, host });
    message.user_properties.insert(CHECK_TIMES.to_owned(), (orphan.checks + 1).to_string());
    message.system_properties.get_or_insert_default().delivery_attempt = Some(1);
    let message_id = message.system_properties.as_ref().map(|system| system.message_id.clone()).unwrap_or_default();
    let transaction_id = receipt_handle::write_hidden(&orphan.handle, &message_id);
    let check = RecoverOrphanedTransactionCommand { message: Some(message), transaction_id };
    TelemetryCommand { status: None, command: Some(Command::RecoverOrphanedTransactionCommand(check)) }
}
