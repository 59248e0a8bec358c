//! This node's classic clients, for listings and direct deliveries.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use duolog_broker::api::queues::{Queue, retry_topic};
use duolog_broker::clients::{
    CLIENT_WAIT, ConnectedClient, DirectDelivery, Expression, ListenerResult, LocalClients, Role, Selection,
};
use duolog_record::Record;
use duolog_record::group::GroupId;
use duolog_types::Protocol;
use futures_util::future::BoxFuture;

use crate::remoting::clients::{Client, Consumption, Identity};
use crate::remoting::convert;
use crate::remoting::protocol::codes::{self, to_client};
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::json::{SQL92, broker_name, variant_name};
use crate::remoting::protocol::version;
use crate::remoting::server_state::Server;

/// Every Java client has this producer group, also one that only consumes.
const INNER_PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";
/// The variants of RocketMQ's `CMResult`, in their order.
const RESULTS: [&str; 6] =
    ["CR_SUCCESS", "CR_LATER", "CR_ROLLBACK", "CR_COMMIT", "CR_THROW_EXCEPTION", "CR_RETURN_NULL"];

impl LocalClients for Server {
    fn protocol(&self) -> Protocol {
        Protocol::Remoting
    }

    fn list(&self, selection: &Selection) -> Vec<ConnectedClient> {
        let mut found = Vec::new();
        for client in self.clients.matching(|_| true) {
            if *selection == Selection::Producers {
                let groups = client.producer_groups.iter().filter(|group| *group != INNER_PRODUCER_GROUP);
                found.extend(groups.map(|group| describe(self, &client.identity, group, Role::Producer)));
            }
            for (group, consumption) in client.consumer_groups.iter().filter(|(group, _)| selection.has_group(group)) {
                let is_pull = consumption.consume_type == "CONSUME_ACTIVELY";
                let role = if is_pull { Role::PullConsumer } else { Role::PushConsumer };
                found.push(ConnectedClient {
                    is_broadcasting: consumption.is_broadcasting(),
                    topics: subscriptions(group, consumption),
                    ..describe(self, &client.identity, &group.0, role)
                });
            }
        }
        found
    }

    fn encode(&self, record: &Record, queue: &Queue, store_host: SocketAddr) -> Bytes {
        let mut message = BytesMut::new();
        convert::to_message(record, queue, self.store(store_host)).encode(&mut message);
        message.freeze()
    }

    fn deliver(&self, delivery: DirectDelivery) -> BoxFuture<'_, Result<ListenerResult, String>> {
        Box::pin(deliver(self, delivery))
    }
}

fn describe(server: &Server, identity: &Identity, group: &str, role: Role) -> ConnectedClient {
    ConnectedClient {
        protocol: Protocol::Remoting,
        client_id: identity.client_id.clone(),
        group: Some(group.to_owned()),
        role,
        session: identity.session.clone(),
        language: format!("{:.32}", identity.language),
        version: version::name(identity.version),
        is_broadcasting: false,
        topics: BTreeMap::new(),
        started_at: None,
        nodes: vec![server.broker.node_id()],
    }
}

fn subscriptions(group: &GroupId, consumption: &Consumption) -> BTreeMap<String, Expression> {
    let mut topics = BTreeMap::new();
    for subscription in &consumption.subscriptions {
        let text = subscription.sub_string.as_deref().filter(|text| !text.is_empty()).unwrap_or("*").to_owned();
        let is_sql = subscription.expression_type.as_deref() == Some(SQL92);
        topics.insert(subscription.topic.clone(), Expression { text, is_sql });
    }
    topics.remove(&retry_topic(group));
    topics
}

async fn deliver(server: &Server, delivery: DirectDelivery) -> Result<ListenerResult, String> {
    let DirectDelivery { group, client_id, principal, broker_group, message } = delivery;
    let is_target = |client: &Client| {
        client.identity.client_id == client_id
            && client.identity.session.principal == principal
            && client.consumer_groups.contains_key(&group)
    };
    let client = server.clients.matching(is_target).pop().ok_or("it has disconnected")?;
    let request = Command::new(Kind::Request, to_client::CONSUME_MESSAGE_DIRECTLY)
        .with("consumerGroup", &group.0)
        .with("clientId", &client_id)
        .with("brokerName", broker_name(broker_group))
        .with_body(message);
    let response = client.connection.call(request, CLIENT_WAIT).await.map_err(|error| error.remark)?;
    if response.code != codes::SUCCESS {
        return Err(format!("{} (code {})", response.remark.unwrap_or_default(), response.code));
    }
    let result: ListenerResult = response.json().map_err(|error| error.remark)?;
    Ok(ListenerResult { consume_result: variant_name(&result.consume_result, &RESULTS).to_owned(), ..result })
}
