//! Transaction checks for gRPC producers.
//!
//! The checks of a message rotate over the producers of all nodes. A producer gets all its checks through one node, as it does
//! from a RocketMQ proxy. A check contains the message, so only producers that currently may publish to the topic receive it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use duolog_broker::api::messages::{DeferredHandle, TransactionCheck};
use duolog_broker::api::properties::CHECK_TIMES;
use duolog_broker::api::{TopicRef, handles};
use duolog_broker::{Call, CallResult};
use duolog_types::{MessageType, NodeId};
use futures_util::future::BoxFuture;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::common::transaction_checks::Producers;
use crate::grpc::auth::access::{authorize, verify_signature};
use crate::grpc::auth::permissions;
use crate::grpc::protocol::convert::{RecordLocation, to_message};
use crate::grpc::request_context::RequestContext;
use crate::grpc::server_state::ServerState;
use crate::proto::telemetry_command::Command;
use crate::proto::{RecoverOrphanedTransactionCommand, Resource, TelemetryCommand};

/// Lists a node's producers of a topic: the client id, and whether it has sent half messages through that node.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindProducers {
    topic: String,
}

impl Call for FindProducers {
    const NAME: &'static str = "grpc.find_producers";
    type Service = ServerState;
    type Response = Vec<(String, bool)>;

    async fn serve(self, server: &ServerState) -> CallResult<Self> {
        Ok(server.clients.producers(&self.topic, |context| is_authorized(server, context, &self.topic)))
    }
}

/// Sends a check to a producer of the called node. The response says whether it was queued.
#[derive(Serialize, Deserialize)]
pub(crate) struct RelayCheck {
    topic: String,
    client_id: String,
    /// An encoded `TelemetryCommand`.
    command: Bytes,
}

impl Call for RelayCheck {
    const NAME: &'static str = "grpc.relay_check";
    type Service = ServerState;
    type Response = bool;

    async fn serve(self, server: &ServerState) -> CallResult<Self> {
        let may = |context: &RequestContext| is_authorized(server, context, &self.topic);
        Ok(TelemetryCommand::decode(self.command)
            .is_ok_and(|command| server.clients.send_if(&self.client_id, &command, may)))
    }
}

struct Producer {
    /// The lowest node to which it is connected. All leaders choose the same one.
    node: NodeId,
    sends_half_messages: bool,
}

impl Producers for ServerState {
    fn send_checks(&self, checks: Vec<TransactionCheck>) -> BoxFuture<'_, Vec<(DeferredHandle, u32)>> {
        Box::pin(send_all(self, checks))
    }
}

async fn send_all(server: &ServerState, checks: Vec<TransactionCheck>) -> Vec<(DeferredHandle, u32)> {
    let mut by_topic = BTreeMap::new();
    let mut failed_nodes = Vec::new();
    let mut sent = Vec::new();
    'checks: for orphan in checks {
        let producers = match by_topic.entry(orphan.topic.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(find_producers(server, &orphan.topic).await),
        };
        let command = Bytes::from(check_command(server, &orphan).encode_to_vec());
        // Rotate per message. With a shared counter, a message could reach the same producer every time.
        for (client_id, producer) in rotated(producers, orphan.handle.index.0 + u64::from(orphan.checks)) {
            if failed_nodes.contains(&producer.node) {
                continue;
            }
            let relay =
                RelayCheck { topic: orphan.topic.clone(), client_id: client_id.clone(), command: command.clone() };
            match server.broker.calls().call(producer.node, relay).await {
                Ok(true) => {
                    sent.push((orphan.handle, orphan.checks));
                    continue 'checks;
                }
                Ok(false) => {}
                Err(_) => failed_nodes.push(producer.node),
            }
        }
        tracing::debug!(topic = orphan.topic, checks = orphan.checks, "no producer for transaction check");
    }
    server.metrics.checks.inc_by(sent.len() as u64);
    sent
}

/// Whether a producer may see the topic's half messages. Its permissions may have been revoked since it registered.
fn is_authorized(server: &ServerState, context: &RequestContext, topic: &str) -> bool {
    let verified = verify_signature(server, context);
    verified.and_then(|()| authorize(server, context, || Ok(vec![permissions::publishing(topic)]))).is_ok()
}

/// The producers of a topic on all reachable nodes, by client id.
async fn find_producers(server: &ServerState, topic: &str) -> BTreeMap<String, Producer> {
    let mut nodes = server.broker.calls().members();
    nodes.retain(|node| *node == server.broker.node_id() || server.broker.metadata().is_reachable(*node));
    let gathered = server.broker.calls().call_each(nodes, FindProducers { topic: topic.to_owned() }).await;
    let mut producers = BTreeMap::new();
    for (node, connected) in gathered.responses {
        for (client_id, sends_half_messages) in connected {
            let producer = producers.entry(client_id).or_insert(Producer { node, sends_half_messages });
            producer.sends_half_messages |= sends_half_messages;
        }
    }
    producers
}

/// The order in which producers are tried. Even turns prefer those that have sent half messages. Odd turns do not, because a
/// restarted producer may know the outcome too.
fn rotated(producers: &BTreeMap<String, Producer>, turn: u64) -> Vec<(&String, &Producer)> {
    let mut order = Vec::from_iter(producers);
    order.rotate_left((turn as usize / 2).checked_rem(producers.len()).unwrap_or(0));
    if turn.is_multiple_of(2) {
        order.sort_by_key(|(_, producer)| !producer.sends_half_messages);
    }
    order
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
    let transaction_id = handles::write_deferred(&orphan.handle, &message_id);
    let check = RecoverOrphanedTransactionCommand { message: Some(message), transaction_id };
    TelemetryCommand { status: None, command: Some(Command::RecoverOrphanedTransactionCommand(check)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_rotate_and_prefer_senders_of_half_messages() {
        let orders = |sender| {
            let producer = |id: &str| (id.to_owned(), Producer { node: NodeId(0), sends_half_messages: id == sender });
            let producers = ["a", "b"].map(producer).into();
            [0, 1, 2, 3].map(|turn| rotated(&producers, turn).iter().map(|(id, _)| id.as_str()).collect::<String>())
        };
        assert_eq!(orders(""), ["ab", "ab", "ba", "ba"]);
        assert_eq!(orders("b"), ["ba", "ab", "ba", "ba"]);
        assert!(rotated(&BTreeMap::new(), 2).is_empty());
    }
}
