//! Group membership: heartbeats, leaving, and the member list by which consumers divide the queues.

use std::collections::BTreeMap;

use duolog_types::AclOperation;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use crate::remoting::access;
use crate::remoting::clients::{Client, Consumption, Identity};
use crate::remoting::members::{self, Unregister};
use crate::remoting::protocol::codes;
use crate::remoting::protocol::command::Command;
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{Subscription, variant_name};
use crate::remoting::request::{Request, check_client_id, group_named};
use crate::remoting::routing::call_reachable;
use crate::remoting::server_state::Server;

/// The largest heartbeat. The node keeps its content for as long as the connection.
const HEARTBEAT_BYTES_MAX: usize = 256 << 10;
/// What a group or a subscription counts in addition to its part of the heartbeat.
const ITEM_BYTES: usize = 200;

/// The variants of RocketMQ's enums, in their order.
const CONSUME_TYPES: [&str; 3] = ["CONSUME_ACTIVELY", "CONSUME_PASSIVELY", "CONSUME_POP"];
const MESSAGE_MODELS: [&str; 2] = ["BROADCASTING", "CLUSTERING"];
const START_POSITIONS: [&str; 6] = [
    "CONSUME_FROM_LAST_OFFSET",
    "CONSUME_FROM_LAST_OFFSET_AND_FROM_MIN_WHEN_BOOT_FIRST",
    "CONSUME_FROM_MIN_OFFSET",
    "CONSUME_FROM_MAX_OFFSET",
    "CONSUME_FROM_FIRST_OFFSET",
    "CONSUME_FROM_TIMESTAMP",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeat {
    #[serde(rename = "clientID")]
    client_id: String,
    producer_data_set: Option<Vec<ProducerData>>,
    consumer_data_set: Option<Vec<ConsumerData>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProducerData {
    group_name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConsumerData {
    group_name: String,
    #[serde(default)]
    consume_type: String,
    #[serde(default)]
    message_model: String,
    #[serde(default)]
    consume_from_where: String,
    subscription_data_set: Option<Vec<Subscription>>,
}

/// The response omits `IS_SUPPORT_HEART_BEAT_V2`, so every heartbeat has all subscriptions.
///
/// One heartbeat names all groups of a process. A group that is invalid or forbidden fails the request, but the others
/// are registered.
pub(super) async fn heartbeat(server: &Server, request: &Request) -> Result<Command> {
    let Request { command, origin, connection: Some(connection), .. } = request else {
        return Err(RemotingError::invalid("a heartbeat cannot be forwarded"));
    };
    if command.body.len() > HEARTBEAT_BYTES_MAX {
        let found = command.body.len();
        return Err(RemotingError::invalid(format!(
            "the heartbeat has {found} bytes: expected at most {HEARTBEAT_BYTES_MAX}; give its consumers different instance names"
        )));
    }
    let Heartbeat { client_id, producer_data_set, consumer_data_set } = command.json()?;
    check_client_id(&client_id)?;
    let subscriptions = |data: &ConsumerData| 1 + data.subscription_data_set.as_ref().map_or(0, Vec::len);
    let items = producer_data_set.iter().flatten().count()
        + consumer_data_set.iter().flatten().map(subscriptions).sum::<usize>();
    let bytes = command.body.len() + items * ITEM_BYTES;
    let mut consumer_groups = BTreeMap::new();
    let mut response = Ok(Command::success());
    for data in consumer_data_set.unwrap_or_default() {
        let group = group_named(&data.group_name)
            .and_then(|group| access::require_group(server, request, AclOperation::Read, &group).map(|()| group));
        match group {
            Ok(group) => drop(consumer_groups.insert(group, consumption(data))),
            Err(error) => response = Err(error),
        }
    }
    let identity = Identity {
        client_id,
        session: origin.session.clone(),
        address: origin.client.to_string(),
        language: command.language.to_string(),
        version: command.version,
    };
    let producer_groups = producer_data_set.into_iter().flatten().map(|data| data.group_name).collect();
    let client = Client {
        identity,
        connection: connection.clone(),
        producer_groups,
        consumer_groups,
        last_seen_at: Instant::now(),
        bytes,
    };
    request.client.name(|| &client.identity.client_id);
    server.broker.metadata().record_rocketmq_client();
    members::announce_change(server, server.clients.register(client)?);
    response
}

fn consumption(data: ConsumerData) -> Consumption {
    Consumption {
        consume_type: variant_name(&data.consume_type, &CONSUME_TYPES).to_owned(),
        message_model: variant_name(&data.message_model, &MESSAGE_MODELS).to_ascii_uppercase(),
        consume_from_where: variant_name(&data.consume_from_where, &START_POSITIONS).to_owned(),
        subscriptions: data.subscription_data_set.unwrap_or_default(),
    }
}

pub(super) async fn unregister(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let consumer_group = command.optional_text("consumerGroup").map(group_named).transpose()?;
    let unregister = Unregister {
        principal: request.origin.session.principal.clone(),
        client_id: command.text("clientID")?.to_owned(),
        producer_group: command.optional_text("producerGroup").map(str::to_owned),
        consumer_group: consumer_group.clone(),
    };
    if let Some(group) = &consumer_group {
        access::require_group(server, request, AclOperation::Read, group)?;
    }
    call_reachable(server, unregister).await;
    members::announce_change(server, Vec::from_iter(consumer_group));
    Ok(Command::success())
}

/// An empty list would make a consumer give up its queues.
pub(super) async fn consumer_list(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let members = members::list(server, &group).await;
    let ids: Vec<String> = members.into_iter().map(|member| member.identity.client_id).collect();
    if ids.is_empty() {
        return Err(RemotingError::new(codes::SYSTEM_ERROR, format!("consumer group {group} has no members")));
    }
    Ok(Command::success().with_json(&json!({ "consumerIdList": ids })))
}

/// A consumer with an SQL92 filter has it validated before it starts.
pub(super) async fn check_subscription(server: &Server, request: &Request) -> Result<Command> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Body {
        subscription_data: Subscription,
    }
    let subscription = request.command.json::<Body>()?.subscription_data;
    access::require_topic(server, request, AclOperation::Read, &subscription.topic)?;
    match subscription.filter()?.check() {
        Ok(()) => Ok(Command::success()),
        Err(error) => Err(RemotingError::new(codes::SUBSCRIPTION_PARSE_FAILED, error.to_string())),
    }
}
