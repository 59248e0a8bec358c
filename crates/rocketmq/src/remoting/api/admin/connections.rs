//! The connected clients of a consumer group or a producer group, on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use duolog_broker::api::messages::Filter;
use duolog_broker::{Call, CallOptions, CallResult, Traffic};
use duolog_record::group::GroupId;
use duolog_types::AclOperation;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::remoting::access;
use crate::remoting::api::query;
use crate::remoting::clients::{Client, Identity};
use crate::remoting::members;
use crate::remoting::protocol::codes::{self, to_client};
use crate::remoting::protocol::command::{Command, Kind};
use crate::remoting::protocol::error::{RemotingError, Result};
use crate::remoting::protocol::json::{Subscription, broker_name};
use crate::remoting::protocol::offset_id::commit_log_offset;
use crate::remoting::request::Request;
use crate::remoting::routing::call_reachable;
use crate::remoting::server_state::Server;

/// How long a consumer may take to describe itself, or to consume a message.
const CLIENT_WAIT: Duration = Duration::from_secs(10);
const VIEW_MESSAGE_BY_ID: i32 = 33;

pub(in crate::remoting) async fn consumers(server: &Server, request: &Request) -> Result<Command> {
    let group = request.group("consumerGroup")?;
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let members = members::list(server, &group).await;
    let Some(first) = members.first() else {
        let remark = format!("consumer group {group} has no members that use the remoting protocol");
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
    let replies = call_reachable(server, FindClients::Producers(group.to_owned())).await;
    let by_id: BTreeMap<&str, Value> =
        replies.values().flatten().map(|identity| (identity.client_id.as_str(), connection(identity))).collect();
    if by_id.is_empty() {
        let remark = format!("producer group {group:.255} has no members: a producer joins with its first heartbeat");
        return Err(RemotingError::new(codes::SYSTEM_ERROR, remark));
    }
    let connections: Vec<Value> = by_id.into_values().collect();
    Ok(Command::success().with_json(&json!({ "connectionSet": connections })))
}

/// Passes the request to a consumer, and returns its response.
pub(in crate::remoting) async fn running_info(server: &Server, request: &Request) -> Result<Command> {
    let (command, group) = (&request.command, request.group("consumerGroup")?);
    access::require_group(server, request, AclOperation::Describe, &group)?;
    let with_stacks = command.flag("jstackEnable");
    if with_stacks {
        // The stack traces are those of the whole application.
        access::require_cluster(server, request, AclOperation::Describe)?;
    }
    let consumer = Consumer { group, client_id: command.text("clientId")?.to_owned() };
    consumer
        .call(
            server,
            Command::new(Kind::Request, to_client::GET_CONSUMER_RUNNING_INFO).with("jstackEnable", with_stacks),
        )
        .await
}

/// Delivers a stored message to one consumer, and returns the result of its listener. No offset changes.
pub(in crate::remoting) async fn consume_directly(server: &Server, request: &Request) -> Result<Command> {
    let (command, group) = (&request.command, request.group("consumerGroup")?);
    access::require_group(server, request, AclOperation::Read, &group)?;
    // The listener gets the message even if its group does not subscribe to the topic.
    access::require_cluster(server, request, AclOperation::Alter)?;
    let consumer = Consumer { group, client_id: command.text("clientId")?.to_owned() };
    let id = command.text("msgId")?;
    let offset = commit_log_offset(id)
        .ok_or_else(|| RemotingError::unreadable(format!("msgId is \"{id:.80}\": expected an offset id")))?;
    let view = Command::new(Kind::Request, VIEW_MESSAGE_BY_ID).with("offset", offset);
    let message = query::view(server, &Request { command: view, ..request.clone() }).await?.body;
    let delivery = Command::new(Kind::Request, to_client::CONSUME_MESSAGE_DIRECTLY)
        .with("msgId", id)
        .with("brokerName", broker_name(request.broker_group()));
    consumer.call(server, delivery.with_body(message)).await
}

/// One member of a consumer group.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) struct Consumer {
    group: GroupId,
    client_id: String,
}

impl Consumer {
    /// Sends a request to the consumer, on any node. It must be a new request, without the operator's signature.
    async fn call(self, server: &Server, request: Command) -> Result<Command> {
        let replies = call_reachable(server, FindClients::Consumer(self.clone())).await;
        let Some((node, _)) = replies.into_iter().find(|(_, identities)| !identities.is_empty()) else {
            return Err(self.offline());
        };
        let request = request.with("consumerGroup", &self.group.0).with("clientId", &self.client_id);
        server.broker.calls().call(node, CallConsumer { consumer: self, request }).await
    }

    fn is(&self, client: &Client) -> bool {
        client.identity.client_id == self.client_id && client.consumer_groups.contains_key(&self.group)
    }

    fn offline(&self) -> RemotingError {
        let remark = format!("client {:.255} is not a member of consumer group {}", self.client_id, self.group);
        RemotingError::new(codes::CONSUMER_NOT_ONLINE, remark)
    }
}

/// Lists clients of a node, once per connection.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::remoting) enum FindClients {
    /// The members of this producer group.
    Producers(String),
    Consumer(Consumer),
}

impl Call for FindClients {
    const NAME: &'static str = "remoting.find_clients";
    type Service = Server;
    type Response = Vec<Identity>;

    async fn serve(self, server: &Server) -> CallResult<Self> {
        let clients = server.clients.matching(|client| match &self {
            Self::Producers(group) => client.producer_groups.contains(group),
            Self::Consumer(consumer) => consumer.is(client),
        });
        Ok(clients.iter().map(|client| client.identity.clone()).collect())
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
