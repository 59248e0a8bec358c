//! The connected clients of a consumer group or a producer group, on all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use duolog_broker::api::messages::Filter;
use duolog_broker::clients::{self, CLIENT_WAIT, ConnectedClient, DirectMessage, Role, Selection};
use duolog_broker::{Call, CallOptions, CallResult, Traffic};
use duolog_record::group::GroupId;
use duolog_types::{AclOperation, Protocol};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::remoting::api::query;
use crate::remoting::clients::{Client, Consumption, Identity, Member};
use crate::remoting::protocol::codes::{self, to_client};
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{SQL92, Subscription, queue_map, queue_offsets};
use crate::remoting::protocol::offset_id::commit_log_offset;
use crate::remoting::protocol::version;
use crate::remoting::request::Request;
use crate::remoting::routing::call_reachable;
use crate::remoting::server_state::Server;
use crate::remoting::{access, members};

/// A longer list of typical producers would be near the size limit of a frame.
const LISTED_PRODUCERS_MAX: usize = 50_000;
/// The version number of a gRPC client whose release RocketMQ does not have: 5.0.0.
const GRPC_VERSION: i32 = 413;

pub(in crate::remoting) async fn consumers(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let members = all_members(server, &group).await;
    let Some(first) = members.first() else {
        let remark = format!("consumer group {group} has no RocketMQ members");
        return Err(RemotingError::new(codes::CONSUMER_NOT_ONLINE, remark));
    };
    let mut subscriptions = subscription_table(members.iter().flat_map(|member| &member.consumption.subscriptions));
    subscriptions
        .retain(|topic, _| access::is_topic_allowed(server, &request.origin.session, AclOperation::Describe, topic));
    let connections: Vec<Value> = members.iter().map(|member| connection(&member.identity)).collect();
    Ok(Command::success().with_json(&json!({
        "connectionSet": connections,
        "subscriptionTable": subscriptions,
        "consumeType": first.consumption.consume_type,
        "messageModel": first.consumption.message_model,
        "consumeFromWhere": first.consumption.consume_from_where,
    })))
}

/// The classic and the gRPC consumers of a group.
async fn all_members(server: &Server, group: &GroupId) -> Vec<Member> {
    let all = clients::list(server.broker.operations(), Selection::Consumers(Some(group.clone())));
    let (mut members, (all, _)) = tokio::join!(members::list(server, group), all);
    members.extend(all.iter().filter(|client| client.protocol == Protocol::Rocketmq).map(grpc_member));
    members
}

/// The newest subscription of a group to a topic. It is null if no member has one.
pub(in crate::remoting) async fn subscription(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("group")?;
    let topic = request.command.text("topic")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let members = all_members(server, &group).await;
    let data = subscription_table(members.iter().flat_map(|member| &member.consumption.subscriptions)).remove(topic);
    Ok(Command::success().with_json(&json!({ "group": group.0, "topic": topic, "subscriptionData": data })))
}

/// The offsets that the classic consumers of a group hold in memory. As in RocketMQ, one that does not respond is left out.
pub(in crate::remoting) async fn consumer_status(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("group")?;
    let topic = request.command.text("topic")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    access::require_topic(server, request, AclOperation::Describe, topic)?;
    let (mut members, _) = clients::list(server.broker.operations(), Selection::Consumers(Some(group.clone()))).await;
    members.retain(|member| member.protocol == Protocol::Remoting);
    if members.is_empty() {
        return Err(RemotingError::new(codes::SYSTEM_ERROR, format!("consumer group {group} has no classic members")));
    }
    let selected = request.command.optional_text("clientAddr").filter(|id| !id.is_empty());
    members.retain(|member| selected.is_none_or(|id| member.client_id == id));
    let query = Command::new(Kind::Request, to_client::GET_CONSUMER_STATUS_FROM_CLIENT)
        .with("topic", topic)
        .with("group", &group.0);
    let call = |member: ConnectedClient| {
        let consumer = Consumer { group: group.clone(), client_id: member.client_id.clone() };
        let call = CallConsumer { consumer, request: query.clone() };
        async move {
            let response = server.broker.calls().call(*member.nodes.first()?, call).await.ok()?;
            let offsets =
                queue_offsets(&response.body, "messageQueueTable").filter(|_| response.code == codes::SUCCESS)?;
            Some(format!("{}:{}", Value::from(member.client_id), queue_map(offsets)))
        }
    };
    let entries: Vec<String> = join_all(members.into_iter().map(call)).await.into_iter().flatten().collect();
    Ok(Command::success().with_body(format!("{{\"consumerTable\":{{{}}}}}", entries.join(","))))
}

/// A gRPC consumer in the terms of the remoting protocol.
fn grpc_member(client: &ConnectedClient) -> Member {
    let subscriptions = client.topics.iter().map(|(topic, filter)| Subscription {
        topic: topic.clone(),
        sub_string: Some(filter.text.clone()),
        expression_type: filter.is_sql.then(|| SQL92.to_owned()),
        sub_version: 0,
    });
    let is_push = client.role == Role::PushConsumer;
    let identity = Identity {
        client_id: client.client_id.clone(),
        session: client.session.clone(),
        address: client.session.host.to_string(),
        language: client.language.clone(),
        version: version::number(&client.version).unwrap_or(GRPC_VERSION),
    };
    let consumption = Consumption {
        consume_type: if is_push { "CONSUME_PASSIVELY" } else { "CONSUME_ACTIVELY" }.to_owned(),
        message_model: if client.is_broadcasting { "BROADCASTING" } else { "CLUSTERING" }.to_owned(),
        // A gRPC client names no start position. RocketMQ's proxy reports this one.
        consume_from_where: "CONSUME_FROM_LAST_OFFSET".to_owned(),
        subscriptions: subscriptions.collect(),
    };
    Member { identity, consumption }
}

/// The newest `SubscriptionData` of each topic. `mqadmin` tells by `tagsSet` whether a message was filtered out.
fn subscription_table<'a>(subscriptions: impl Iterator<Item = &'a Subscription>) -> BTreeMap<&'a str, Value> {
    let mut subscriptions: Vec<&Subscription> = subscriptions.collect();
    subscriptions.sort_by_key(|subscription| subscription.sub_version);
    let mut table = BTreeMap::new();
    for subscription in subscriptions {
        let tags = match subscription.filter() {
            Ok(Filter::Tags(tags)) => tags,
            Ok(Filter::All | Filter::Sql(_)) | Err(_) => Vec::new(),
        };
        let data = json!({
            "topic": subscription.topic,
            "subString": subscription.sub_string.as_deref().unwrap_or("*"),
            "expressionType": subscription.expression_type.as_deref().unwrap_or("TAG"),
            "subVersion": subscription.sub_version,
            "tagsSet": tags,
        });
        table.insert(subscription.topic.as_str(), data);
    }
    table
}

fn connection(identity: &Identity) -> Value {
    json!({
        "clientId": identity.client_id,
        "clientAddr": identity.address,
        "language": identity.language,
        "version": identity.version,
    })
}

/// A producer group has no ACLs, so this needs DESCRIBE on the cluster.
pub(in crate::remoting) async fn producers(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let group = request.command.text("producerGroup")?;
    let replies = call_reachable(server, FindProducers(Some(group.to_owned()))).await;
    let by_id: BTreeMap<&str, Value> = replies
        .values()
        .flatten()
        .map(|Producer { identity, .. }| (identity.client_id.as_str(), connection(identity)))
        .collect();
    if by_id.is_empty() {
        let remark = format!("producer group {group:.255} has no members: a producer joins with its first heartbeat");
        return Err(RemotingError::new(codes::SYSTEM_ERROR, remark));
    }
    let connections: Vec<Value> = by_id.into_values().collect();
    Ok(Command::success().with_json(&json!({ "connectionSet": connections })))
}

/// The members of all producer groups. Every broker lists them all, because any can send them a transaction check.
pub(in crate::remoting) async fn all_producers(server: &Server, request: &Request) -> Result<Command> {
    access::require_cluster(server, request, AclOperation::Describe)?;
    let replies = call_reachable(server, FindProducers(None)).await;
    let mut members: BTreeMap<(&str, &str), &Producer> = BTreeMap::new();
    for producer in replies.values().flatten() {
        let id = producer.identity.client_id.as_str();
        members.extend(producer.groups.iter().map(|group| ((group.as_str(), id), producer)));
        if members.len() > LISTED_PRODUCERS_MAX {
            let remark = format!("there are more than {LISTED_PRODUCERS_MAX} producers: list those of one group");
            return Err(RemotingError::new(codes::SYSTEM_ERROR, remark));
        }
    }
    let mut groups: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for ((group, id), Producer { identity, last_seen_ms, .. }) in members {
        groups.entry(group).or_default().push(json!({
            "clientId": id,
            "remoteIP": format!("/{}", identity.address),
            "language": format!("{:.32}", identity.language),
            "version": identity.version,
            "lastUpdateTimestamp": last_seen_ms,
        }));
    }
    Ok(Command::success().with_json(&json!({ "data": groups })))
}

/// Passes the request to a consumer, and returns its response.
pub(in crate::remoting) async fn running_info(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let with_stacks = command.flag("jstackEnable");
    if with_stacks {
        // The stack traces are those of the whole application.
        access::require_cluster(server, request, AclOperation::Describe)?;
    }
    let consumer = Consumer { group, client_id: command.text("clientId")?.to_owned() };
    let client = consumer.find(server).await?;
    if client.protocol == Protocol::Rocketmq {
        return Ok(grpc_running_info(server, request, client));
    }
    // A new request has no signature of the operator.
    let request = Command::new(Kind::Request, to_client::GET_CONSUMER_RUNNING_INFO)
        .with("jstackEnable", with_stacks)
        .with("consumerGroup", &consumer.group.0)
        .with("clientId", &consumer.client_id);
    let node = *client.nodes.first().ok_or_else(|| consumer.offline())?;
    server.broker.calls().call(node, CallConsumer { consumer, request }).await
}

/// gRPC has no such request, so the response has only the client's settings.
fn grpc_running_info(server: &Server, request: &Request, mut client: ConnectedClient) -> Command {
    let session = &request.origin.session;
    client.topics.retain(|topic, _| access::is_topic_allowed(server, session, AclOperation::Describe, topic));
    let Member { consumption, .. } = grpc_member(&client);
    let subscriptions: Vec<Value> = subscription_table(consumption.subscriptions.iter()).into_values().collect();
    Command::success().with_json(&json!({
        "properties": {
            "PROP_CLIENT_VERSION": client.version,
            "PROP_CONSUME_TYPE": consumption.consume_type,
            "PROP_CONSUMER_START_TIMESTAMP": client.started_at.map_or(0, |time| time.0).to_string(),
        },
        "subscriptionSet": subscriptions,
    }))
}

/// Delivers a stored message to one consumer, and returns the result of its listener. No offset changes.
pub(in crate::remoting) async fn consume_directly(server: &Server, request: &Request) -> Result<Command> {
    let command = &request.command;
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Read, &group)?;
    // The listener gets the message even if its group does not subscribe to the topic.
    access::require_cluster(server, request, AclOperation::Alter)?;
    let consumer = Consumer { group, client_id: command.text("clientId")?.to_owned() };
    let id = command.text("msgId")?;
    let offset = commit_log_offset(id)
        .ok_or_else(|| RemotingError::unreadable(format!("msgId is \"{id:.80}\": expected an offset id")))?;
    let (queue, offset) = query::locate(server, request, offset)?;
    let topic = queue.topic.to_string();
    let store_host = request.origin.store_host;
    let message = DirectMessage { partition: queue.partition, offset, topic, store_host };
    let client = consumer.find(server).await?;
    let result = clients::deliver(server.broker.operations(), client, message).await?;
    Ok(Command::success().with_json(&result))
}

/// One member of a consumer group.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) struct Consumer {
    group: GroupId,
    client_id: String,
}

impl Consumer {
    async fn find(&self, server: &Server) -> Result<ConnectedClient> {
        let (members, _) =
            clients::list(server.broker.operations(), Selection::Consumers(Some(self.group.clone()))).await;
        members.into_iter().find(|member| member.client_id == self.client_id).ok_or_else(|| self.offline())
    }

    fn is(&self, client: &Client) -> bool {
        client.identity.client_id == self.client_id && client.consumer_groups.contains_key(&self.group)
    }

    fn offline(&self) -> RemotingError {
        let remark = format!("client {:.255} is not a member of consumer group {}", self.client_id, self.group);
        RemotingError::new(codes::CONSUMER_NOT_ONLINE, remark)
    }
}

/// A connection of a client with producer groups.
#[derive(Serialize, Deserialize)]
pub(in crate::remoting) struct Producer {
    identity: Identity,
    groups: BTreeSet<String>,
    /// The time of its last heartbeat.
    last_seen_ms: i64,
}

/// Lists a node's members of one producer group or of all, once per connection.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) struct FindProducers(Option<String>);

impl Call for FindProducers {
    const NAME: &'static str = "remoting.find_producers";
    type Service = Server;
    type Response = Vec<Producer>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let clients = server.clients.matching(|client| match &self.0 {
            Some(group) => client.producer_groups.contains(group),
            None => !client.producer_groups.is_empty(),
        });
        let now = server.broker.clock().now();
        let producers = clients.iter().map(|client| Producer {
            identity: client.identity.clone(),
            groups: client.producer_groups.clone(),
            last_seen_ms: now.0 - i64::try_from(client.last_seen_at.elapsed().as_millis()).unwrap_or(0),
        });
        Ok(producers.collect())
    }
}

/// Sends a request to a consumer on a node.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) struct CallConsumer {
    consumer: Consumer,
    request: Command,
}

impl Call for CallConsumer {
    const NAME: &'static str = "remoting.call_consumer";
    type Service = Server;
    type Response = Command;

    fn options(&self) -> CallOptions {
        CallOptions::at_most_once(CLIENT_WAIT + Duration::from_secs(1)).with_traffic(Traffic::Messages)
    }

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let Self { consumer, request } = self;
        let client = server.clients.matching(|client| consumer.is(client)).pop().ok_or_else(|| consumer.offline())?;
        let Command { code, remark, body, .. } = client.connection.call(request, CLIENT_WAIT).await?;
        Ok(Command { remark, body, ..Command::response(code) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_the_newest_subscription_of_each_topic_with_its_tags() {
        let subscription = |topic: &str, kind: &str, expression: &str, sub_version| Subscription {
            topic: topic.to_owned(),
            sub_string: Some(expression.to_owned()),
            expression_type: Some(kind.to_owned()),
            sub_version,
        };
        let all = [
            subscription("t", "TAG", "a || b", 2),
            subscription("t", "TAG", "old", 1),
            subscription("u", "SQL92", "a > 1", 1),
        ];
        let table = subscription_table(all.iter());
        assert_eq!((&table["t"]["subString"], &table["t"]["tagsSet"]), (&json!("a || b"), &json!(["a", "b"])));
        assert_eq!((&table["u"]["expressionType"], &table["u"]["tagsSet"]), (&json!("SQL92"), &json!([])));
    }
}
