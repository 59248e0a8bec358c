//! RocketMQ's consumers and producers, of both protocols.
//!
//! A consumer is connected to every node that leads one of its queues, so a list of members ignores a node that does not
//! respond.

use std::collections::BTreeMap;

use duolog_admin_api::{
    ConsumerType, Member, Producer, ProducerList, RocketmqClient, RocketmqMember, RocketmqProtocol,
};
use duolog_broker::api::GroupId;
use duolog_broker::clients::{self, ConnectedClient, Role, Selection};
use duolog_types::{AclOperation, Action, Protocol};

use super::Context;
use crate::error::{ApiError, ApiResult};

/// The consumers of one group or of all, by group and client id.
pub(super) async fn consumers(context: &Context, group: Option<&str>) -> Vec<ConnectedClient> {
    let selection = Selection::Consumers(group.map(|group| GroupId(group.to_owned())));
    clients::list(context.node.broker.operations(), selection).await.0
}

/// The consumers of all groups, by group and client id.
pub(super) async fn consumers_by_group(context: &Context) -> BTreeMap<String, Vec<ConnectedClient>> {
    let mut groups: BTreeMap<String, Vec<ConnectedClient>> = BTreeMap::new();
    for consumer in consumers(context, None).await {
        groups.entry(consumer.group.clone().unwrap_or_default()).or_default().push(consumer);
    }
    groups
}

/// A push consumer of a group that subscribes to a topic and may read it.
pub(super) async fn listener(
    context: &Context,
    group: &str,
    client_id: Option<&str>,
    topic: &str,
) -> ApiResult<ConnectedClient> {
    let authorizer = context.node.broker.authorizer();
    let read = Action::on_topic(AclOperation::Read, topic);
    let found = consumers(context, Some(group)).await.into_iter().find(|consumer| {
        consumer.role == Role::PushConsumer
            && client_id.is_none_or(|id| id == consumer.client_id)
            && consumer.topics.contains_key(topic)
            && authorizer.is_allowed(&consumer.session, read) == Ok(true)
    });
    found.ok_or_else(|| {
        let named = client_id.map(|id| format!(" {id:?}")).unwrap_or_default();
        ApiError::conflict(format!(
            "consumer group {group:?} has no running RocketMQ push consumer{named} that reads topic {topic:?}: \
             start one, or resend the message to the topic"
        ))
    })
}

pub(super) async fn producers(context: &Context) -> ProducerList {
    let (found, warnings) = clients::list(context.node.broker.operations(), Selection::Producers).await;
    let is_visible = |topic: &String| context.caller.may(Action::on_topic(AclOperation::Describe, topic));
    let producers = found.into_iter().map(|producer| Producer {
        client: client(&producer),
        client_id: producer.client_id,
        host: producer.session.host.to_string(),
        group: producer.group,
        topics: producer.topics.into_keys().filter(is_visible).collect(),
    });
    ProducerList { producers: producers.collect(), warnings }
}

pub(super) fn member(consumer: ConnectedClient) -> Option<Member> {
    let rocketmq = RocketmqMember {
        client: client(&consumer),
        consumer_type: match consumer.role {
            Role::PushConsumer => ConsumerType::Push,
            Role::PullConsumer => ConsumerType::Pull,
            Role::SimpleConsumer => ConsumerType::Simple,
            Role::Producer => return None,
        },
        broadcasting: consumer.is_broadcasting,
        subscriptions: consumer.topics.into_iter().map(|(topic, filter)| (topic, filter.text)).collect(),
    };
    Some(Member {
        member_id: consumer.client_id.clone(),
        instance_id: None,
        client_id: consumer.client_id,
        host: consumer.session.host.to_string(),
        assignment: BTreeMap::new(),
        rocketmq: Some(rocketmq),
    })
}

fn client(client: &ConnectedClient) -> RocketmqClient {
    RocketmqClient {
        protocol: if client.protocol == Protocol::Remoting {
            RocketmqProtocol::Remoting
        } else {
            RocketmqProtocol::Grpc
        },
        language: client.language.clone(),
        version: client.version.clone(),
        nodes: client.nodes.iter().map(|node| node.0).collect(),
    }
}
