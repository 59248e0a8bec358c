//! This node's gRPC clients, for listings and direct deliveries. A direct delivery is a `VerifyMessageCommand`.

use std::net::SocketAddr;

use bytes::Bytes;
use duolog_broker::api::queues::Queue;
use duolog_broker::clients::{CLIENT_WAIT, ConnectedClient, DirectDelivery, ListenerResult, LocalClients, Selection};
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::{ConsumptionMode, MessageType, Protocol};
use futures_util::future::BoxFuture;
use prost::Message as _;
use tokio::time::{Instant, timeout};

use crate::grpc::protocol::convert::{RecordLocation, to_message};
use crate::grpc::server_state::ServerState;
use crate::proto::{Code, Message, Resource, VerifyMessageCommand};

impl LocalClients for ServerState {
    fn protocol(&self) -> Protocol {
        Protocol::Rocketmq
    }

    fn list(&self, selection: &Selection) -> Vec<ConnectedClient> {
        let mut clients = self.clients.list(selection, self.broker.node_id());
        for client in &mut clients {
            let mode = client.group.clone().map(|group| self.broker.metadata().group_config(&GroupId(group)).mode());
            client.is_broadcasting = mode == Some(ConsumptionMode::Broadcasting);
        }
        clients
    }

    fn encode(&self, record: &Record, queue: &Queue, _: SocketAddr) -> Bytes {
        let topic = Resource { resource_namespace: String::new(), name: queue.topic.to_string() };
        let is_fifo = queue.head.message_type == MessageType::Fifo;
        let host = self.config.own_address.as_str();
        let mut message =
            to_message(record, RecordLocation { topic: &topic, partition: queue.partition, is_fifo, host });
        message.system_properties.get_or_insert_default().delivery_attempt = Some(1);
        message.encode_to_vec().into()
    }

    fn deliver(&self, delivery: DirectDelivery) -> BoxFuture<'_, Result<ListenerResult, String>> {
        Box::pin(deliver(self, delivery))
    }
}

async fn deliver(server: &ServerState, delivery: DirectDelivery) -> Result<ListenerResult, String> {
    let message = Message::decode(delivery.message).map_err(|error| error.to_string())?;
    let command = VerifyMessageCommand { nonce: server.next_turn().to_string(), message: Some(message) };
    let result = server.clients.verify(&delivery.client_id, command).ok_or("it reads no telemetry stream")?;
    let sent_at = Instant::now();
    let status = match timeout(CLIENT_WAIT, result).await {
        Ok(Ok(status)) => status,
        Ok(Err(_)) => return Err("it disconnected before it responded".to_owned()),
        Err(_) => return Err(format!("it did not respond within {} ms", CLIENT_WAIT.as_millis())),
    };
    let is_success = status.code() == Code::Ok;
    Ok(ListenerResult {
        consume_result: if is_success { "CR_SUCCESS" } else { "CR_LATER" }.to_owned(),
        remark: (!is_success).then(|| status.code().as_str_name().to_owned()),
        order: false,
        auto_commit: true,
        spent_time_mills: duolog_types::millis(sent_at.elapsed()),
    })
}
